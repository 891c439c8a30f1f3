//! Consumes the selected partitions up to their end offsets, with or without a group.

use super::Consume;
use super::bounds::{self, EndBounds, Offsets};
use super::discovery::{Change, Discovery};
use super::interrupt::Interrupt;
use super::isolation;
use super::member::{self, Member};
use super::printer::Printer;
use crate::partitions::pattern::is_pattern;
use crate::partitions::position::{self, Position};
use crate::partitions::{self, Existing, PartitionSelector};
use crate::topic::names::suggest;
use anyhow::{Result, bail};
use std::collections::BTreeSet;
use std::time::Duration;
use tidelog_client::{
    Admin, Consumer, ConsumerConfig, Error, Fetched, Isolation, OffsetReset, StartPosition,
    TopicPartition,
};
use tidelog_ops::open_transactions;
use tokio::task::JoinSet;

/// Timeout for leaving a group whose coordinator does not respond.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The reason why consuming stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopReason {
    Done,
    Interrupted,
    /// All partitions are assigned to other members of the group.
    Unassigned,
}

pub struct Reader {
    consumer: Consumer,
    partitions: Vec<TopicPartition>,
    follow: bool,
    ends: EndBounds,
    /// Only with `follow`.
    discovery: Option<Discovery>,
    in_group: bool,
    /// The topics subscribed to as a group member.
    topics: BTreeSet<String>,
    /// `None` without a group, or until there is a topic to subscribe to.
    member: Option<Member>,
    /// For a group that starts at the end, the partitions that are known, with their topic IDs. All
    /// records of any other partition are new.
    known: Option<Existing>,
    /// The partition whose records were fetched last. Its position may be past unprinted records.
    last_fetched: Option<TopicPartition>,
    /// Owns the task that reports open transactions while the reader follows.
    watcher: JoinSet<()>,
}

impl Reader {
    /// Resolves the partitions and their start and end offsets, and starts consuming.
    pub async fn begin(args: &Consume) -> Result<Reader> {
        super::warnings::print();
        let setting = args.target.imported_setting("isolation.level")?;
        let isolation = isolation::choose(args.isolation_level, setting.as_deref())?;
        let mut client = args.target.client()?;
        let admin = Admin::new(client.clone()).await?;
        let selectors = selectors(args)?;
        let existing = match find_partitions(&admin, &selectors, args.follow).await {
            Err(error) => return Err(suggest(&admin, error).await),
            existing => existing?,
        };
        let discovery = if args.follow {
            let watch = Discovery::watch(client.clone(), selectors.clone(), existing.clone());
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
        let known = if from_end && args.group.is_some() {
            Some(partitions::find_existing(&admin, &selectors).await?)
        } else {
            None
        };
        let mut reader = Reader {
            consumer: Consumer::new(client, config.with_isolation(isolation)).await?,
            partitions: existing.into_iter().collect(),
            follow: args.follow,
            ends: EndBounds::new(args.until, args.follow),
            discovery,
            in_group: args.group.is_some(),
            topics: BTreeSet::new(),
            member: None,
            known,
            last_fetched: None,
            watcher: JoinSet::new(),
        };
        if reader.in_group {
            reader.find_ends(&admin, isolation).await?;
            // A group can subscribe to topics that do not exist yet.
            let named = selectors
                .iter()
                .filter(|selection| !is_pattern(&selection.topic));
            let named = named.map(|selection| selection.topic.clone());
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
        let starts = bounds::find(&reader.consumer, &reader.partitions, from).await?;
        reader.find_ends(&admin, isolation).await?;
        reader.assign(from, starts).await?;
        Ok(reader)
    }

    /// Resolves the end offsets, and reports those that an open transaction has set.
    async fn find_ends(&mut self, admin: &Admin, isolation: Isolation) -> Result<()> {
        let mut held = Offsets::new();
        match (isolation, self.follow) {
            (Isolation::ReadCommitted, true) => {
                self.watcher
                    .spawn(isolation::watch(admin.clone(), self.partitions.clone()));
            }
            (Isolation::ReadCommitted, false) => {
                held = open_transactions::first_offsets(admin, &self.partitions).await?;
            }
            _ => {}
        }
        self.ends.find(&self.consumer, &self.partitions).await?;
        held.retain(|partition, first| self.ends.of(partition) == Some(*first));
        isolation::report(&held);
        Ok(())
    }

    /// Subscribes to `named` and to the topics of all known partitions.
    async fn subscribe(&mut self, named: BTreeSet<String>) -> Result<()> {
        let existing = self
            .partitions
            .iter()
            .map(|topic_partition| topic_partition.topic.to_string());
        let topics: BTreeSet<String> = existing.chain(named).collect();
        if !topics.is_subset(&self.topics) {
            self.topics.extend(topics);
            let topics = self.topics.iter().cloned().collect();
            self.member = Some(Member::join(&mut self.consumer, topics).await?);
        }
        Ok(())
    }

    /// Starts consuming new partitions from the beginning, and stops consuming deleted ones.
    async fn apply_change(&mut self, change: Change) -> Result<()> {
        let Change {
            new,
            reappeared,
            deleted,
        } = change;
        self.partitions.retain(|topic_partition| {
            !deleted.contains(topic_partition) && !new.contains(topic_partition)
        });
        self.partitions.extend(new.iter().cloned());
        let topics: BTreeSet<&str> = deleted
            .iter()
            .map(|topic_partition| &*topic_partition.topic)
            .collect();
        // A topic that was recreated with fewer partitions still exists.
        let remaining = self.partitions.iter().map(|partition| &*partition.topic);
        for topic in &topics - &remaining.collect() {
            eprintln!(
                "tidelog: topic {topic:?} was deleted; it will be consumed again if it is \
                 recreated"
            );
        }
        if !self.in_group {
            self.consumer.unassign(&deleted);
        }
        let read = self.add_partitions(&new, &reappeared).await;
        let is_deleted = |error: &Error| {
            matches!(
                error,
                Error::UnknownTopic { .. } | Error::UnknownPartition { .. }
            )
        };
        match read {
            Err(error) if error.downcast_ref().is_some_and(is_deleted) => {
                self.partitions
                    .retain(|topic_partition| !new.contains(topic_partition));
                if let Some(discovery) = &mut self.discovery {
                    discovery.remove(&new);
                }
                Ok(())
            }
            read => read,
        }
    }

    /// Partitions in `reappeared` resume at their previous position.
    async fn add_partitions(
        &mut self,
        new: &BTreeSet<TopicPartition>,
        reappeared: &BTreeSet<TopicPartition>,
    ) -> Result<()> {
        let selection: Vec<TopicPartition> = new.iter().cloned().collect();
        self.ends.find(&self.consumer, &selection).await?;
        if self.in_group {
            return self.subscribe(BTreeSet::new()).await;
        }
        let next = self.ends.next();
        // The consumer itself reports that the topic of an assigned partition was recreated.
        let assigned = BTreeSet::from_iter(self.consumer.assignment());
        let selection = selection
            .into_iter()
            .filter(|partition| !assigned.contains(partition));
        let selection = selection.map(|topic_partition| {
            let next = next
                .get(&topic_partition)
                .filter(|_| reappeared.contains(&topic_partition));
            let start = next.map_or(StartPosition::Earliest, |&at| StartPosition::Offset(at));
            (topic_partition.topic, topic_partition.partition, start)
        });
        Ok(self.consumer.assign_also(selection).await?)
    }

    async fn assign(&mut self, from: Position, mut starts: Offsets) -> Result<()> {
        if !self.follow {
            self.check_offset(from).await?;
            // Skip partitions with nothing to read; fetching past the end would fail.
            starts.retain(|topic_partition, start| {
                self.ends
                    .of(topic_partition)
                    .is_some_and(|end| *start < end)
            });
        }
        let starts = starts.into_iter().map(|(topic_partition, start)| {
            let start = StartPosition::Offset(start);
            (topic_partition.topic, topic_partition.partition, start)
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
        let mut existing = EndBounds::new(None, false);
        existing.find(&self.consumer, &self.partitions).await?;
        if let Some((topic_partition, end)) = existing.last()
            && offset > end
        {
            let hint =
                position::time_hint(offset).map_or(String::new(), |hint| format!("; {hint}"));
            let topic = &topic_partition.topic;
            bail!("offset {offset} is beyond the end of topic {topic:?}, which is at {end}{hint}");
        }
        Ok(())
    }

    /// Consumes until the end offsets, an interrupt or the record limit.
    pub async fn read(
        &mut self,
        interrupt: &Interrupt,
        printer: &mut Printer<'_>,
    ) -> Result<StopReason> {
        loop {
            let assignment = self.consumer.assignment();
            let is_unassigned = assignment.is_empty() && self.in_group;
            // When following without any partitions, keep waiting for topics to be created.
            let all_reached = assignment
                .iter()
                .all(|topic_partition| self.ends.is_reached(topic_partition))
                && !(assignment.is_empty() && self.follow);
            if printer.is_done() || (all_reached && !is_unassigned) {
                return Ok(StopReason::Done);
            }
            let member = self.member.as_ref();
            let fetched = tokio::select! {
                biased;
                () = interrupt.pressed() => return Ok(StopReason::Interrupted),
                () = self.ends.due() => {
                    self.ends.resolve_deferred(&self.consumer, &self.partitions).await?;
                    continue;
                }
                () = Member::changed(member) => continue,
                () = Member::unassigned(member), if is_unassigned && !self.follow => {
                    return Ok(StopReason::Unassigned);
                }
                change = Discovery::next(self.discovery.as_mut()) => {
                    self.apply_change(change).await?;
                    continue;
                }
                fetched = self.consumer.next() => match fetched {
                    // The next discovery scan reports the deletion.
                    Err(Error::UnknownTopic { .. }) if self.follow => continue,
                    Err(Error::TopicRecreated { topic, partition }) if self.follow => {
                        self.start_again(&TopicPartition::new(topic, partition))?;
                        continue;
                    }
                    fetched => fetched?,
                },
            };
            let topic_partition = TopicPartition::new(fetched.topic.clone(), fetched.partition);
            self.last_fetched = Some(topic_partition.clone());
            if self.is_new_and_unread(&topic_partition, &fetched).await? {
                eprintln!("tidelog: {topic_partition} is new, and is consumed from its start");
                self.consumer
                    .seek(&topic_partition, StartPosition::Earliest)?;
                continue;
            }
            let end = self.ends.of(&topic_partition);
            let (next, outcome) = printer.print(&fetched, end).await?;
            if let Some(member) = &self.member {
                member.commit(&topic_partition, next).await?;
            }
            outcome?;
            self.ends.record_progress(topic_partition.clone(), next);
            if self.ends.is_reached(&topic_partition) {
                self.consumer.pause([&topic_partition]);
            }
        }
    }

    /// Whether the group has started at the end of a partition that was created after this command
    /// began. That is true at most once for a partition.
    async fn is_new_and_unread(
        &mut self,
        partition: &TopicPartition,
        fetched: &Fetched,
    ) -> Result<bool> {
        let Some(known) = &mut self.known else {
            return Ok(false);
        };
        let known_id = known.insert(partition.clone(), fetched.topic_id);
        // Older brokers send no topic IDs with records.
        if known_id.is_some_and(|id| id == fetched.topic_id || fetched.topic_id == [0; 16]) {
            return Ok(false);
        }
        let committed = self
            .consumer
            .committed(std::slice::from_ref(partition))
            .await?;
        Ok(committed.is_empty())
    }

    /// Reads a partition of a recreated topic from its start, like any new partition.
    fn start_again(&mut self, partition: &TopicPartition) -> Result<()> {
        eprintln!(
            "tidelog: topic {:?} was deleted and created again; continuing at the start of {partition}",
            partition.topic
        );
        Ok(self.consumer.seek(partition, StartPosition::Earliest)?)
    }

    /// The next offset to read in each partition.
    pub fn next(&self) -> &Offsets {
        self.ends.next()
    }

    /// Commits the start of each assigned partition that this command has not read. A group without
    /// members has a lag only in the partitions with a committed offset.
    async fn commit_unread(&self, member: &Member) -> Result<()> {
        let mut unread = self.consumer.assignment();
        unread.retain(|partition| !self.next().contains_key(partition));
        let mut starts = Offsets::new();
        if let Some(known) = &self.known {
            // The group starts at the end of these partitions, and at the beginning of newer ones.
            for partition in unread.extract_if(.., |partition| known.contains_key(&*partition)) {
                if self.last_fetched.as_ref() != Some(&partition)
                    && let Some(position) = self.consumer.position(&partition)
                {
                    starts.insert(partition, position);
                }
            }
        }
        if !unread.is_empty() {
            let earliest = Position::At(StartPosition::Earliest);
            starts.extend(bounds::find(&self.consumer, &unread, earliest).await?);
        }
        match starts.is_empty() {
            true => Ok(()),
            false => member.commit_missing(starts).await,
        }
    }

    /// Leaves the group, so that other members get the partitions immediately.
    pub async fn close(self) {
        if let Some(member) = &self.member {
            let committed = tokio::time::timeout(LEAVE_TIMEOUT, self.commit_unread(member)).await;
            if let Err(error) = committed.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                eprintln!(
                    "tidelog: the group's lag may omit the unread partitions, because their \
                     offsets were not committed: {error:#}"
                );
            }
        }
        // If leaving fails, the session times out instead.
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.consumer.close()).await;
    }
}

/// The topics and partitions selected on the command line.
fn selectors(args: &Consume) -> Result<Vec<PartitionSelector>> {
    let mut selectors: Vec<PartitionSelector> = args.topics.clone();
    if !args.partition.is_empty() {
        for selection in &mut selectors {
            selection
                .partitions
                .get_or_insert_with(|| args.partition.clone());
        }
    }
    if args.group.is_some()
        && selectors
            .iter()
            .any(|selection| selection.partitions.is_some())
    {
        bail!("a group assigns partitions itself; omit either the partitions or --group");
    }
    Ok(selectors)
}

/// The existing partitions that match. With `follow`, topics may be missing as long as one exists
/// or a pattern is given.
async fn find_partitions(
    admin: &Admin,
    selectors: &[PartitionSelector],
    follow: bool,
) -> Result<BTreeSet<TopicPartition>> {
    if !follow {
        return partitions::find(admin, selectors).await;
    }
    let existing = partitions::find_existing(admin, selectors).await?;
    let existing: BTreeSet<TopicPartition> = existing.into_keys().collect();
    if existing.is_empty()
        && !selectors
            .iter()
            .any(|selection| is_pattern(&selection.topic))
    {
        return partitions::find(admin, selectors).await;
    }
    for selection in selectors {
        if !existing
            .iter()
            .any(|topic_partition| selection.contains(topic_partition))
        {
            let name = &selection.topic;
            eprintln!(
                "tidelog: topic {name:?} does not exist yet; it will be consumed once it is \
                 created"
            );
        }
    }
    Ok(existing)
}
