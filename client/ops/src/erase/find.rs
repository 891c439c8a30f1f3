//! Finds the offsets of the selected records, including aborted ones, and MQTT's retained copies.

use super::{ErasureResponse, call, request};
use crate::copy::{Error, Result};
use crate::position::{Position, find_committed, find_uncommitted};
use crate::search::selection::Fields as _;
use crate::search::selection::{Comparison, Selection};
use crate::search::{Criteria, Schemas};
use crate::walk::{Walk, between, partitions_of};
use prost::Message as _;
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;
use std::time::Duration;
use tidelog_client::{
    Admin, ClientConfig, ConsumerRecord, Header, Isolation, StartPosition, TopicInfo,
};
use tidelog_proto_link::erasure::{
    ErasureRequest, KeyBound, ORDER_BYTES_MAX, Order, Part, Runs, Step, key_digest,
};
use tokio::time::{Instant, sleep};

/// The most separate ranges of offsets that one order selects.
const RUNS_MAX: usize = 500_000;
/// The most keys of a compacted topic in one order.
const KEYS_MAX: usize = 50_000;
/// The most ranges of offsets without a record that one order names.
const GAPS_MAX: usize = 100_000;
/// How long a search of a compacted topic waits for the transactions before a selected record.
const TRANSACTION_WAIT: Duration = Duration::from_secs(5);

/// The result of a search.
#[derive(Default)]
pub struct Found {
    pub order: Order,
    pub(super) history: u64,
    /// The selected records of each partition that has any.
    pub records: BTreeMap<i32, u64>,
    /// The other values that the keys of those records had before them, in a compacted topic.
    pub earlier_values: u64,
    pub retained_messages: u64,
    pub undecodable: u64,
    /// Names the first of them, and the reason.
    pub first_undecodable: Option<String>,
    /// The order does not name all offsets whose records the leaders have removed before other replicas.
    pub omits_gaps: bool,
}

impl Found {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.retained_messages == 0
    }
}

/// The findings in one partition.
#[derive(Default)]
struct Draft {
    /// The offsets that the log had when the search began.
    stored: Range<i64>,
    selected: Vec<Range<i64>>,
    remnants: Vec<Range<i64>>,
    /// By the digest of a key, the offset below which it is erased. 0 until a committed record is selected.
    keys: HashMap<u128, i64>,
    /// The offsets of the retained MQTT messages that are not selected, by the digests of their names.
    retained: HashMap<u128, i64>,
    /// Those of them that a selected record replaces, which the store learns only when it reads that record.
    replaced: Vec<i64>,
}

/// Adds offsets that follow the earlier ones, and returns the number of new ranges.
fn push(ranges: &mut Vec<Range<i64>>, offsets: Range<i64>) -> usize {
    match ranges.last_mut() {
        _ if offsets.is_empty() => return 0,
        Some(last) if last.end == offsets.start => last.end = offsets.end,
        _ => {
            ranges.push(offsets);
            return 1;
        }
    }
    0
}

/// The MQTT topic name, if the record is marked as retained.
fn retained_name(record: &ConsumerRecord) -> Option<&[u8]> {
    let flags = std::str::from_utf8(record.header("tl.mqtt")?).ok()?;
    record.key.as_deref().filter(|_| flags.contains(",retain"))
}

fn too_large() -> Error {
    Error::Refused(format!(
        "one erasure may select at most {RUNS_MAX} separate ranges of offsets, and {KEYS_MAX} keys of a \
         compacted topic; divide it with --partition, --offsets or --since and --until"
    ))
}

pub struct Selector<'a> {
    admin: &'a Admin,
    client: &'a ClientConfig,
    topic: &'a TopicInfo,
    /// The result of [`super::check`].
    facts: &'a ErasureResponse,
    selection: Selection,
    drafts: Vec<Draft>,
    found: Found,
    runs: usize,
}

impl<'a> Selector<'a> {
    /// `facts` must be from before this call. Empty criteria select no record.
    pub fn new(
        (admin, client): (&'a Admin, &'a ClientConfig),
        (topic, facts): (&'a TopicInfo, &'a ErasureResponse),
        (criteria, schemas): (Criteria, Schemas),
    ) -> Selector<'a> {
        Selector {
            selection: Selection::new(criteria, schemas),
            drafts: Vec::from_iter(topic.partitions.iter().map(|_| Draft::default())),
            found: Found::default(),
            runs: 0,
            admin,
            client,
            topic,
            facts,
        }
    }

    /// `on_progress` gets the percentage of the offsets that the first pass has read.
    ///
    /// # Errors
    /// Fails if the topic cannot be read, or the selection is too large.
    pub async fn find(mut self, on_progress: &dyn Fn(u64)) -> Result<Found> {
        let mut named = self.selection.criteria.partitions.iter();
        if let Some(missing) = named.find(|it| self.topic.partition(**it).is_none()) {
            return Err(Error::Refused(format!(
                "topic {} has no partition {missing}",
                self.topic.name
            )));
        }
        // They are read first, so that the ends of the logs are beyond their offsets.
        let retained = Box::pin(self.select_retained()).await?;
        let (partitions, at) = (partitions_of(self.topic), Position::At);
        let starts = find_uncommitted(self.admin, &partitions, at(StartPosition::Earliest)).await?;
        let ends = find_uncommitted(self.admin, &partitions, at(StartPosition::Latest)).await?;
        for (draft, stored) in self.drafts.iter_mut().zip(between(&starts, &ends)) {
            draft.remnants.push(0..stored.start);
            draft.stored = stored;
        }
        Box::pin(self.select_records(on_progress)).await?;
        // A whole key has no other values.
        if self.facts.is_compacted && self.selection.criteria.only_key().is_none() {
            Box::pin(self.select_earlier_values()).await?;
        }
        for draft in &mut self.drafts {
            self.found.retained_messages += draft.replaced.len() as u64;
            (draft.selected).extend(draft.replaced.iter().map(|at| *at..at + 1));
        }
        for (partition, offset) in retained {
            let draft = usize::try_from(partition)
                .ok()
                .and_then(|it| self.drafts.get_mut(it));
            draft
                .into_iter()
                .for_each(|it| it.selected.push(offset..offset + 1));
        }
        self.finish()
    }

    async fn is_selected(&mut self, record: &ConsumerRecord) -> bool {
        if !self.selection.criteria.names_records() {
            return false;
        }
        loop {
            match self.selection.compare(record) {
                Comparison::Plain(is_match) | Comparison::Decoded(is_match) => return is_match,
                Comparison::NeedsSchema(id) => Box::pin(self.selection.load(vec![id])).await,
                Comparison::Unknown(part, reason) => {
                    let ConsumerRecord {
                        partition, offset, ..
                    } = record;
                    self.found.undecodable += 1;
                    self.found.first_undecodable.get_or_insert_with(|| {
                        format!("offset {offset} of partition {partition} is among those whose {part}s cannot be decoded: {reason}")
                    });
                    return false;
                }
            }
        }
    }

    /// Returns the partitions and offsets of the selected retained messages.
    async fn select_retained(&mut self) -> Result<Vec<(i32, i64)>> {
        let (mut selected, mut next) = (Vec::new(), Some(String::new()));
        while let Some(from) = next {
            let request = ErasureRequest {
                from,
                ..request(Step::ReadRetained, &self.topic.name)
            };
            let page = call(self.admin, &request).await?;
            for copy in page.retained {
                let headers = copy.headers.into_iter().map(|it| Header {
                    key: it.name,
                    value: Some(it.value),
                });
                let record = ConsumerRecord {
                    topic: self.topic.name.as_str().into(),
                    partition: copy.partition,
                    offset: copy.offset,
                    timestamp_ms: copy.timestamp_ms,
                    key: copy.key,
                    value: Some(copy.value),
                    headers: headers.collect(),
                };
                let criteria = &self.selection.criteria;
                if criteria.has_partition(copy.partition)
                    && !criteria.within(copy.offset..copy.offset + 1).is_empty()
                    && self.is_selected(&record).await
                {
                    selected.push((copy.partition, copy.offset));
                } else if let Some(draft) = self.drafts.get_mut(copy.partition as usize) {
                    let name = record.key.map(|key| key_digest(&key));
                    draft.retained.extend(name.map(|name| (name, copy.offset)));
                }
            }
            next = page.next;
        }
        self.found.retained_messages = selected.len() as u64;
        Ok(selected)
    }

    /// Timestamps need not be in order, so a range of time does not shorten the search.
    async fn select_records(&mut self, on_progress: &dyn Fn(u64)) -> Result<()> {
        let criteria = &self.selection.criteria;
        let searched = |(partition, draft): (i32, &Draft)| match criteria.has_partition(partition) {
            true => criteria.within(draft.stored.clone()),
            false => 0..0,
        };
        let mut left = Vec::from_iter((0..).zip(&self.drafts).map(searched));
        let total: i64 = left.iter().map(|it| it.end - it.start).sum();
        let mut walk = Walk::new(
            self.client,
            &self.topic.name,
            &left,
            Isolation::ReadUncommitted,
        )
        .await?;
        let (mut read, mut gaps, mut keys) = (0, 0, 0);
        // In such topics, other replicas may still have the records that a leader has removed.
        let has_remnants = self.facts.is_compacted || self.facts.is_consumed;
        while let Some(page) = walk.next().await? {
            let index = page.partition as usize;
            let mut expected = left[index].start;
            for record in page.records.iter().map(Some).chain([None]) {
                let offset = record.map_or(page.next_offset, |it| it.offset);
                if has_remnants && expected < offset {
                    match gaps < GAPS_MAX {
                        true => gaps += push(&mut self.drafts[index].remnants, expected..offset),
                        false => self.found.omits_gaps = true,
                    }
                }
                expected = offset + 1;
                let Some(record) = record else { break };
                if !self.is_selected(record).await {
                    continue;
                }
                let draft = &mut self.drafts[index];
                *self.found.records.entry(page.partition).or_default() += 1;
                self.runs += push(&mut draft.selected, offset..offset + 1);
                if let Some(key) = record.key.as_ref().filter(|_| self.facts.is_compacted) {
                    keys += usize::from(draft.keys.insert(key_digest(key), 0).is_none());
                }
                if let Some(name) = retained_name(record)
                    && let Entry::Occupied(older) = draft.retained.entry(key_digest(name))
                    && *older.get() < offset
                {
                    draft.replaced.push(older.remove());
                }
                if self.runs > RUNS_MAX || keys > KEYS_MAX {
                    return Err(too_large());
                }
            }
            read += page.next_offset - std::mem::replace(&mut left[index].start, page.next_offset);
            on_progress((100 * read / total.max(1)).unsigned_abs());
        }
        Ok(())
    }

    /// Selects the values that a selected record has superseded, which would otherwise become current
    /// again. Only a committed record supersedes others.
    async fn select_earlier_values(&mut self) -> Result<()> {
        let ranges = Vec::from_iter(self.drafts.iter().map(|draft| {
            let last = draft.selected.last().filter(|_| !draft.keys.is_empty());
            draft.stored.start..last.map_or(0, |it| it.end)
        }));
        self.await_outcomes(&ranges).await?;
        let mut walk = Walk::new(
            self.client,
            &self.topic.name,
            &ranges,
            Isolation::ReadCommitted,
        )
        .await?;
        let mut unselected = HashMap::<(usize, u128), Vec<i64>>::new();
        let mut superseded = Vec::new();
        while let Some(page) = walk.next().await? {
            let index = page.partition as usize;
            let Draft { selected, keys, .. } = &mut self.drafts[index];
            for ConsumerRecord { key, offset, .. } in page.records {
                let digest = key.map(|key| key_digest(&key));
                let Some((digest, below)) = digest.and_then(|it| Some((it, keys.get_mut(&it)?)))
                else {
                    continue;
                };
                let run = selected.get(selected.partition_point(|it| it.end <= offset));
                let earlier = unselected.entry((index, digest)).or_default();
                if run.is_some_and(|it| it.contains(&offset)) {
                    *below = offset + 1;
                    superseded.extend(earlier.drain(..).map(|offset| (index, offset)));
                } else {
                    earlier.push(offset);
                }
            }
        }
        self.found.earlier_values = superseded.len() as u64;
        for (index, offset) in superseded {
            self.drafts[index].selected.push(offset..offset + 1);
        }
        Ok(())
    }

    /// Waits until no transaction is open below the end of any partition's range.
    async fn await_outcomes(&self, ranges: &[Range<i64>]) -> Result<()> {
        let (partitions, began) = (partitions_of(self.topic), Instant::now());
        loop {
            let latest = Position::At(StartPosition::Latest);
            let stable = find_committed(self.admin, &partitions, latest).await?;
            let mut each = stable.into_values().zip(ranges);
            let Some(partition) = each.position(|(stable, range)| stable < range.end) else {
                return Ok(());
            };
            if began.elapsed() >= TRANSACTION_WAIT {
                return Err(Error::Refused(format!(
                    "a transaction is open in partition {partition}, so an earlier value of a selected key could \
                     return; repeat the command when `tidelog txn list` shows that it has ended, or select only \
                     by --key"
                )));
            }
            sleep(TRANSACTION_WAIT / 50).await;
        }
    }

    fn finish(mut self) -> Result<Found> {
        let criteria = &self.selection.criteria;
        // Another replica may have values of this key although the leader has none.
        let whole_key = criteria
            .only_key()
            .filter(|_| self.facts.is_compacted)
            .map(key_digest);
        let mut parts = Vec::new();
        for (partition, mut draft) in (0..).zip(self.drafts) {
            let end = draft.stored.end;
            if !criteria.has_partition(partition) || end == 0 {
                continue;
            }
            if let Some(digest) = whole_key {
                // The key may also have matched in other encodings.
                draft.keys.insert(digest, end);
                draft.keys.values_mut().for_each(|below| *below = end);
            }
            let keys = draft.keys.into_iter().filter(|(_, below)| *below > 0);
            parts.push(Part {
                partition,
                end,
                selected: Runs::new(draft.selected),
                remnants: Runs::new(draft.remnants),
                keys: keys
                    .map(|(digest, below)| KeyBound::new(digest, below))
                    .collect(),
                ..Part::default()
            });
        }
        self.found.history = self.facts.history;
        self.found.order = Order {
            id: RandomState::new().hash_one(()),
            topic: self.topic.name.clone(),
            topic_id: self.topic.id.to_vec(),
            parts,
        };
        match self.found.order.encoded_len() <= ORDER_BYTES_MAX {
            true => Ok(self.found),
            false => Err(too_large()),
        }
    }
}
