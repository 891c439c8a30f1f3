//! Retained messages are a view of a Kafka topic in the keyed store, with a field for each name.
//!
//! A publisher advances the view beyond its record before it acknowledges, and a subscriber up to the
//! start of its subscription. The view therefore agrees with the log's order, whichever broker fails.

use crate::codec::Reason;
use crate::envelope::{Envelope, RETAIN};
use crate::failure::{Failure, Result};
use crate::topic::{is_name, literal_path};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use tidelog_messaging::{
    EntryKey, FieldChange, KeyedStore, LogRecord, Selection, Topic, Topics, ViewPage, ViewUpdate,
};

/// For each Kafka topic.
const BYTES_MAX: u64 = 256 << 20;
/// Only other protocols can write a larger record, which is not retained.
const RECORD_BYTES_MAX: usize = 2 << 20;

#[derive(prost::Message)]
struct Stored {
    #[prost(uint32, tag = "1")]
    partition: u32,
    #[prost(int64, tag = "2")]
    offset: i64,
    #[prost(int64, tag = "3")]
    timestamp_ms: i64,
    #[prost(bytes = "bytes", tag = "4")]
    fields: Bytes,
}

/// What this broker has last seen of a view.
#[derive(Default)]
struct Known {
    bytes: u64,
    /// By partition and [`Topic::recovery`]. The lock lets one update serve all connections that wait.
    ends: HashMap<(usize, u64), Arc<tokio::sync::Mutex<i64>>>,
}

pub struct Retained {
    topics: Arc<dyn Topics>,
    store: Arc<dyn KeyedStore>,
    known: Mutex<HashMap<[u8; 16], Known>>,
}

fn key(topic: &Topic) -> EntryKey<'_> {
    EntryKey {
        table: "mqtt-retained",
        name: &topic.name,
    }
}

impl Retained {
    pub fn new(topics: Arc<dyn Topics>, store: Arc<dyn KeyedStore>) -> Arc<Retained> {
        Arc::new(Retained {
            topics,
            store,
            known: Mutex::default(),
        })
    }

    pub fn check_capacity(&self, topic: &Topic) -> Result<()> {
        if self
            .known
            .lock()
            .get(&topic.id)
            .is_some_and(|known| known.bytes >= BYTES_MAX)
        {
            let text = format!(
                "the retained messages of topic {} exceed {BYTES_MAX} bytes",
                topic.name
            );
            return Err(Failure::new(Reason::QUOTA_EXCEEDED, text));
        }
        Ok(())
    }

    /// Resolves when the view includes the records before `until`.
    pub async fn advance(
        self: &Arc<Self>,
        topic: &Topic,
        partition: usize,
        until: i64,
    ) -> Result<()> {
        let lock = self
            .known
            .lock()
            .entry(topic.id)
            .or_default()
            .ends
            .entry((partition, topic.recovery))
            .or_default()
            .clone();
        if lock.try_lock().is_ok_and(|end| *end >= until) {
            return Ok(());
        }
        let (this, topic) = (self.clone(), topic.clone());
        // As a task, the holder of the lock makes progress while its connection waits for something else.
        let task = tokio::spawn(async move {
            let mut end = lock.lock().await;
            if *end < until {
                *end = this.update(&topic, partition, until).await?;
            }
            Ok(())
        });
        task.await?
    }

    async fn update(&self, topic: &Topic, partition: usize, until: i64) -> Result<i64> {
        let mut view = self.summary(topic).await?;
        loop {
            let end = view.ends.get(&(partition as u32)).copied().unwrap_or(0);
            if end >= until {
                return Ok(end);
            }
            let scanned = self
                .topics
                .scan(
                    (topic, partition),
                    end..i64::MAX,
                    Selection::Containing(RETAIN.into()),
                )
                .await?;
            let is_full = view.bytes >= 2 * BYTES_MAX;
            let changes = scanned
                .records
                .into_iter()
                .filter_map(|record| change(partition, record, is_full));
            let latest: BTreeMap<_, _> = changes
                .map(|change| (change.name.clone(), change))
                .collect();
            let update = ViewUpdate {
                partition: partition as u32,
                offsets: end..scanned.offsets.end,
                changes: latest.into_values().collect(),
            };
            view = self.noted(
                topic,
                self.store.update_view(key(topic), topic.id, update).await?,
            );
        }
    }

    async fn summary(&self, topic: &Topic) -> Result<ViewPage> {
        let no_fields =
            self.store
                .read_view(key(topic), topic.id, String::new(), Some(String::new()));
        Ok(self.noted(topic, no_fields.await?))
    }

    fn noted(&self, topic: &Topic, view: ViewPage) -> ViewPage {
        self.known.lock().entry(topic.id).or_default().bytes = view.bytes;
        view
    }

    /// Advances the view to the end of the log, and notices the space that expiry has freed.
    pub async fn refresh(self: &Arc<Self>, topic: &Topic) -> Result<()> {
        for partition in 0..topic.partitions {
            let end = self.topics.offsets((topic, partition)).await?.end;
            self.advance(topic, partition, end).await?;
        }
        if self.check_capacity(topic).is_err() {
            self.summary(topic).await?;
        }
        Ok(())
    }

    /// Some candidates for the filter whose names follow `after`, and whether there are more.
    pub async fn page(
        &self,
        topic: &Topic,
        filter: &str,
        after: &str,
    ) -> Result<(Vec<Envelope>, bool)> {
        let path = literal_path(filter);
        let from = format!("{after}\0").max(path.unwrap_or_default().to_owned());
        // The digit is the character after the slash.
        let until = path.map(|path| format!("{path}{}", if is_name(filter) { '\0' } else { '0' }));
        let page = self
            .store
            .read_view(key(topic), topic.id, from, until)
            .await?;
        let stored = page
            .fields
            .into_iter()
            .filter_map(|(_, value)| Stored::decode(value).ok());
        let envelopes = stored.map(
            |Stored {
                 partition,
                 offset,
                 timestamp_ms,
                 fields,
             }| {
                Envelope::read(
                    partition as usize,
                    LogRecord {
                        offset,
                        timestamp_ms,
                        fields,
                    },
                )
            },
        );
        Ok((envelopes.collect(), page.has_more))
    }
}

/// `is_full` protects the store from Kafka producers, which no check of the capacity refuses.
fn change(partition: usize, record: LogRecord, is_full: bool) -> Option<FieldChange> {
    let envelope = Envelope::read(partition, record.clone());
    let LogRecord {
        offset,
        timestamp_ms,
        fields,
    } = record;
    let is_kept =
        !envelope.delivery.message.body.is_empty() && fields.len() <= RECORD_BYTES_MAX && !is_full;
    let stored = Stored {
        partition: partition as u32,
        offset,
        timestamp_ms,
        fields,
    };
    (envelope.is_retained && !envelope.key.is_empty()).then(|| FieldChange {
        value: is_kept.then(|| stored.encode_to_vec().into()),
        expires_ms: envelope.expires_ms(),
        name: envelope.key,
    })
}
