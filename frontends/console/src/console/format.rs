//! Formats counts, sizes and durations for display.

/// Any integer type or a reference to one, as passed by templates.
pub trait Number {
    fn number(&self) -> i64;
}

macro_rules! numbers {
    ($($kind:ty),*) => {$(
        impl Number for $kind {
            fn number(&self) -> i64 {
                *self as i64
            }
        }
    )*};
}

numbers!(i32, u32, u64, usize);

impl Number for i64 {
    fn number(&self) -> i64 {
        *self
    }
}

impl<N: Number> Number for &N {
    fn number(&self) -> i64 {
        (**self).number()
    }
}

/// `1,234,567`.
#[must_use]
pub fn count(number: impl Number) -> String {
    let number = number.number();
    let digits = number.unsigned_abs().to_string();
    let mut text = String::from(if number < 0 { "-" } else { "" });
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `1 topic`, `2 topics`, `1,000 topics`.
#[must_use]
pub fn counted(number: impl Number, one: &str) -> String {
    let number = number.number();
    match number {
        1 => format!("1 {one}"),
        _ => format!("{} {one}s", count(number)),
    }
}

/// `512 B`, `1.5 MiB`, `120 GiB`.
#[must_use]
pub fn size(bytes: impl Number) -> String {
    const UNITS: [&str; 5] = ["KiB", "MiB", "GiB", "TiB", "PiB"];
    let bytes = bytes.number();
    if bytes < 1024 {
        return format!("{bytes} B");
    }
    let mut amount = bytes as f64 / 1024.0;
    let mut unit = 0;
    // A value that would round to 1024 uses the next unit.
    while amount >= 1023.5 && unit + 1 < UNITS.len() {
        amount /= 1024.0;
        unit += 1;
    }
    let decimals = usize::from(amount < 99.95);
    let text = format!("{amount:.decimals$}");
    let text = text.strip_suffix(".0").unwrap_or(&text);
    format!("{text} {}", UNITS[unit])
}

/// Formats a duration with its two largest units: `7 days`, `1 hour 30 minutes`, `250 ms`.
#[must_use]
pub fn duration(ms: impl Number) -> String {
    const UNITS: [(i64, &str); 4] = [
        (86_400_000, "day"),
        (3_600_000, "hour"),
        (60_000, "minute"),
        (1_000, "second"),
    ];
    let ms = ms.number();
    if ms < 1_000 {
        return format!("{ms} ms");
    }
    let largest = UNITS.iter().position(|(unit, _)| ms >= *unit);
    let shown = UNITS.iter().skip(largest.unwrap_or(0)).take(2);
    let mut rest = ms;
    let parts = shown.filter_map(|(unit, name)| {
        let number = rest / unit;
        rest %= unit;
        (number > 0).then(|| counted(number, name))
    });
    parts.collect::<Vec<_>>().join(" ")
}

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
