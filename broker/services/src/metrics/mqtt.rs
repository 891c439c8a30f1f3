//! What MQTT discards, at the broker that notices it.

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tidelog_messaging::{MqttDiscard, MqttSkip};

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Labels {
    reason: &'static str,
}

#[derive(Default)]
pub struct MqttCounters {
    discarded: Family<Labels, Counter>,
    skipped: Family<Labels, Counter>,
}

impl MqttCounters {
    pub fn register(registry: &mut Registry) -> MqttCounters {
        let counters = MqttCounters::default();
        registry.register(
            "mqtt_discarded_messages",
            "Messages that MQTT has discarded, by reason",
            counters.discarded.clone(),
        );
        registry.register(
            "mqtt_skipped_offsets",
            "Offsets that MQTT has passed without reading them, by reason",
            counters.skipped.clone(),
        );
        // A rate needs the series before its first increase.
        for reason in MqttDiscard::ALL {
            counters.record_discards(reason, 0);
        }
        for reason in MqttSkip::ALL {
            counters.record_skips(reason, 0);
        }
        counters
    }

    pub fn record_discards(&self, reason: MqttDiscard, messages: u64) {
        let reason = reason.label();
        self.discarded
            .get_or_create(&Labels { reason })
            .inc_by(messages);
    }

    pub fn record_skips(&self, reason: MqttSkip, offsets: u64) {
        let reason = reason.label();
        self.skipped
            .get_or_create(&Labels { reason })
            .inc_by(offsets);
    }
}
