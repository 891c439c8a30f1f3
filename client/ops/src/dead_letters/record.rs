//! Parses a dead letter: which record it refers to, and any copy that it contains.
//!
//! Two formats are supported. Share groups (KIP-1191) write headers that start with `__dlq.errors.`
//! and may omit the record's contents. This project's client writes headers that start with `dlq.`
//! for consumer groups, and includes the whole record.
//! The history of a declared queue's dead letter is parsed by the broker that stores it.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use std::hash::{DefaultHasher, Hash, Hasher};
use tidelog_client::{ConsumerRecord, Header, Record, RecordHead, TopicPartition};
use tidelog_proto_kafka::dead_letters::DeadLetterHistory;

/// A parsed dead letter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeadLetter {
    /// The share group that dead-lettered the record. Consumer groups do not record their name.
    pub group: Option<String>,
    /// The original record's partition.
    pub topic_partition: TopicPartition,
    /// The original topic's ID. Absent in dead letters from Apache Kafka, consumer groups and older
    /// releases.
    pub topic_id: Option<[u8; 16]>,
    /// The original record's offset, or -1 if it is unknown.
    pub offset: i64,
    pub reason: String,
    /// The delivery count, which consumer groups do not record.
    pub delivery_count: Option<u32>,
    /// When the dead letter was written, in milliseconds since the Unix epoch.
    pub written_ms: i64,
    /// A copy of the record that can be produced again; `None` if the dead letter has only headers.
    pub copy: Option<Record>,
    /// Whether a client may have written the other fields, because no broker has signed them.
    pub is_unsigned: bool,
    /// `None` unless the dead letter is that of a declared queue.
    pub declared: Option<Declared>,
}

/// What the broker needs to redrive the dead letter of a declared queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Declared {
    /// The dead letter's own offset.
    pub stored_at: i64,
    /// Whether it is in a queue, from which the redrive removes it.
    pub is_queued: bool,
    /// Whether the original is redelivered if the topic still has it.
    pub prefers_original: bool,
}

/// The header names of one format.
struct HeaderNames {
    topic: &'static str,
    partition: &'static str,
    offset: &'static str,
    reason: &'static str,
    delivery_count: Option<&'static str>,
    group: Option<&'static str>,
}

const SHARE_GROUP_HEADERS: HeaderNames = HeaderNames {
    topic: "__dlq.errors.topic",
    partition: "__dlq.errors.partition",
    offset: "__dlq.errors.offset",
    reason: "__dlq.errors.message",
    delivery_count: Some("__dlq.errors.delivery.count"),
    group: Some("__dlq.errors.group"),
};
const CONSUMER_HEADERS: HeaderNames = HeaderNames {
    topic: "dlq.topic",
    partition: "dlq.partition",
    offset: "dlq.offset",
    reason: "dlq.reason",
    delivery_count: None,
    group: None,
};

const DEATHS: &str = "tl.deaths";
const TOPIC_ID: &str = "__dlq.errors.topic.id";
/// Marks a copy that was redriven for one queue.
const REDRIVE_GROUP: &str = "__dlq.redrive.group";
/// The client's headers about the last attempt. A copy keeps the other headers, which tell
/// consumers the record's original position.
const LAST_ATTEMPT_HEADERS: [&str; 3] = ["dlq.reason", "dlq.round", "dlq.due"];

impl DeadLetter {
    /// Returns `None` if the record is not a dead letter.
    pub fn read(record: &ConsumerRecord) -> Option<DeadLetter> {
        DeadLetter::from_share_group(record).or_else(|| DeadLetter::from_consumer(record))
    }

    /// The topic, partition and offset that a share group's dead letter refers to.
    pub(crate) fn reference<'a>(head: &RecordHead<'a>) -> Option<(&'a str, i32, i64)> {
        let text = |name: &str| {
            let named = head.headers().filter(|(key, _)| *key == name.as_bytes());
            std::str::from_utf8(named.last()?.1?).ok()
        };
        let names = &SHARE_GROUP_HEADERS;
        Some((
            text(names.topic)?,
            text(names.partition)?.parse().ok()?,
            text(names.offset)?.parse().ok()?,
        ))
    }

    /// Whether the record claims to be a dead letter that a broker has written.
    pub(crate) fn needs_inspection(record: &ConsumerRecord) -> bool {
        let mut names = record.headers.iter().map(|header| &*header.key);
        names.any(|name| name == DEATHS || name == SHARE_GROUP_HEADERS.topic)
    }

    pub(crate) fn from_history(record: &ConsumerRecord, history: &DeadLetterHistory) -> DeadLetter {
        let topic_partition =
            TopicPartition::new(history.topic.as_str(), history.original_partition);
        DeadLetter {
            group: Some(history.queue.to_string()),
            topic_id: Some(history.original_topic_id.into_bytes()),
            offset: history.original_offset,
            reason: history.reason.to_string(),
            delivery_count: None,
            written_ms: record.timestamp_ms,
            copy: Some(duplicate(record, &topic_partition)),
            topic_partition,
            is_unsigned: false,
            declared: Some(Declared {
                stored_at: record.offset,
                is_queued: history.is_queued,
                prefers_original: history.prefers_original,
            }),
        }
    }

    /// Whether the dead letter is in a queue, so that its redrive needs no checkpoint.
    pub(super) fn is_queued(&self) -> bool {
        self.declared.is_some_and(|declared| declared.is_queued)
    }

    fn from_share_group(record: &ConsumerRecord) -> Option<DeadLetter> {
        let mut dead_letter = DeadLetter::from_headers(record, &SHARE_GROUP_HEADERS)?;
        let topic_id = text(record, TOPIC_ID).and_then(|id| URL_SAFE_NO_PAD.decode(id).ok());
        dead_letter.topic_id = topic_id.and_then(|id| id.try_into().ok());
        // The job's own headers, whatever their names, come before the broker's.
        let is_first = |header: &Header| header.key == SHARE_GROUP_HEADERS.topic;
        let own_count = record.headers.iter().rposition(is_first)?;
        let (own, added) = record.headers.split_at(own_count);
        if record.key.is_some() || record.value.is_some() || !own.is_empty() {
            let added = added.iter().filter(|h| !h.key.starts_with("__dlq."));
            dead_letter.copy = Some(copy(
                record,
                &dead_letter.topic_partition,
                own.iter().chain(added),
            ));
        }
        Some(dead_letter)
    }

    fn from_consumer(record: &ConsumerRecord) -> Option<DeadLetter> {
        let mut dead_letter = DeadLetter::from_headers(record, &CONSUMER_HEADERS)?;
        if record.key.is_some() || record.value.is_some() {
            let headers = record.headers.iter().filter(|header| {
                !header.key.starts_with("__dlq.") && !LAST_ATTEMPT_HEADERS.contains(&&*header.key)
            });
            dead_letter.copy = Some(copy(record, &dead_letter.topic_partition, headers));
        }
        Some(dead_letter)
    }

    /// Reads the headers that both formats have.
    fn from_headers(record: &ConsumerRecord, names: &HeaderNames) -> Option<DeadLetter> {
        let group = match names.group {
            Some(name) => Some(text(record, name)?),
            None => None,
        };
        Some(DeadLetter {
            topic_partition: TopicPartition::new(
                text(record, names.topic)?,
                number(record, names.partition)?,
            ),
            topic_id: None,
            offset: number(record, names.offset)?,
            reason: text(record, names.reason).unwrap_or_default(),
            delivery_count: names.delivery_count.and_then(|name| number(record, name)),
            written_ms: record.timestamp_ms,
            copy: None,
            is_unsigned: false,
            declared: None,
            group,
        })
    }

    /// The [`fingerprint`] of the copy.
    pub(super) fn fingerprint(&self) -> Option<u64> {
        let copy = self.copy.as_ref()?;
        Some(fingerprint(copy.key.as_ref(), copy.value.as_ref()))
    }

    /// Distinguishes records that had the same offset in successive topics of the same name.
    pub(super) fn origin(&self) -> Option<u64> {
        self.topic_id.map(hash).or_else(|| self.fingerprint())
    }
}

/// Identifies a record by its key and value, within this process.
pub fn fingerprint(key: Option<&Bytes>, value: Option<&Bytes>) -> u64 {
    hash((key, value))
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Builds a record that duplicates `record` in the given partition.
pub fn duplicate(record: &ConsumerRecord, topic_partition: &TopicPartition) -> Record {
    let headers = record.headers.iter();
    copy(
        record,
        topic_partition,
        headers.filter(|h| h.key != REDRIVE_GROUP),
    )
}

fn copy<'a>(
    record: &ConsumerRecord,
    topic_partition: &TopicPartition,
    headers: impl Iterator<Item = &'a Header>,
) -> Record {
    Record {
        topic: topic_partition.topic.clone(),
        partition: Some(topic_partition.partition),
        key: record.key.clone(),
        value: record.value.clone(),
        headers: headers.cloned().collect(),
        timestamp_ms: None,
    }
}

/// Returns the last header with this name, which is the most recently written.
fn text(record: &ConsumerRecord, name: &str) -> Option<String> {
    let mut headers = record.headers.iter().rev();
    let value: &Bytes = headers.find(|header| header.key == name)?.value.as_ref()?;
    String::from_utf8(value.to_vec()).ok()
}

fn number<T: std::str::FromStr + Default + PartialOrd>(
    record: &ConsumerRecord,
    name: &str,
) -> Option<T> {
    let number: T = text(record, name)?.parse().ok()?;
    (number >= T::default()).then_some(number)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub fn record(headers: &[(&str, &str)], value: Option<&'static str>) -> ConsumerRecord {
        let headers = headers.iter().map(|(key, value)| Header {
            key: (*key).to_owned(),
            value: Some(Bytes::copy_from_slice(value.as_bytes())),
        });
        ConsumerRecord {
            topic: "dlq.jobs".into(),
            partition: 0,
            offset: 3,
            timestamp_ms: 5,
            key: None,
            value: value.map(Bytes::from),
            headers: headers.collect(),
        }
    }

    const KAFKA: [(&str, &str); 6] = [
        ("__dlq.errors.topic", "orders"),
        ("__dlq.errors.partition", "2"),
        ("__dlq.errors.offset", "17"),
        ("__dlq.errors.group", "jobs"),
        ("__dlq.errors.delivery.count", "5"),
        ("__dlq.errors.message", "too often"),
    ];

    #[test]
    fn share_group_dead_letters_have_a_copy_or_only_headers() {
        let bare = DeadLetter::read(&record(&KAFKA, None)).unwrap();
        assert_eq!(bare.topic_partition, TopicPartition::new("orders", 2));
        assert_eq!((bare.offset, &*bare.reason), (17, "too often"));
        assert_eq!((bare.delivery_count, bare.written_ms), (Some(5), 5));
        assert_eq!((bare.group.as_deref(), bare.copy), (Some("jobs"), None));
        let headers = [&KAFKA[..], &[("lang", "en")]].concat();
        let full = DeadLetter::read(&record(&headers, Some("v"))).unwrap();
        let expected = Record::new("orders", "v").with_partition(2);
        assert_eq!(full.copy, Some(expected.with_header("lang", "en")));
    }

    #[test]
    fn a_copy_has_exactly_the_headers_of_the_job() {
        let own = [("dlq.reason", "own"), ("__dlq.errors.topic", "earlier")];
        let id = [(TOPIC_ID, "AQEBAQEBAQEBAQEBAQEBAQ")];
        let headers = [&own[..], &KAFKA, &id].concat();
        let dead_letter = DeadLetter::read(&record(&headers, None)).unwrap();
        assert_eq!(dead_letter.topic_id, Some([1; 16]));
        assert_eq!(&*dead_letter.topic_partition.topic, "orders");
        assert_eq!(
            dead_letter.copy.unwrap().headers,
            record(&own, None).headers
        );
    }

    #[test]
    fn consumer_dead_letters_keep_the_original_position() {
        let topic_partition = [
            ("dlq.topic", "orders"),
            ("dlq.partition", "1"),
            ("dlq.offset", "9"),
        ];
        let headers = [
            &topic_partition[..],
            &[("dlq.reason", "no"), ("dlq.round", "2")],
        ]
        .concat();
        let dead_letter = DeadLetter::read(&record(&headers, Some("v"))).unwrap();
        assert_eq!((dead_letter.group, &*dead_letter.reason), (None, "no"));
        let kept = dead_letter.copy.unwrap().headers;
        let kept: Vec<&str> = kept.iter().map(|header| &*header.key).collect();
        assert_eq!(kept, ["dlq.topic", "dlq.partition", "dlq.offset"]);
    }

    #[test]
    fn a_record_without_an_original_position_is_not_a_dead_letter() {
        assert_eq!(DeadLetter::read(&record(&[], Some("v"))), None);
        assert_eq!(DeadLetter::read(&record(&KAFKA[1..], Some("v"))), None);
        let mut wrong = KAFKA;
        wrong[2].1 = "-1";
        assert_eq!(DeadLetter::read(&record(&wrong, Some("v"))), None);
    }
}
