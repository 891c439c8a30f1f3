//! Fetch and group settings of the consumer.

use crate::error::{Error, Result};
use crate::group::Assignor;
use std::time::Duration;

/// Where to start when the group has no committed offset for a partition, the position is out of
/// range, or the topic was deleted and created again.
///
/// If a new leader lacks records that were read, both `Earliest` and `Latest` log a warning and
/// continue at the offset where its log diverges, as Kafka's Java client does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OffsetReset {
    /// [`Consumer::next`](crate::Consumer::next) keeps failing until the partition is
    /// [moved](crate::Consumer::seek). In between it returns the records of other partitions.
    Fail,
    /// At the log start offset, so that no record is skipped.
    #[default]
    Earliest,
    /// After the last record.
    Latest,
}

/// The isolation level, which controls the visibility of transactional records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Isolation {
    /// Returns all records, including those of open and aborted transactions.
    #[default]
    ReadUncommitted,
    /// Returns only non-transactional records and those of committed transactions.
    ReadCommitted,
}

impl Isolation {
    pub(crate) fn level(self) -> i8 {
        match self {
            Isolation::ReadUncommitted => 0,
            Isolation::ReadCommitted => 1,
        }
    }
}

/// The group protocol, which determines where partitions are assigned.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// The classic protocol: one member assigns partitions, using the first of these assignors that
    /// all members support.
    Classic {
        /// The assignors in order of preference. Partitions are retained during a rebalance only if
        /// all assignors are cooperative; otherwise all are revoked first, as older members expect.
        assignors: Vec<Assignor>,
    },
    /// The consumer protocol (KIP-848): the broker assigns partitions, and members do not wait for
    /// each other.
    Consumer {
        /// The server-side assignor (`uniform` or `range`). `None` uses the broker's default.
        assignor: Option<String>,
    },
}

/// Consumer group membership settings.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct GroupConfig {
    /// The group ID.
    pub group_id: String,
    /// The static member ID, which survives restarts. A member that returns within the session
    /// timeout gets its partitions back without a rebalance (KIP-345).
    pub instance_id: Option<String>,
    /// The group protocol.
    pub protocol: GroupProtocol,
    /// The time without a heartbeat after which the group reassigns the member's partitions. With
    /// [`GroupProtocol::Consumer`], the broker's setting applies instead.
    pub session_timeout: Duration,
    /// The time between heartbeats; use at most a third of the session timeout. With
    /// [`GroupProtocol::Consumer`], the broker's setting applies instead.
    pub heartbeat_interval: Duration,
    /// The maximum time between calls of [`Consumer::next`](crate::Consumer::next) or
    /// [`Consumer::next_record`](crate::Consumer::next_record). If it is exceeded, the member leaves the group and rejoins on the next call.
    pub max_poll_interval: Duration,
    /// The interval for committing the records returned before the latest call of
    /// [`Consumer::next`](crate::Consumer::next). A commit that is due starts during such a call.
    /// With `None`, only explicit calls such as [`Consumer::commit`](crate::Consumer::commit)
    /// commit.
    pub auto_commit: Option<Duration>,
}

impl GroupConfig {
    /// Creates the settings for a member of `group_id` that uses the classic protocol and the
    /// cooperative sticky assignor, and auto-commits every five seconds.
    pub fn new(group_id: impl Into<String>) -> GroupConfig {
        GroupConfig {
            group_id: group_id.into(),
            instance_id: None,
            protocol: GroupProtocol::Classic {
                assignors: vec![Assignor::CooperativeSticky],
            },
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
            max_poll_interval: Duration::from_secs(300),
            auto_commit: Some(Duration::from_secs(5)),
        }
    }

    /// Sets [`GroupConfig::instance_id`].
    #[must_use]
    pub fn with_instance_id(mut self, id: impl Into<String>) -> GroupConfig {
        self.instance_id = Some(id.into());
        self
    }

    /// Sets [`GroupConfig::protocol`].
    #[must_use]
    pub fn with_protocol(mut self, protocol: GroupProtocol) -> GroupConfig {
        self.protocol = protocol;
        self
    }

    /// Selects the classic protocol with these assignors, in order of preference.
    #[must_use]
    pub fn with_assignors(self, assignors: impl Into<Vec<Assignor>>) -> GroupConfig {
        self.with_protocol(GroupProtocol::Classic {
            assignors: assignors.into(),
        })
    }

    /// Selects the consumer protocol (KIP-848) with the broker's default assignor.
    #[must_use]
    pub fn assigned_by_broker(self) -> GroupConfig {
        self.with_protocol(GroupProtocol::Consumer { assignor: None })
    }

    /// Sets [`GroupConfig::session_timeout`] and caps the heartbeat interval at a third of it.
    #[must_use]
    pub fn with_session_timeout(mut self, timeout: Duration) -> GroupConfig {
        self.session_timeout = timeout;
        self.heartbeat_interval = self.heartbeat_interval.min(timeout / 3);
        self
    }

    /// Sets [`GroupConfig::max_poll_interval`].
    #[must_use]
    pub fn with_max_poll_interval(mut self, interval: Duration) -> GroupConfig {
        self.max_poll_interval = interval;
        self
    }

    /// Sets [`GroupConfig::auto_commit`].
    #[must_use]
    pub fn with_auto_commit(mut self, every: Option<Duration>) -> GroupConfig {
        self.auto_commit = every;
        self
    }

    fn check(&self) -> Result<()> {
        let bad = |setting, reason: &str| {
            Err(Error::Config {
                setting,
                reason: reason.to_owned(),
            })
        };
        if self.group_id.is_empty() {
            return bad("group_id", "must not be empty");
        }
        if self.heartbeat_interval.is_zero() || self.heartbeat_interval > self.session_timeout {
            return bad(
                "heartbeat_interval",
                "must be more than 0 and at most the session timeout",
            );
        }
        match &self.protocol {
            GroupProtocol::Classic { assignors } if assignors.is_empty() => {
                bad("assignors", "must not be empty")
            }
            _ => Ok(()),
        }
    }
}

/// Consumer settings.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct ConsumerConfig {
    /// How long a broker may wait for `bytes_min`.
    pub wait_max: Duration,
    /// The minimum response size in bytes that the broker waits for.
    pub bytes_min: usize,
    /// The maximum size of a fetch response. Only a single larger batch can exceed it.
    pub bytes_max: usize,
    /// The maximum bytes per partition in a fetch response.
    pub partition_bytes_max: usize,
    /// The maximum compressed size of the records prefetched from all brokers and not yet returned.
    /// Only a single larger batch per broker can exceed it.
    pub prefetch_bytes_max: usize,
    /// A batch that decompresses to more than this is rejected.
    pub decompressed_batch_bytes_max: usize,
    /// Where to start without a valid offset.
    pub offset_reset: OffsetReset,
    /// The isolation level.
    pub isolation: Isolation,
    /// The consumer's rack or zone, which is Kafka's `client.rack`. The consumer reads from a replica in
    /// it, and from the leader while that replica fails. A replica can report the end of a partition
    /// before it has the last records. Apache Kafka needs `replica.selector.class` for this.
    pub rack: Option<String>,
    /// The consumer group, required for [`Consumer::subscribe`](crate::Consumer::subscribe) and for
    /// committing.
    pub group: Option<GroupConfig>,
}

impl Default for ConsumerConfig {
    fn default() -> ConsumerConfig {
        ConsumerConfig {
            wait_max: Duration::from_millis(500),
            bytes_min: 1,
            bytes_max: 16 << 20,
            partition_bytes_max: 4 << 20,
            prefetch_bytes_max: 48 << 20,
            decompressed_batch_bytes_max: 256 << 20,
            offset_reset: OffsetReset::default(),
            isolation: Isolation::default(),
            rack: None,
            group: None,
        }
    }
}

impl ConsumerConfig {
    /// Creates the default settings for a member of this group.
    pub fn group(group: GroupConfig) -> ConsumerConfig {
        ConsumerConfig::default().with_group(group)
    }

    /// Sets [`ConsumerConfig::group`].
    #[must_use]
    pub fn with_group(mut self, group: GroupConfig) -> ConsumerConfig {
        self.group = Some(group);
        self
    }

    /// Sets [`ConsumerConfig::offset_reset`].
    #[must_use]
    pub fn with_offset_reset(mut self, reset: OffsetReset) -> ConsumerConfig {
        self.offset_reset = reset;
        self
    }

    /// Sets [`ConsumerConfig::isolation`].
    #[must_use]
    pub fn with_isolation(mut self, isolation: Isolation) -> ConsumerConfig {
        self.isolation = isolation;
        self
    }

    /// Sets [`ConsumerConfig::rack`].
    #[must_use]
    pub fn with_rack(mut self, rack: impl Into<String>) -> ConsumerConfig {
        self.rack = Some(rack.into());
        self
    }

    /// Sets [`ConsumerConfig::wait_max`].
    #[must_use]
    pub fn with_wait_max(mut self, wait: Duration) -> ConsumerConfig {
        self.wait_max = wait;
        self
    }

    /// Sets [`ConsumerConfig::bytes_max`].
    #[must_use]
    pub fn with_bytes_max(mut self, bytes: usize) -> ConsumerConfig {
        self.bytes_max = bytes;
        self
    }

    /// Sets [`ConsumerConfig::prefetch_bytes_max`].
    #[must_use]
    pub fn with_prefetch_bytes_max(mut self, bytes: usize) -> ConsumerConfig {
        self.prefetch_bytes_max = bytes;
        self
    }

    pub(crate) fn check(&self) -> Result<()> {
        for (setting, bytes) in [
            ("bytes_max", self.bytes_max),
            ("partition_bytes_max", self.partition_bytes_max),
            ("prefetch_bytes_max", self.prefetch_bytes_max),
        ] {
            if bytes == 0 {
                let reason = "must be more than 0".to_owned();
                return Err(Error::Config { setting, reason });
            }
        }
        self.group.as_ref().map_or(Ok(()), GroupConfig::check)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_settings_are_rejected_by_name() {
        let setting = |config: ConsumerConfig| match config.check() {
            Err(Error::Config { setting, .. }) => setting,
            other => panic!("{other:?}"),
        };
        let group = || GroupConfig::new("g");
        let of = ConsumerConfig::group;
        of(group()).check().unwrap();
        assert_eq!(setting(of(GroupConfig::new(""))), "group_id");
        assert_eq!(setting(of(group().with_assignors([]))), "assignors");
        let mut slow = group();
        slow.heartbeat_interval = Duration::from_secs(60);
        assert_eq!(setting(of(slow)), "heartbeat_interval");
        let quick = group().with_session_timeout(Duration::from_secs(6));
        assert_eq!(quick.heartbeat_interval, Duration::from_secs(2));
        let none = ConsumerConfig::default().with_prefetch_bytes_max(0);
        assert_eq!(setting(none), "prefetch_bytes_max");
    }
}
