//! Maintains the retained messages of each Kafka topic as a view in the keyed store, which has one
//! field for each MQTT topic name.
//!
//! A publisher's broker advances the view beyond the record before it acknowledges the publish. A
//! subscriber's broker advances it up to the start of the subscription. The view therefore agrees
//! with the order of the log, whichever broker fails.
//!
//! A name that has moved has values in several partitions or topics. The cuts of the layout decide
//! which of those values is the newest. The older values are removed from the views of their topics,
//! because the deletion of the newest one's topic would otherwise uncover them.

use crate::codec::Reason;
use crate::envelope::{Envelope, RETAIN};
use crate::failure::{Failure, Result};
use crate::layout::history::offset_of;
use crate::layout::{Layout, Layouts};
use crate::server::Core;
use crate::topic::{is_name, literal_path};
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use tidelog_messaging::budget::Charge;
use tidelog_messaging::{
    EntryKey, FieldChange, LogRecord, MQTT_RETAINED, Message, MqttDiscard, MqttSkip, Precedence,
    Selection, Topic, ViewPage, ViewRecord, ViewUpdate, record,
};
use tidelog_values::clock::now_ms;

/// The maximum size of the retained messages of one Kafka topic.
const BYTES_MAX: u64 = 256 << 20;
/// The maximum size of a retained record, which the keyed store must accept in one update. Only
/// other protocols can write a larger record, and such a record is not retained.
const RECORD_BYTES_MAX: usize = 6 << 20;
/// The allowance for the headers that are added to a record after its size was checked.
const ADDED_HEADER_BYTES: usize = 256;
/// The time for which the view remembers a deletion, in case another partition has an older value.
const TOMBSTONE_MS: i64 = 3_600_000;

fn envelope_of(stored: ViewRecord) -> Envelope {
    let record = LogRecord {
        offset: stored.offset,
        timestamp_ms: stored.timestamp_ms,
        fields: stored.fields,
    };
    Envelope::read(stored.partition as usize, record)
}

/// Returns the fields of a tombstone.
fn key_only(name: &str) -> Bytes {
    record::encode(&Message {
        key: Some(Bytes::copy_from_slice(name.as_bytes())),
        ..Message::default()
    })
}

/// The last record of a name in one scan.
struct Latest {
    stored: ViewRecord,
    /// Whether the record sets a value, which means that it neither deletes the value nor is
    /// dropped.
    has_value: bool,
    expires_ms: Option<i64>,
    dropped: Option<MqttDiscard>,
}

/// The values that other topics have for some names.
#[derive(Default)]
struct Elsewhere {
    newest: HashMap<String, Precedence>,
    names_by_topic: Vec<(Topic, Vec<String>)>,
}

/// The state of a view that this broker has last seen.
#[derive(Default)]
struct Known {
    bytes: u64,
    /// Whether this broker has advanced the view for a subscriber of another topic.
    is_built: bool,
    /// The offsets that the view has reached, by partition and [`Topic::recovery`]. The lock lets
    /// one update serve all connections that wait for it.
    ends: HashMap<(usize, u64), Arc<tokio::sync::Mutex<i64>>>,
}

pub struct Retained {
    core: Arc<dyn Core>,
    layouts: Arc<Layouts>,
    known: Mutex<HashMap<[u8; 16], Known>>,
}

fn key(topic: &Topic) -> EntryKey<'_> {
    EntryKey {
        table: MQTT_RETAINED,
        name: &topic.name,
    }
}

/// Rejects a message that is too large to be retained.
pub fn check_size(message: &Message) -> Result<()> {
    let without_body = Message {
        body: Bytes::new(),
        ..message.clone()
    };
    let bytes = record::encode(&without_body).len() + message.body.len();
    match bytes + ADDED_HEADER_BYTES <= RECORD_BYTES_MAX {
        true => Ok(()),
        false => Err(Failure::new(
            Reason::QUOTA_EXCEEDED,
            format!(
                "a retained message may have at most {RECORD_BYTES_MAX} bytes, with its name and properties"
            ),
        )),
    }
}

impl Retained {
    pub fn new(core: Arc<dyn Core>, layouts: Arc<Layouts>) -> Arc<Retained> {
        Arc::new(Retained {
            core,
            layouts,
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

    /// Advances the view until it includes the partition's records before `until`.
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
        // The update runs as a task, so that the holder of the lock makes progress even while its
        // connection waits for something else.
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
                .core
                .scan(
                    (topic, partition),
                    end..i64::MAX,
                    Selection::Containing(RETAIN.into()),
                )
                .await?;
            let (layout, is_full) = (self.layouts.current(), view.bytes >= 2 * BYTES_MAX);
            let latest = latest(&layout, (topic, partition), scanned.records, is_full);
            let dropped: Vec<MqttDiscard> = latest.values().filter_map(|it| it.dropped).collect();
            let update = ViewUpdate {
                partition: partition as u32,
                offsets: end..scanned.offsets.end,
                changes: self.changes(&layout, topic, latest).await?,
            };
            view = self.noted(
                topic,
                self.core.update_view(key(topic), topic.id, update).await?,
            );
            for reason in dropped {
                self.core.record_mqtt_discards(reason, 1);
            }
            if end > 0 && scanned.offsets.start > end {
                let deleted = (scanned.offsets.start - end) as u64;
                self.core.record_mqtt_skips(MqttSkip::Retained, deleted);
            }
        }
    }

    async fn changes(
        &self,
        layout: &Layout,
        topic: &Topic,
        latest: BTreeMap<String, Latest>,
    ) -> Result<Vec<FieldChange>> {
        let names = Vec::from_iter(latest.keys().map(String::as_str));
        let has_ending = latest
            .values()
            .any(|it| !it.has_value || it.expires_ms.is_some());
        let may_uncover = has_ending && self.is_another_behind(layout, topic).await?;
        let elsewhere = self.elsewhere(layout, topic, &names).await?;
        self.remove_replaced(elsewhere.names_by_topic, &latest)
            .await?;
        let (mut changes, now_ms) = (Vec::new(), now_ms());
        for (name, latest) in latest {
            let Latest {
                stored,
                has_value,
                expires_ms,
                ..
            } = latest;
            let ttl_ms = expires_ms
                .filter(|_| has_value)
                .map(|at_ms| at_ms.saturating_sub(stored.timestamp_ms));
            let newest = elsewhere.newest.get(&name);
            let (is_stored, expires_ms) = match has_value {
                _ if newest.is_some_and(|newest| *newest > stored.precedence()) => (false, None),
                // This field is kept without an expiry, because its removal would uncover the value
                // in the other topic. It becomes a tombstone instead.
                _ if newest.is_some() || may_uncover => (true, None),
                true => (true, expires_ms),
                false => (
                    layout.is_recorded() && topic.partitions > 1,
                    Some(now_ms + TOMBSTONE_MS),
                ),
            };
            // The time is capped, so that a producer's timestamp in the future does not keep later
            // values out.
            let precedence = Precedence {
                rank: stored.rank,
                time_ms: stored.timestamp_ms.min(now_ms),
            };
            let tombstone = (ttl_ms.is_some() && expires_ms.is_none()).then(|| {
                let fields = key_only(&name);
                ViewRecord { fields, ..stored }.encode_to_vec()
            });
            changes.push(FieldChange {
                name,
                value: is_stored.then(|| stored.encode_to_vec().into()),
                expires_ms: expires_ms.filter(|_| is_stored),
                ttl_ms,
                tombstone,
                precedence: layout.is_recorded().then_some(precedence),
            });
        }
        Ok(changes)
    }

    /// Returns whether the view of another topic lacks records from before a cut. After a restore, the
    /// views are built in any order.
    async fn is_another_behind(&self, layout: &Layout, topic: &Topic) -> Result<bool> {
        if !layout.has_former() {
            return Ok(false);
        }
        for other in layout.topics() {
            let Some(other) = self.core.find_topic(other).filter(|it| it.id != topic.id) else {
                continue;
            };
            let view = self.summary(&other).await?;
            for partition in 0..other.partitions {
                let end = view.ends.get(&(partition as u32)).copied().unwrap_or(0);
                let mut cuts = layout.cuts().iter();
                if cuts.any(|cut| end < offset_of(&cut.ends, &other.id, partition)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Advances the views of the other topics that the filter reaches, once, because after a restore
    /// they do not have the newer values yet.
    pub async fn build_others(self: &Arc<Self>, topic: &Topic, filter: &str) -> Result<()> {
        let layout = self.layouts.current();
        if !layout.has_former() {
            return Ok(());
        }
        for other in layout.topics_reached_by(filter) {
            let Some(other) = self.core.find_topic(other).filter(|it| it.id != topic.id) else {
                continue;
            };
            let is_built = self.known.lock().entry(other.id).or_default().is_built;
            if !is_built {
                self.refresh(&other).await?;
                self.known.lock().entry(other.id).or_default().is_built = true;
            }
        }
        Ok(())
    }

    /// Removes the values of other topics that `latest` replaces. The store keeps those that are newer.
    async fn remove_replaced(
        &self,
        names_by_topic: Vec<(Topic, Vec<String>)>,
        latest: &BTreeMap<String, Latest>,
    ) -> Result<()> {
        for (topic, names) in names_by_topic {
            let removal = |name: String| FieldChange {
                precedence: Some(latest[&name].stored.precedence()),
                name,
                value: None,
                expires_ms: None,
                ttl_ms: None,
                tombstone: None,
            };
            let update = ViewUpdate {
                partition: ViewUpdate::OTHER_TOPIC,
                offsets: 0..0,
                changes: names.into_iter().map(removal).collect(),
            };
            self.core.update_view(key(&topic), topic.id, update).await?;
        }
        Ok(())
    }

    /// Finds the values of the names in the other topics that any routes have stored them in.
    async fn elsewhere(&self, layout: &Layout, topic: &Topic, names: &[&str]) -> Result<Elsewhere> {
        let mut found = Elsewhere::default();
        if !layout.has_former() {
            return Ok(found);
        }
        for other in layout.topics() {
            let Some(other) = self.core.find_topic(other).filter(|it| it.id != topic.id) else {
                continue;
            };
            let mut wanted: BTreeSet<&str> = names.iter().copied().collect();
            wanted.retain(|name| layout.has_routed(name, &other.name));
            let mut present = Vec::new();
            while let (Some(first), Some(last)) = (wanted.first(), wanted.last()) {
                let names = ((*first).to_owned(), Some(format!("{last}\0")));
                let (page, _) = self
                    .core
                    .read_view(key(&other), other.id, names, None, Charge::default())
                    .await?;
                for (name, value) in &page.fields {
                    if wanted.contains(name.as_str())
                        && let Ok(stored) = ViewRecord::decode(value.clone())
                        && layout
                            .route_of(name, (&other, stored.partition as usize), stored.offset)
                            .is_some()
                    {
                        present.push(name.clone());
                        let newest = found
                            .newest
                            .entry(name.clone())
                            .or_insert(stored.precedence());
                        *newest = stored.precedence().max(*newest);
                    }
                }
                match page.fields.last().filter(|_| page.has_more) {
                    Some((reached, _)) => wanted.retain(|name| *name > reached.as_str()),
                    None => break,
                }
            }
            if !present.is_empty() {
                found.names_by_topic.push((other, present));
            }
        }
        Ok(found)
    }

    async fn summary(&self, topic: &Topic) -> Result<ViewPage> {
        let no_fields = self.core.read_view(
            key(topic),
            topic.id,
            (String::new(), Some(String::new())),
            None,
            Charge::default(),
        );
        Ok(self.noted(topic, no_fields.await?.0))
    }

    fn noted(&self, topic: &Topic, view: ViewPage) -> ViewPage {
        self.known.lock().entry(topic.id).or_default().bytes = view.bytes;
        view
    }

    /// Advances the view to the end of the log. If the view appears to be full, this also reads its
    /// size again, because expiry may have freed space.
    pub async fn refresh(self: &Arc<Self>, topic: &Topic) -> Result<()> {
        for partition in 0..topic.partitions {
            let end = self.core.offsets((topic, partition)).await?.end;
            self.advance(topic, partition, end).await?;
        }
        if self.check_capacity(topic).is_err() {
            self.summary(topic).await?;
        }
        Ok(())
    }

    /// Returns a page of candidates for the filter whose names follow `after`, and whether more
    /// pages follow, once the empty `charge` covers it. For a name whose value was deleted, or was replaced in another topic, the page
    /// may contain an envelope that is not marked as retained.
    pub async fn page(
        &self,
        topic: &Topic,
        filter: &str,
        after: &str,
        charge: Charge,
    ) -> Result<(Vec<Envelope>, bool, Charge)> {
        let path = literal_path(filter);
        let from = format!("{after}\0").max(path.unwrap_or_default().to_owned());
        // The digit `0` is the character after `/`, so it ends the range of the names below the
        // path.
        let until = path.map(|path| format!("{path}{}", if is_name(filter) { '\0' } else { '0' }));
        let (names, filter) = ((from, until), Some(filter.to_owned()));
        let (page, mut charge) = self
            .core
            .read_view(key(topic), topic.id, names, filter, charge)
            .await?;
        let names: Vec<&str> = page.fields.iter().map(|(name, _)| name.as_str()).collect();
        let layout = self.layouts.current();
        let elsewhere = self.elsewhere(&layout, topic, &names).await?;
        let mut envelopes = Vec::new();
        for (name, value) in page.fields {
            if let Ok(stored) = ViewRecord::decode(value) {
                let newest = elsewhere.newest.get(&name);
                let is_replaced = newest.is_some_and(|newest| *newest > stored.precedence());
                let mut envelope = envelope_of(stored);
                envelope.is_retained &= !is_replaced;
                envelopes.push(envelope);
            }
        }
        charge.set(envelopes.iter().map(Envelope::memory_bytes).sum());
        Ok((envelopes, page.has_more, charge))
    }
}

/// Returns the last retained record of each name in `records`. `is_full` says that the view has
/// reached its capacity. It protects the store from Kafka producers, whose writes pass no check of
/// the capacity.
fn latest(
    layout: &Layout,
    (topic, partition): (&Topic, usize),
    records: Vec<LogRecord>,
    is_full: bool,
) -> BTreeMap<String, Latest> {
    let (mut all, now_ms) = (BTreeMap::new(), now_ms());
    for log_record in records {
        let (envelope, offset) = (
            Envelope::read(partition, log_record.clone()),
            log_record.offset,
        );
        let name = envelope.key.as_str();
        let is_after_its_route = || {
            layout.has_routed(name, &topic.name)
                && layout.route_of(name, (topic, partition), offset).is_none()
        };
        if !envelope.is_retained || name.is_empty() || is_after_its_route() {
            continue;
        }
        let expires_ms = envelope.expires_ms();
        let is_live = !envelope.delivery.message.body.is_empty()
            && expires_ms.is_none_or(|at_ms| now_ms < at_ms);
        let dropped = match is_live {
            true if log_record.fields.len() > RECORD_BYTES_MAX => {
                Some(MqttDiscard::RetainedTooLarge)
            }
            true if is_full => Some(MqttDiscard::RetainedFull),
            _ => None,
        };
        let has_value = is_live && dropped.is_none();
        let stored = ViewRecord {
            partition: partition as u32,
            offset,
            timestamp_ms: log_record.timestamp_ms,
            fields: match has_value {
                true => log_record.fields,
                false => key_only(name),
            },
            rank: match layout.is_recorded() {
                true => layout.rank((topic, partition), offset),
                false => 0,
            },
        };
        all.insert(
            name.to_owned(),
            Latest {
                stored,
                has_value,
                expires_ms,
                dropped,
            },
        );
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::Publish;
    use crate::envelope::message_of;
    use crate::routes::Routes;

    fn retained(name: &'static str, bytes: usize) -> LogRecord {
        let publish = Publish {
            is_retained: true,
            payload: vec![0; bytes].into(),
            ..Publish::default()
        };
        LogRecord {
            offset: 0,
            timestamp_ms: 0,
            fields: record::encode(&message_of(publish, Some(name.into()), "")),
        }
    }

    #[test]
    fn a_value_that_is_not_kept_has_a_reason_and_leaves_a_tombstone() {
        let layout = Layout::new(None, &Routes::default());
        let topic = Topic {
            name: "mqtt".to_owned(),
            id: [1; 16],
            partitions: 1,
            recovery: 0,
        };
        let outcome = |bytes: usize, is_full: bool| {
            let mut all = latest(&layout, (&topic, 0), vec![retained("a", bytes)], is_full);
            let last = all.remove("a").unwrap();
            let envelope = envelope_of(last.stored);
            assert_eq!(
                (envelope.key.as_str(), envelope.is_retained),
                ("a", last.has_value)
            );
            (last.has_value, last.dropped)
        };
        assert_eq!(outcome(1, false), (true, None));
        assert_eq!(outcome(0, true), (false, None));
        assert_eq!(outcome(1, true), (false, Some(MqttDiscard::RetainedFull)));
        let too_large = Some(MqttDiscard::RetainedTooLarge);
        assert_eq!(outcome(RECORD_BYTES_MAX, false), (false, too_large));
    }
}
