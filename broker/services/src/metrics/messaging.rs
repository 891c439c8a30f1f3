//! The counters of the messaging core, at the broker that holds the client's connection or leads the
//! source of a dead letter.

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tidelog_messaging::{DiscardReason, Discards};

#[derive(Debug, Clone, PartialEq, Eq, Hash, prometheus_client::encoding::EncodeLabelSet)]
struct Discard {
    reason: &'static str,
}

pub struct MessagingCounters {
    discarded: Family<Discard, Counter>,
    pub published: Counter,
    pub published_bytes: Counter,
    pub unroutable: Counter,
    pub failed_publishes: Counter,
    pub delivered: Counter,
    pub delivered_bytes: Counter,
    pub lost_sessions: Counter,
    pub dropped_dead_letters: Counter,
}

impl MessagingCounters {
    pub fn count_discards(&self, discards: Discards) {
        for (reason, count) in discards.iter() {
            let reason = reason.name();
            self.discarded
                .get_or_create(&Discard { reason })
                .inc_by(count);
        }
    }

    pub fn register(registry: &mut Registry) -> MessagingCounters {
        let discarded = Family::<Discard, Counter>::default();
        registry.register(
            "messaging_discarded",
            "Confirmed messages that the queues of this leader have discarded, by reason",
            discarded.clone(),
        );
        for reason in DiscardReason::ALL.map(DiscardReason::name) {
            discarded.get_or_create(&Discard { reason }).inc_by(0);
        }
        let mut counter = |name: &str, help: &str| {
            let counter = Counter::default();
            registry.register(format!("messaging_{name}"), help, counter.clone());
            counter
        };
        MessagingCounters {
            discarded,
            published: counter("published", "Messages that adapter clients have published"),
            published_bytes: counter(
                "published_bytes",
                "Bytes that adapter clients have published, once for each queue",
            ),
            unroutable: counter("unroutable", "Published messages that matched no queue"),
            failed_publishes: counter(
                "failed_publishes",
                "Attempts to store a message that failed, other than at a length limit",
            ),
            delivered: counter("delivered", "Messages delivered to adapter clients"),
            delivered_bytes: counter("delivered_bytes", "Bytes delivered to adapter clients"),
            lost_sessions: counter(
                "lost_sessions",
                "MQTT sessions that ended because their unread messages were deleted or became inaccessible",
            ),
            dropped_dead_letters: counter(
                "dropped_dead_letters",
                "Dead letters of declared queues that no target could take",
            ),
        }
    }
}
