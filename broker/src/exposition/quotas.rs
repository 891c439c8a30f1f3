//! Throttling metrics by quota entity.

use std::fmt::Write as _;
use tidelog_broker_cluster::quotas::{QuotaTracker, ThrottleTotals};
pub(super) use tidelog_broker_services::metrics::label::escaped;

type Read = fn(&ThrottleTotals) -> String;

/// Name, help text, value.
pub const METRICS: [(&str, &str, Read); 2] = [
    (
        "quota_throttles",
        "Times a client or address was throttled for exceeding its quota, for the 200 most \
         recently throttled",
        |throttles| throttles.count.to_string(),
    ),
    (
        "quota_throttle_seconds",
        "Total throttle time",
        |throttles| format!("{:.3}", throttles.total_ms as f64 / 1000.0),
    ),
];

pub fn render(text: &mut String, quotas: &QuotaTracker) {
    let all = quotas
        .throttle_stats
        .all()
        .into_iter()
        .map(|(quota, entity, throttles)| {
            let mut labels = format!("quota=\"{}\"", quota.name());
            for (name, value) in entity.labels() {
                let _ = write!(labels, ",{name}=\"{}\"", escaped(&value));
            }
            (labels, throttles)
        });
    let mut all: Vec<_> = all.collect();
    all.sort_by(|(a, _), (b, _)| a.cmp(b));
    for (name, help, read) in METRICS {
        if !all.is_empty() {
            let _ = writeln!(
                text,
                "# HELP tidelog_{name} {help}.\n# TYPE tidelog_{name} counter"
            );
        }
        for (labels, throttles) in &all {
            let _ = writeln!(text, "tidelog_{name}_total{{{labels}}} {}", read(throttles));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_cluster::quotas::{Quota, QuotaEntity};
    use tidelog_broker_metadata::config::BrokerConfig;

    #[test]
    fn names_cannot_break_out_of_their_labels() {
        let quotas = QuotaTracker::of(&BrokerConfig::default());
        let mut text = String::new();
        render(&mut text, &quotas);
        assert_eq!(text, "");
        let entity = QuotaEntity::UserAndClient("an\"n".to_owned(), "a\n\\".to_owned());
        quotas
            .throttle_stats
            .record(Quota::Produce, entity, 0, 1500);
        render(&mut text, &quotas);
        let labels = r#"{quota="producer_byte_rate",user="an\"n",client_id="a\n\\"}"#;
        assert!(
            text.contains(&format!("tidelog_quota_throttles_total{labels} 1\n")),
            "{text}"
        );
        assert!(text.contains(&format!(
            "tidelog_quota_throttle_seconds_total{labels} 1.500\n"
        )));
    }
}
