//! Repairs corrupt records with the batches of the other replicas and of remote storage.

use crate::catch_up::{Absent, CorruptSource, blocking, read_batches, read_corrupt_bytes};
use crate::group::checkpoint::checkpoint_for_rewrite;
use crate::ids::BrokerId;
use crate::partition::Partition;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::error::StorageError;
use tidelog_storage::log::{PartitionLog, RemoteBatches, Repair, Suspects, merge_copies};
use tokio::time::timeout;

/// A consumer may be waiting, so the next source is asked after this long. The sources then get a second
/// turn without a limit.
const PATIENCE: Duration = Duration::from_secs(1);
/// The largest batch that is merged from corrupt copies: the most that a source sends at a time.
const MERGED_BYTES_MAX: u32 = 4 << 20;
/// How many attempts wait for a live source that neither supplies suspects nor has lost them. It may be
/// starting, but it may also be waiting for this replica's copy.
const UNCLEAR_FAILURES_MAX: u32 = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Source {
    Replica(BrokerId),
    RemoteStorage,
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Replica(broker) => write!(f, "broker {broker}"),
            Source::RemoteStorage => f.write_str("remote storage"),
        }
    }
}

/// What is known to be corrupt on the disk, although the page cache may hide it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Known {
    Nothing,
    /// Something in the block, but perhaps not this batch.
    Block,
    Batch,
    Indexes,
}

impl Partition {
    /// Repairs the corrupt batches that hold `offset`. If they read as intact, their blocks are written
    /// again. Returns false if that has failed; it is then retried in the background.
    pub async fn repair(self: &Arc<Self>, offset: i64) -> bool {
        self.repairs.attempt(self, offset, Known::Batch).await
    }

    /// Like [`Partition::repair`], for a batch that may be intact although its block is not.
    pub async fn repair_block(self: &Arc<Self>, offset: i64) -> bool {
        self.repairs.attempt(self, offset, Known::Block).await
    }

    /// Like [`Partition::repair`], for the indexes of the segment that holds `offset`.
    pub async fn repair_indexes(self: &Arc<Self>, offset: i64) -> bool {
        self.repairs.attempt(self, offset, Known::Indexes).await
    }
}

/// One attempt to repair everything at an offset.
pub(super) struct Attempt<'a> {
    partition: &'a Arc<Partition>,
    /// The one that has last supplied batches comes first.
    sources: Vec<Source>,
    used: BTreeSet<Source>,
    /// Counts the replies that were written.
    steps: usize,
    failures: u32,
    /// A replica has failed the last fetch, although it has not said that it lacks the batches.
    may_be_supplied: bool,
}

impl<'a> Attempt<'a> {
    /// Each of the earlier `failures` lets another source come first.
    pub fn new(partition: &'a Arc<Partition>, failures: u32) -> Attempt<'a> {
        let transport = &partition.transport;
        let mut others = partition.group.replicas().to_vec();
        others.retain(|id| *id != transport.identity.broker);
        let turn = failures as usize % others.len().max(1);
        others.rotate_left(turn);
        others.sort_by_key(|id| !transport.is_alive(*id));
        let mut sources = Vec::from_iter(others.into_iter().map(Source::Replica));
        if partition.log.remote_summary().count > 0 {
            sources.push(Source::RemoteStorage);
        }
        Attempt {
            partition,
            sources,
            used: BTreeSet::new(),
            steps: 0,
            failures,
            may_be_supplied: false,
        }
    }

    /// Returns whether anything had to be repaired.
    pub async fn run(mut self, offset: i64, known: Known) -> io::Result<bool> {
        for suspects in self.on_disk(move |log| log.suspects(offset)).await? {
            self.check(suspects).await?;
        }
        let has_replaced = self.replace_batches(offset).await?;
        let spec = &self.partition.spec;
        let name = format!("{}-{}", spec.topic, spec.partition);
        if !self.used.is_empty() {
            let sources = Vec::from_iter(self.used.iter().map(Source::to_string)).join(" and ");
            tracing::warn!("{name}: corrupt records at offset {offset} repaired from {sources}");
        }
        let is_forced = matches!(known, Known::Block | Known::Batch) && !has_replaced;
        let restore = move |log: &PartitionLog| log.restore_batch(offset, is_forced);
        if self.on_disk(restore).await? && known != Known::Block {
            tracing::warn!("{name}: the corrupt batch at offset {offset} was written again");
            self.steps += 1;
        }
        let restore = move |log: &PartitionLog| match known {
            Known::Indexes => log.rebuild_indexes(offset).map(|()| true),
            _ => log.restore_indexes(offset),
        };
        Ok(self.on_disk(restore).await? || self.steps > 0)
    }

    /// Has the batches beside a corrupt one repaired too if a source has others. Readers wait for this
    /// comparison, unless every source has responded and none has those batches.
    async fn check(&mut self, suspects: Suspects) -> io::Result<()> {
        let (log, transport) = (&self.partition.log, &self.partition.transport);
        let is_down =
            |source: &Source| matches!(source, Source::Replica(id) if !transport.is_alive(*id));
        let has_silent_source = self.sources.iter().any(is_down);
        let (from, until) = (
            suspects.offsets().start.max(log.log_start_offset()),
            suspects.offsets().end,
        );
        if from < until {
            // With the next batch, a source that has the same wrong block notices that, and refuses.
            match self.fetch(from..log.log_end_offset().min(until + 1)).await {
                Ok(batches) => {
                    self.used.clear();
                    let compare =
                        move |log: &PartitionLog| log.compare_suspects(&suspects, from, batches);
                    return self.on_disk(compare).await;
                }
                Err(error) if has_silent_source => return Err(error),
                Err(error) if self.may_be_supplied && self.failures < UNCLEAR_FAILURES_MAX => {
                    return Err(error);
                }
                Err(_) => {}
            }
        }
        log.trust(&suspects);
        Ok(())
    }

    async fn replace_batches(&mut self, offset: i64) -> io::Result<bool> {
        let mut last: Option<(Range<i64>, io::Result<()>)> = None;
        while let Some(repair) = self.on_disk(move |log| log.begin_repair(offset)).await? {
            let missing = repair.missing();
            // Even an attempt that has failed may have reached intact batches within the range.
            if let Some((_, result)) = last.take_if(|(before, _)| *before == missing) {
                result?;
                self.partition.group.log.journal().record_failed_write();
                return Err(io::Error::other("the disk does not keep what is written"));
            }
            last = Some((missing, self.complete(repair).await));
        }
        Ok(self.steps > 0)
    }

    async fn complete(&mut self, repair: Repair) -> io::Result<()> {
        let mut next = Some(repair);
        while let Some(repair) = next {
            let missing = repair.missing();
            let from = missing.start.max(self.partition.log.log_start_offset());
            let batches = match from < missing.end {
                true => self.fetch(from..missing.end).await?,
                false => RemoteBatches {
                    until: missing.end,
                    ..RemoteBatches::default()
                },
            };
            let group = self.partition.group.clone();
            let write = move |log: &PartitionLog| {
                log.continue_repair(repair, batches, || checkpoint_for_rewrite(&group, log))
            };
            next = self.on_disk(write).await?;
            self.steps += 1;
        }
        Ok(())
    }

    /// The first batches of `offsets`, from any source.
    async fn fetch(&mut self, offsets: Range<i64>) -> io::Result<RemoteBatches> {
        let mut errors = Vec::new();
        self.may_be_supplied = false;
        let mut turns = Vec::from_iter(self.sources.iter().map(|source| (*source, PATIENCE)));
        while !turns.is_empty() {
            let (source, limit) = turns.remove(0);
            match timeout(limit, self.fetch_from(source, offsets.clone())).await {
                Ok(Ok(batches)) => {
                    self.sources.sort_by_key(|other| *other != source);
                    self.used.insert(source);
                    return Ok(batches);
                }
                Ok(Err(error)) => {
                    let lacks = CorruptSource::is_cause_of(&error) || Absent::of(&error).is_some();
                    self.may_be_supplied |= source != Source::RemoteStorage && !lacks;
                    errors.push(format!("; {source}: {error}"));
                }
                Err(_) => turns.push((source, Duration::MAX)),
            }
        }
        if let Some(batch) = self.merge(offsets.start).await? {
            return Ok(batch);
        }
        let (offset, errors) = (offsets.start, errors.concat());
        Err(io::Error::other(format!(
            "no other replica provides offset {offset}{errors}"
        )))
    }

    /// Combines the corrupt copies of the batch at `offset`.
    async fn merge(&mut self, offset: i64) -> io::Result<Option<RemoteBatches>> {
        let (transport, group) = (
            Arc::downgrade(&self.partition.transport),
            self.partition.spec.group,
        );
        let (mut copies, mut used) = (Vec::new(), Vec::new());
        for source in &self.sources {
            if let Source::Replica(broker) = *source
                && let Ok(copy) =
                    read_corrupt_bytes(&transport, broker, group, (offset, MERGED_BYTES_MAX)).await
                && !copy.is_empty()
            {
                copies.push(copy);
                used.push(*source);
            }
        }
        if copies.is_empty() {
            return Ok(None);
        }
        let merge = move |log: &PartitionLog| {
            copies.push(log.corrupt_bytes(offset, MERGED_BYTES_MAX as usize)?);
            Ok(merge_copies(offset, &copies))
        };
        Ok(self.on_disk(merge).await?.map(|(header, bytes)| {
            self.used.extend(used);
            RemoteBatches {
                bytes,
                until: header.last_offset() + 1,
                ..RemoteBatches::default()
            }
        }))
    }

    async fn fetch_from(&self, source: Source, offsets: Range<i64>) -> io::Result<RemoteBatches> {
        let Partition {
            spec,
            transport,
            log,
            ..
        } = &**self.partition;
        if let Source::Replica(broker) = source {
            return read_batches(&Arc::downgrade(transport), broker, spec.group, offsets).await;
        }
        let reader = transport.remote_reader.get();
        let reader = reader.ok_or_else(|| io::Error::other("this broker has no remote storage"))?;
        let id = (spec.topic_id, spec.partition);
        let bytes = reader
            .read(id, log.clone(), offsets.start, offsets.end)
            .await?;
        let (mut rest, mut until) = (&bytes[..], offsets.start);
        while let Ok(header) = BatchHeader::parse(rest) {
            until = header.last_offset() + 1;
            rest = rest.get(header.size_in_bytes()..).unwrap_or_default();
        }
        match until > offsets.start {
            true => Ok(RemoteBatches {
                bytes,
                until,
                ..RemoteBatches::default()
            }),
            false => Err(io::Error::other("the records have not been uploaded")),
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&PartitionLog) -> Result<T, StorageError> + Send + 'static,
    ) -> io::Result<T> {
        let log = self.partition.log.clone();
        blocking(&self.partition.transport.host, move || work(&log)).await
    }
}
