//! Reads what is asked for, alone or in a group, up to its ends.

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

/// To leave a group whose coordinator does not answer.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Why nothing more is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ended {
    Done,
    Interrupted,
    /// The other members of the group have all partitions.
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
    /// The topics that are subscribed to in a group.
    topics: BTreeSet<String>,
    /// None in a group as long as there is no topic.
    member: Option<Member>,
}

impl Reader {
    /// Finds out what to read from where to where, and begins to.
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
            // A group reads topics once they are there.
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
        // Before the ends, so that the last N are there even if more come meanwhile.
        let starts = ends::find(&reader.consumer, &reader.places, from).await?;
        reader.find_ends().await?;
        reader.assign(from, starts).await?;
        Ok(reader)
    }

    async fn find_ends(&mut self) -> Result<()> {
        self.ends.find(&self.consumer, &self.places).await
    }

    /// Reads these topics as a member of the group, and those that are found to exist.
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

    /// Reads what has come to be from its beginning, and no longer what is gone.
    async fn adapt(&mut self, change: Change) -> Result<()> {
        let Change { new, back, gone } = change;
        let topics: BTreeSet<&str> = gone.iter().map(|place| &*place.topic).collect();
        for topic in topics {
            eprintln!("tidelog: topic {topic:?} was deleted; it is read again should it come back");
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

    /// Those that are `back` go on where they were.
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
            // Nothing is to be read there; an offset after the end could not be.
            starts.retain(|place, start| self.ends.of(place).is_some_and(|end| *start < end));
        }
        let starts = starts.into_iter().map(|(place, start)| {
            let start = StartPosition::Offset(start);
            (place.topic, place.partition, start)
        });
        Ok(self.consumer.assign(starts).await?)
    }

    /// An offset that no partition has reached is a mistake rather than a wish for nothing.
    async fn check_offset(&self, from: Position) -> Result<()> {
        let (Position::At(StartPosition::Offset(offset)) | Position::Forward(offset)) = from else {
            return Ok(());
        };
        if self.ends.last().is_none_or(|(_, end)| offset <= end) {
            return Ok(());
        }
        // What is beyond --until may be there all the same.
        let mut there = Ends::new(None, false);
        there.find(&self.consumer, &self.places).await?;
        if let Some((place, end)) = there.last()
            && offset > end
        {
            let hint =
                position::time_hint(offset).map_or(String::new(), |hint| format!("; {hint}"));
            let topic = &place.topic;
            bail!("offset {offset} is after the end of topic {topic:?}, which is at {end}{hint}");
        }
        Ok(())
    }

    /// Reads to the ends, or until it is interrupted or has printed as many as were asked for.
    pub async fn read(
        &mut self,
        interrupt: &Interrupt,
        printer: &mut Printer<'_>,
    ) -> Result<Ended> {
        loop {
            let held = self.consumer.assignment();
            let is_left_out = held.is_empty() && self.in_group;
            // Without any, topics are waited for that are not there yet.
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
                    // The next look at the topics finds that it is gone.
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

    /// Where to go on in each partition.
    pub fn next(&self) -> &Offsets {
        self.ends.next()
    }

    /// Leaves the group, so that others get its partitions at once.
    pub async fn close(self) {
        // Should it fail, the session ends by itself.
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.consumer.close()).await;
    }
}

/// What the command line names.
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
        bail!("a group decides who reads which partition; leave out the partitions or --group");
    }
    Ok(wanted)
}

/// What there is of it. Who follows may name what is not there yet beside what is, or a pattern.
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
            eprintln!("tidelog: there is no topic {name:?} yet; it is read once there is one");
        }
    }
    Ok(there)
}
