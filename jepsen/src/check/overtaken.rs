//! Checks that a client that pipelines its sends has its records stored in send order.

use super::Anomaly;
use super::log::Log;

/// Finds values that first appear in the log after one that the same client sent later. `repeated`
/// selects the values that were sent more than once, for which Kafka's protocol allows this if the
/// first attempt failed.
#[must_use]
pub fn overtaken(log: &Log, repeated: bool) -> Vec<Anomaly> {
    let mut found = Vec::new();
    for (key, known) in &log.keys {
        for (process, values) in &known.sent {
            // The lowest offset among the values sent later.
            let mut lowest = None;
            for value in values.iter().rev() {
                let offsets = known.offsets_of.get(value);
                let Some(at) = offsets.and_then(|all| all.first().copied()) else {
                    continue;
                };
                match lowest {
                    Some((offset, by)) if offset < at => {
                        if known.resent.contains_key(value) == repeated {
                            found.push(Anomaly::Overtaken {
                                process: *process,
                                key: key.clone(),
                                value: *value,
                                offset: at,
                                by,
                            });
                        }
                    }
                    _ => lowest = Some((at, *value)),
                }
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check;
    use crate::history::{History, Kind, Value};

    /// A history in which `sent` is sent in order and the log contains `read`.
    fn history(sent: &[Value], read: &[Value]) -> History {
        let mut history = History::default();
        for value in sent {
            history.send_ended(0, Kind::Invoke, "t-0", *value);
        }
        for value in sent.iter().filter(|value| read.contains(value)) {
            history.send_ok(0, "t-0", *value, None);
        }
        history.poll_ok(1, "t-0", (0..).zip(read.iter().copied()).collect());
        history
    }

    #[test]
    fn in_order_and_once_is_clean() {
        let report = check::all(&history(&[1, 2, 3], &[1, 2, 3]));
        assert!(report.is_valid(), "{report}");
    }

    #[test]
    fn a_value_stored_after_a_later_one_was_overtaken() {
        let expected = Anomaly::Overtaken {
            process: 0,
            key: "t-0".into(),
            value: 1,
            offset: 2,
            by: 2,
        };
        let report = check::all(&history(&[1, 2, 3], &[2, 3, 1]));
        assert_eq!(report.anomalies, [expected]);
    }

    #[test]
    fn a_resent_value_may_be_overtaken_or_duplicated() {
        let twice = history(&[1, 2, 1], &[1, 2, 1]);
        assert_eq!(check::all(&twice).anomalies, []);
        assert_eq!(overtaken(&Log::of(&twice), true), []);
        let late = history(&[1, 2, 1], &[2, 1]);
        let report = check::all(&late);
        assert_eq!(report.anomalies, []);
        assert_eq!(report.allowed["overtaken after a repetition"], 1);
        assert_eq!(overtaken(&Log::of(&late), true).len(), 1);
    }

    #[test]
    fn a_value_appears_at_most_as_often_as_it_was_sent() {
        for read in [[1, 2, 2], [1, 1, 1]] {
            let found = check::all(&history(&[1, 2, 1], &read)).anomalies;
            assert!(found.iter().any(|a| a.name() == "duplicate"), "{found:?}");
        }
    }
}
