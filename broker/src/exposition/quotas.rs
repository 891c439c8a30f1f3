//! Throttling metrics by quota entity.

pub(super) use crate::metrics::label::escaped;
use crate::quotas::{Ledger, Pauses};
use std::fmt::Write as _;

type Read = fn(&Pauses) -> String;

/// Name, help text, value.
pub const METRICS: [(&str, &str, Read); 2] = [
    (
        "quota_throttles",
        "Times a client or address was throttled for exceeding its quota, for the 200 most \
         recently throttled",
        |pauses| pauses.times.to_string(),
    ),
    ("quota_throttle_seconds", "Total throttle time", |pauses| {
        format!("{:.3}", pauses.total_ms as f64 / 1000.0)
    }),
];

pub fn render(text: &mut String, quotas: &Ledger) {
    let all = quotas
        .past
        .all()
        .into_iter()
        .map(|(quota, account, pauses)| {
            let mut labels = format!("quota=\"{}\"", quota.name());
            for (name, value) in account.parts() {
                let _ = write!(labels, ",{name}=\"{}\"", escaped(&value));
            }
            (labels, pauses)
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
        for (labels, pauses) in &all {
            let _ = writeln!(text, "tidelog_{name}_total{{{labels}}} {}", read(pauses));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::BrokerConfig;
    use crate::quotas::{Account, Quota};

    #[test]
    fn names_cannot_break_out_of_their_labels() {
        let quotas = Ledger::of(&BrokerConfig::default());
        let mut text = String::new();
        render(&mut text, &quotas);
        assert_eq!(text, "");
        let account = Account::UserAndClient("an\"n".to_owned(), "a\n\\".to_owned());
        quotas.past.note(Quota::Produce, account, 0, 1500);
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
