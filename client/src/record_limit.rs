//! Formats and parses the errors for records that a topic rejects.

use crate::error::Error;
use crate::error_code::ErrorCode;

/// The topic config that a record exceeded.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordLimit {
    /// The topic's name.
    pub topic: String,
    /// `max.message.bytes` or `segment.bytes`.
    pub setting: &'static str,
    /// The minimum value of the config that would admit the record.
    pub bytes: usize,
}

const PRODUCE: &str = "produce to ";
const RECORD: &str = " a record that takes ";
const SAME_BATCH: &str = " in one batch with rejected records";

/// The operation text for a record of `bytes` that was rejected because of `setting`.
pub(crate) fn describe(topic: &str, partition: i32, bytes: usize, setting: &str) -> String {
    format!("{PRODUCE}{topic}-{partition}{RECORD}{bytes} bytes, more than {setting}")
}

/// The operation text for a record that was rejected because of other records in its batch.
pub(crate) fn describe_same_batch(topic: &str, partition: i32) -> String {
    format!("{PRODUCE}{topic}-{partition}{SAME_BATCH}")
}

impl Error {
    /// Whether the record itself caused the error, so that resending it always fails. Returns
    /// `false` for a record that was only rejected along with its batch.
    pub fn blames_record(&self) -> bool {
        match self {
            Error::RecordTooLarge { .. } => true,
            Error::Broker { what, code, .. } => {
                let is_invalid = matches!(
                    *code,
                    ErrorCode::INVALID_RECORD | ErrorCode::INVALID_TIMESTAMP
                );
                (is_invalid || code.size_limit().is_some()) && !what.ends_with(SAME_BATCH)
            }
            _ => false,
        }
    }

    /// If a topic rejected the record for its size, returns the config value that would admit it.
    pub fn record_limit(&self) -> Option<RecordLimit> {
        let Error::Broker { what, code, .. } = self else {
            return None;
        };
        let setting = ErrorCode::size_limit(*code)?;
        let (topic_partition, rest) = what.strip_prefix(PRODUCE)?.split_once(RECORD)?;
        Some(RecordLimit {
            topic: topic_partition.rsplit_once('-')?.0.to_owned(),
            setting,
            bytes: rest.split_once(' ')?.0.parse().ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_error_names_the_config_to_raise() {
        let what = describe("a-topic-1", 2, 1_048_700, "max.message.bytes");
        let rejected = Error::broker(what.clone(), ErrorCode::MESSAGE_TOO_LARGE);
        let limit = rejected.record_limit().unwrap();
        assert_eq!((&*limit.topic, limit.bytes), ("a-topic-1", 1_048_700));
        assert_eq!(limit.setting, "max.message.bytes");
        for other in [
            Error::broker(what, ErrorCode::NOT_CONTROLLER),
            Error::broker("produce to t-0", ErrorCode::MESSAGE_TOO_LARGE),
            Error::Closed,
        ] {
            assert_eq!(other.record_limit(), None);
        }
    }

    #[test]
    fn a_record_is_blamed_only_for_its_own_content() {
        let rejected = |what: String, code| Error::broker(what, code).blames_record();
        let own = || describe("t", 0, 5, "segment.bytes");
        assert!(rejected(own(), ErrorCode::RECORD_LIST_TOO_LARGE));
        assert!(rejected(
            "produce to t-0".to_owned(),
            ErrorCode::INVALID_RECORD
        ));
        assert!(!rejected(
            describe_same_batch("t", 0),
            ErrorCode::INVALID_RECORD
        ));
        assert!(!rejected(own(), ErrorCode::NOT_ENOUGH_REPLICAS));
        assert!(!Error::Closed.blames_record());
    }
}
