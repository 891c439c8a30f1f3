//! Reads single replicas as a `read_committed` consumer does, and looks records up by time.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::ops::Range;

use anyhow::{Context, Result, ensure};
use bytes::{Buf, Bytes};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::records::RecordBatchDecoder;
use tidelog_client::{Admin, Destination, StartPosition};

use super::model::Damage;
use super::trial::{BROKERS, Site, Trial};
use super::writes::{BULK, COMPACTED, TOPICS, payload};
use crate::check::storage::{Goal, Read};
use crate::history::Value;
use crate::run::replicas::{FETCH_VERSION, fetch_request, partition_data};
use crate::run::{APPENDED, key_of};

/// The lookups by time in each partition.
const LOOKUPS: usize = 8;

/// A read in progress.
struct Reader {
    offsets: Range<i64>,
    values: BTreeMap<i64, Option<Value>>,
    hasher: DefaultHasher,
}

impl Reader {
    fn take(&mut self, data: PartitionData) -> Result<()> {
        let (mut bytes, from) = (data.records.unwrap_or_default(), self.offsets.start);
        let (mut pending, mut aborting) = (
            data.aborted_transactions.unwrap_or_default(),
            BTreeSet::new(),
        );
        while bytes.len() >= 12 && !self.offsets.is_empty() {
            let length = 12 + (&bytes[8..]).get_u32() as usize;
            if bytes.len() < length {
                break;
            }
            let batch = bytes.split_to(length);
            let records = RecordBatchDecoder::decode(&mut batch.clone())?.records;
            for record in records {
                let begun = pending.extract_if(.., |aborted| aborted.first_offset <= record.offset);
                aborting.extend(begun.map(|aborted| aborted.producer_id.0));
                if record.control {
                    aborting.remove(&record.producer_id);
                } else if !aborting.contains(&record.producer_id) {
                    self.values
                        .insert(record.offset, record.value.as_ref().and_then(value_of));
                }
            }
            self.hasher.write(&batch);
            let end = (&batch[..]).get_i64() + i64::from((&batch[23..]).get_i32()) + 1;
            self.offsets.start = self.offsets.start.max(end);
        }
        ensure!(self.offsets.start > from, "no records");
        Ok(())
    }
}

fn value_of(bytes: &Bytes) -> Option<Value> {
    let value = str::from_utf8(bytes)
        .ok()?
        .split_once(' ')?
        .0
        .parse()
        .ok()?;
    (payload(value, bytes.len()).as_bytes() == bytes).then_some(value)
}

pub async fn fetch(
    admin: &Admin,
    broker: i32,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<PartitionData> {
    let request = fetch_request(topic, partition, offset).with_isolation_level(1);
    partition_data(
        admin
            .send_raw(Destination::Broker(broker), FETCH_VERSION, &request)
            .await?,
    )
}

impl<S: Site> Trial<'_, S> {
    /// The offset after the last acknowledged record.
    pub(super) fn end_of(&self, topic: &str, partition: i32) -> i64 {
        let seen = self.seen.borrow();
        let last = seen
            .written
            .get(&key_of(topic, partition))
            .and_then(BTreeMap::last_key_value);
        last.map_or(0, |(offset, _)| offset + 1)
    }

    /// Reads from `broker`, or else from the current leader. A final read must equal the other replicas'.
    pub(super) async fn read(
        &self,
        broker: Option<i32>,
        (topic, partition): (&str, i32),
        start: i64,
        is_final: bool,
    ) -> Result<()> {
        let (key, offsets) = (
            key_of(topic, partition),
            start..self.end_of(topic, partition).max(start),
        );
        let mut reader = Reader {
            offsets: offsets.clone(),
            values: BTreeMap::new(),
            hasher: DefaultHasher::new(),
        };
        let source = broker.map_or("its leader".to_owned(), |id| format!("broker {id}"));
        let what = format!("a consumer reads {key} from offset {start} on {source}");
        let broker = self
            .achieve(Goal::Client, &what, async || {
                let admin = self.admin().await?;
                let leader = admin
                    .describe_topic(topic)
                    .await?
                    .partition(partition)
                    .and_then(|it| it.leader);
                let broker = broker.or(leader).context("no leader")?;
                while !reader.offsets.is_empty() {
                    let next = reader.offsets.start;
                    let taken = fetch(&admin, broker, topic, partition, next)
                        .await
                        .and_then(|data| reader.take(data));
                    taken.with_context(|| format!("at offset {next}"))?;
                }
                Ok(broker)
            })
            .await?;
        let digest = (is_final && topic != COMPACTED).then(|| reader.hasher.finish());
        self.seen.borrow_mut().reads.push(Read {
            broker,
            partition: key,
            offsets,
            values: reader.values,
            digest,
        });
        Ok(())
    }

    /// Starts a consumer in the middle of the damage, so that the broker must search for its batch.
    pub(super) async fn read_at(&self, damage: &Damage) -> Result<()> {
        match damage.partition().and_then(|name| name.rsplit_once('-')) {
            Some((topic, index)) if TOPICS.contains(&topic) => {
                self.read(
                    Some(damage.broker),
                    (topic, index.parse()?),
                    damage.offsets.end - 1,
                    false,
                )
                .await
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn read_replicas(&self, is_final: bool) -> Result<()> {
        for broker in BROKERS {
            for partition in TOPICS
                .into_iter()
                .flat_map(|topic| (0..3).map(move |index| (topic, index)))
            {
                self.read(Some(broker), partition, 0, is_final).await?;
            }
        }
        for partition in 0..3 {
            self.look_up_times(partition).await?;
        }
        let start = self.offset_at(BULK, 0, StartPosition::Earliest).await?;
        for broker in BROKERS {
            self.read(Some(broker), (BULK, 0), start, is_final).await?;
        }
        Ok(())
    }

    async fn offset_at(&self, topic: &str, partition: i32, position: StartPosition) -> Result<i64> {
        self.achieve(
            Goal::Client,
            &format!("{topic}-{partition} is searched for {position:?}"),
            async || {
                let found = self
                    .admin()
                    .await?
                    .offsets([(topic.to_owned(), partition, position)])
                    .await?;
                Ok(found.first().context("an offset")?.2)
            },
        )
        .await
    }

    async fn look_up_times(&self, partition: i32) -> Result<()> {
        let key = key_of(APPENDED, partition);
        let records = Vec::from_iter(self.seen.borrow().written[&key].clone());
        for pair in records.windows(2).step_by(records.len() / LOOKUPS) {
            let [(before, earlier), (offset, later)] = [pair[0], pair[1]];
            let found = self
                .offset_at(
                    APPENDED,
                    partition,
                    StartPosition::Timestamp(later.timestamp_ms),
                )
                .await?;
            // Records that were not acknowledged may lie between the two.
            if earlier.timestamp_ms < later.timestamp_ms && !(before + 1..=offset).contains(&found)
            {
                let text = format!("the time of offset {offset} of {key} leads to offset {found}");
                self.seen.borrow_mut().mistakes.push(("lookup", text));
            }
        }
        Ok(())
    }
}
