//! Formats counts, sizes and durations for display.

pub use tidelog_ops::numbers::{Number, count, counted, duration, size};

/// Formats a setting's value in the unit that its name implies: `7 days` for
/// `retention.ms` 604800000. `None` if that adds nothing to the raw value.
#[must_use]
pub fn setting_value(name: &str, value: &str) -> Option<String> {
    let number: i64 = value.parse().ok()?;
    let is_time = name.ends_with(".ms");
    let is_size = name.ends_with(".bytes") || name.ends_with(".buffer.size");
    match number {
        _ if !is_time && !is_size => None,
        -1 | i64::MAX => Some("no limit".to_owned()),
        1.. if is_time => Some(duration(number)),
        ..1_024 => None,
        _ => Some(size(number)),
    }
}

/// Whether a name has the searched text, in any letter case.
#[must_use]
pub fn is_found(name: &str, search: &str) -> bool {
    name.to_lowercase().contains(&search.trim().to_lowercase())
}

/// Formats a sum that may be missing some partitions.
#[must_use]
pub fn at_least(sum: impl Number, is_partial: bool) -> String {
    let bound = if is_partial { "at least " } else { "" };
    format!("{bound}{}", count(sum))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_have_thousands_separators() {
        for (number, text) in [
            (0, "0"),
            (999, "999"),
            (1_000, "1,000"),
            (-1_234_567, "-1,234,567"),
            (i64::MAX, "9,223,372,036,854,775,807"),
        ] {
            assert_eq!(count(number), text);
        }
        assert_eq!(counted(1, "topic"), "1 topic");
        assert_eq!(counted(0, "topic"), "0 topics");
        assert_eq!(counted(10_000, "topic"), "10,000 topics");
    }

    #[test]
    fn sizes_have_the_unit_that_keeps_them_short() {
        for (bytes, text) in [
            (0, "0 B"),
            (1_023, "1023 B"),
            (1_024, "1 KiB"),
            (1_536, "1.5 KiB"),
            (1_048_575, "1 MiB"),
            (120 << 30, "120 GiB"),
            (i64::MAX, "8192 PiB"),
        ] {
            assert_eq!(size(bytes), text);
        }
    }

    #[test]
    fn durations_have_two_units_at_most() {
        for (ms, text) in [
            (0, "0 ms"),
            (1_000, "1 second"),
            (604_800_000, "7 days"),
            (5_400_000, "1 hour 30 minutes"),
            (90_061_001, "1 day 1 hour"),
            (86_460_000, "1 day"),
        ] {
            assert_eq!(duration(ms), text);
        }
    }

    #[test]
    fn setting_values_are_formatted_with_their_unit() {
        for (name, value, words) in [
            ("retention.ms", "604800000", Some("7 days")),
            ("retention.ms", "-1", Some("no limit")),
            ("flush.ms", "9223372036854775807", Some("no limit")),
            ("segment.bytes", "1073741824", Some("1 GiB")),
            ("retention.ms", "250", Some("250 ms")),
            ("segment.jitter.ms", "0", None),
            ("local.retention.ms", "-2", None),
            ("min.insync.replicas", "2000", None),
            ("cleanup.policy", "delete", None),
        ] {
            assert_eq!(
                setting_value(name, value).as_deref(),
                words,
                "{name} {value}"
            );
        }
    }
}
