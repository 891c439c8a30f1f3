//! Consumes the selected partitions up to their end offsets, with or without a group.

use super::Consume;
use super::ends::{self, Ends, Offsets};
use super::interrupt::Interrupt;
use super::member::{self, Member};
use super::newcomers::{Change, Newcomers};
use super::printer::Printer;
use crate::places::pattern::is_pattern;
use crate::places::position::{self, Position};
use crate::places::{self, Places};
use crate::topic::names::suggest;
use anyhow::{Result, bail};
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_client::{
    Admin, Consumer, ConsumerConfig, Error, OffsetReset, StartPosition, TopicPartition,
};

/// Timeout for leaving a group whose coordinator does not respond.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why consuming stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    Done,
    Interrupted,
    /// All partitions are assigned to other members of the group.
    LeftOut,
}

pub struct Reader {
    consumer: Consumer,
    places: Vec<TopicPartition>,
    follow: bool,
    ends: Ends,
    /// Only with `follow`.
    newcomers: Option<Newcomers>,
    in_group: bool,
    /// The topics subscribed to as a group member.
    topics: BTreeSet<String>,
    /// `None` without a group, or until there is a topic to subscribe to.
    member: Option<Member>,
}

impl Reader {
    /// Resolves the partitions and their start and end offsets, and starts consuming.
    pub async fn begin(args: &Consume) -> Result<Reader> {
        let mut client = args.target.client()?;
        let admin = Admin::new(client.clone()).await?;
        let wanted = wanted(args)?;
        let there = match find_places(&admin, &wanted, args.follow).await {
            Err(error) => return Err(suggest(&admin, error).await),
            there => there?,
        };
        let newcomers = if args.follow {
            let watch = Newcomers::watch(client.clone(), wanted.clone(), there.clone());
            Some(watch.await?)
        } else {
            None
        };
        let from_end = args.follow && !args.from_beginning;
        let mut config = ConsumerConfig::default().with_offset_reset(OffsetReset::Fail);
        if let Some(group) = &args.group {
            let reset = if from_end {
                OffsetReset::Latest
            } else {
                OffsetReset::Earliest
            };
            config = ConsumerConfig::group(member::config(group)).with_offset_reset(reset);
            client = member::client(client);
        }
        let mut reader = Reader {
            consumer: Consumer::new(client, config).await?,
            places: there.into_iter().collect(),
            follow: args.follow,
            ends: Ends::new(args.until, args.follow),
            newcomers,
            in_group: args.group.is_some(),
            topics: BTreeSet::new(),
            member: None,
        };
        if reader.in_group {
            reader.find_ends().await?;
            // A group can subscribe to topics that do not exist yet.
            let named = wanted.iter().filter(|places| !is_pattern(&places.topic));
            let named = named.map(|places| places.topic.clone());
            reader.subscribe(named.collect()).await?;
            return Ok(reader);
        }
        let default = if from_end {
            StartPosition::Latest
        } else {
            StartPosition::Earliest
        };
        let from = args.offset.unwrap_or(Position::At(default));
        // Resolve starts before ends, so that the range covers the last N records even if more
        // arrive in between.
        let starts = ends::find(&reader.consumer, &reader.places, from).await?;
        reader.find_ends().await?;
        reader.assign(from, starts).await?;
        Ok(reader)
    }

    async fn find_ends(&mut self) -> Result<()> {
        self.ends.find(&self.consumer, &self.places).await
    }

    /// Subscribes to `named` and to the topics of all known partitions.
    async fn subscribe(&mut self, named: BTreeSet<String>) -> Result<()> {
        let there = self.places.iter().map(|place| place.topic.to_string());
        let topics: BTreeSet<String> = there.chain(named).collect();
        if !topics.is_subset(&self.topics) {
            self.topics.extend(topics);
            let topics = self.topics.iter().cloned().collect();
            self.member = Some(Member::join(&mut self.consumer, topics).await?);
        }
        Ok(())
    }

    /// Starts consuming new partitions from the beginning, and stops consuming deleted ones.
    async fn adapt(&mut self, change: Change) -> Result<()> {
        let Change { new, back, gone } = change;
        let topics: BTreeSet<&str> = gone.iter().map(|place| &*place.topic).collect();
        for topic in topics {
            eprintln!(
                "tidelog: topic {topic:?} was deleted; it will be consumed again if it is \
                 recreated"
            );
        }
        self.places
            .retain(|place| !gone.contains(place) && !new.contains(place));
        self.places.extend(new.iter().cloned());
        if !self.in_group {
            self.consumer.unassign(&gone);
        }
        let read = self.read_also(&new, &back).await;
        let is_gone = |error: &Error| {
            matches!(
                error,
                Error::UnknownTopic { .. } | Error::UnknownPartition { .. }
            )
        };
        match read {
            Err(error) if error.downcast_ref().is_some_and(is_gone) => {
                self.places.retain(|place| !new.contains(place));
                if let Some(newcomers) = &mut self.newcomers {
                    newcomers.forget(&new);
                }
                Ok(())
            }
            read => read,
        }
    }

    /// Partitions in `reappeared` resume at their previous position.
    async fn read_also(
        &mut self,
        new: &BTreeSet<TopicPartition>,
        back: &BTreeSet<TopicPartition>,
    ) -> Result<()> {
        let places: Vec<TopicPartition> = new.iter().cloned().collect();
        self.ends.find(&self.consumer, &places).await?;
        if self.in_group {
            return self.subscribe(BTreeSet::new()).await;
        }
        let next = self.ends.next();
        let places = places.into_iter().map(|place| {
            let next = next.get(&place).filter(|_| back.contains(&place));
            let start = next.map_or(StartPosition::Earliest, |&at| StartPosition::Offset(at));
            (place.topic, place.partition, start)
        });
        Ok(self.consumer.assign_also(places).await?)
    }

    async fn assign(&mut self, from: Position, mut starts: Offsets) -> Result<()> {
        if !self.follow {
            self.check_offset(from).await?;
            // Skip partitions with nothing to read; fetching past the end would fail.
            starts.retain(|place, start| self.ends.of(place).is_some_and(|end| *start < end));
        }
        let starts = starts.into_iter().map(|(place, start)| {
            let start = StartPosition::Offset(start);
            (place.topic, place.partition, start)
        });
        Ok(self.consumer.assign(starts).await?)
    }

    /// Rejects an offset beyond the end of every partition, which is probably a mistake.
    async fn check_offset(&self, from: Position) -> Result<()> {
        let (Position::At(StartPosition::Offset(offset)) | Position::Forward(offset)) = from else {
            return Ok(());
        };
        if self.ends.last().is_none_or(|(_, end)| offset <= end) {
            return Ok(());
        }
        // The offset may be beyond `--until` and still exist.
        let mut there = Ends::new(None, false);
        there.find(&self.consumer, &self.places).await?;
        if let Some((place, end)) = there.last()
            && offset > end
        {
            let hint =
                position::time_hint(offset).map_or(String::new(), |hint| format!("; {hint}"));
            let topic = &place.topic;
            bail!("offset {offset} is beyond the end of topic {topic:?}, which is at {end}{hint}");
        }
        Ok(())
    }

    /// Consumes until the end offsets, an interrupt or the record limit.
    pub async fn read(
        &mut self,
        interrupt: &Interrupt,
        printer: &mut Printer<'_>,
    ) -> Result<Ended> {
        loop {
            let held = self.consumer.assignment();
            let is_left_out = held.is_empty() && self.in_group;
            // When following without any partitions, keep waiting for topics to be created.
            let all_reached = held.iter().all(|place| self.ends.is_reached(place))
                && !(held.is_empty() && self.follow);
            if printer.is_done() || (all_reached && !is_left_out) {
                return Ok(Ended::Done);
            }
            let member = self.member.as_ref();
            let fetched = tokio::select! {
                biased;
                () = interrupt.pressed() => return Ok(Ended::Interrupted),
                () = self.ends.due() => {
                    self.ends.look_up(&self.consumer, &self.places).await?;
                    continue;
                }
                () = Member::changed(member) => continue,
                () = Member::left_out(member), if is_left_out && !self.follow => {
                    return Ok(Ended::LeftOut);
                }
                change = Newcomers::next(self.newcomers.as_mut()) => {
                    self.adapt(change).await?;
                    continue;
                }
                fetched = self.consumer.next() => match fetched {
                    // The next discovery scan reports the deletion.
                    Err(Error::UnknownTopic { .. }) if self.follow => continue,
                    fetched => fetched?,
                },
            };
            let place = TopicPartition::new(fetched.topic.clone(), fetched.partition);
            let next = printer.print(&fetched, self.ends.of(&place))?;
            if let Some(member) = member {
                member.commit(&place, next).await?;
            }
            self.ends.note(place.clone(), next);
            if self.ends.is_reached(&place) {
                self.consumer.pause([&place]);
            }
        }
    }

    /// The next offset to read in each partition.
    pub fn next(&self) -> &Offsets {
        self.ends.next()
    }

    /// Leaves the group, so that other members get the partitions immediately.
    pub async fn close(self) {
        // If leaving fails, the session times out instead.
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.consumer.close()).await;
    }
}

/// The topics and partitions selected on the command line.
fn wanted(args: &Consume) -> Result<Vec<Places>> {
    let mut wanted: Vec<Places> = args.topics.clone();
    if !args.partition.is_empty() {
        for places in &mut wanted {
            places
                .partitions
                .get_or_insert_with(|| args.partition.clone());
        }
    }
    if args.group.is_some() && wanted.iter().any(|places| places.partitions.is_some()) {
        bail!("a group assigns partitions itself; omit either the partitions or --group");
    }
    Ok(wanted)
}

/// The existing partitions that match. With `follow`, topics may be missing as long as one exists
/// or a pattern is given.
async fn find_places(
    admin: &Admin,
    wanted: &[Places],
    follow: bool,
) -> Result<BTreeSet<TopicPartition>> {
    if !follow {
        return places::find(admin, wanted).await;
    }
    let there = places::find_existing(admin, wanted).await?;
    let there: BTreeSet<TopicPartition> = there.into_keys().collect();
    if there.is_empty() && !wanted.iter().any(|places| is_pattern(&places.topic)) {
        return places::find(admin, wanted).await;
    }
    for places in wanted {
        if !there.iter().any(|place| places.contains(place)) {
            let name = &places.topic;
            eprintln!(
                "tidelog: topic {name:?} does not exist yet; it will be consumed once it is \
                 created"
            );
        }
    }
    Ok(there)
}
