//! Parses human-readable sizes and durations for all settings and commands.
//!
//! Kafka's settings are plain numbers whose unit is part of the setting's name. [`plain_number`]
//! converts `7d` or `1GiB` to that number; [`duration_ms`] and [`size_bytes`] parse amounts outside
//! settings. The modules `date_time`, `position` and `quota` parse points in time, positions in a
//! partition and quota values.

use std::fmt;

/// Duration units in milliseconds, longest first. An upper-case `M` is rejected because it could
/// mean months.
const DURATIONS: &[(&[&str], u64)] = &[
    (&["w", "week", "weeks"], 604_800_000),
    (&["d", "day", "days"], 86_400_000),
    (&["h", "hr", "hrs", "hour", "hours"], 3_600_000),
    (&["m", "min", "mins", "minute", "minutes"], 60_000),
    (&["s", "sec", "secs", "second", "seconds"], 1_000),
    (&["ms", "millisecond", "milliseconds"], 1),
];

/// Size units in bytes, largest first. As in `dd` and `truncate`, `MB` is a million and `M` is
/// `MiB`.
const SIZES: &[(&[&str], u64)] = &[
    (&["t", "tib"], 1 << 40),
    (&["tb"], 1_000_000_000_000),
    (&["g", "gib"], 1 << 30),
    (&["gb"], 1_000_000_000),
    (&["m", "mib"], 1 << 20),
    (&["mb"], 1_000_000),
    (&["k", "kib"], 1 << 10),
    (&["kb"], 1_000),
    (&["b", "byte", "bytes"], 1),
];

/// Maximum number of decimal places that are parsed; more cannot yield a whole number in any unit.
const MAX_DECIMALS: usize = 12;

/// Explains why a text is not a valid amount and how to correct it. The message begins with "must
/// be", so that it can follow the name of a setting or an option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AmountError(String);

impl fmt::Display for AmountError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for AmountError {}

/// The unit of a setting's plain number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Unit {
    /// The length of the unit in milliseconds, and its name.
    Time(u64, &'static str),
    Bytes,
}

/// Units by the suffix of the setting's name, following Kafka's naming convention.
const UNITS: &[(&str, Unit)] = &[
    (".ms", Unit::Time(1, "milliseconds")),
    (".seconds", Unit::Time(1_000, "seconds")),
    (".minutes", Unit::Time(60_000, "minutes")),
    (".hours", Unit::Time(3_600_000, "hours")),
    (".bytes", Unit::Bytes),
    (".bytes.per.second", Unit::Bytes),
    (".buffer.size", Unit::Bytes),
    (".throttled.rate", Unit::Bytes),
];

fn unit_of(setting: &str) -> Option<Unit> {
    let units = UNITS.iter();
    let mut matching = units.filter(|(end, _)| setting.ends_with(end));
    matching.next().map(|&(_, unit)| unit)
}

/// Converts `value` to a plain number if `setting` is a duration or a size and `value` has units:
/// `7d` as `retention.ms` gives 604800000. Returns `None` otherwise, also for plain numbers, which
/// the owner of the setting validates.
///
/// # Errors
/// Fails if `value` is neither a number nor an amount, or is not a whole number in the setting's
/// unit.
pub fn plain_number(setting: &str, value: &str) -> Result<Option<i64>, AmountError> {
    let Some(unit) = unit_of(setting) else {
        return Ok(None);
    };
    if !value.chars().any(char::is_alphabetic) {
        return Ok(None);
    }
    match unit {
        Unit::Bytes => size_bytes(value).map(Some),
        Unit::Time(unit_ms, name) => {
            let ms = duration_ms(value)?;
            let unit_ms = unit_ms as i64;
            if ms % unit_ms != 0 {
                return Err(AmountError(format!("must be a whole number of {name}")));
            }
            Ok(Some(ms / unit_ms))
        }
    }
}

/// Parses a duration such as `90s`, `7d`, `1.5 hours` or `1h30m` into milliseconds. Larger units
/// must come first.
///
/// # Errors
/// Fails if the text is not a duration, is not a whole number of milliseconds, or overflows an
/// `i64`.
pub fn duration_ms(text: &str) -> Result<i64, AmountError> {
    let invalid = || {
        let example =
            "must be a number with a unit of time (ms, s, m, h, d, w), such as 7d or 1h30m";
        AmountError(example.to_owned())
    };
    let mut left = DURATIONS;
    let mut rest = text.trim();
    let mut sum = 0u64;
    while !rest.is_empty() || left.len() == DURATIONS.len() {
        let (part, remainder) = Part::split(rest).ok_or_else(invalid)?;
        let is_month = part.unit == "M";
        let at = left.iter().position(|(names, _)| part.is_in(names));
        let at = at.filter(|_| !is_month).ok_or_else(invalid)?;
        let ms = part.multiply(left[at].1, "milliseconds")?;
        sum = sum.checked_add(ms).ok_or_else(too_large)?;
        left = &left[at + 1..];
        rest = remainder;
    }
    i64::try_from(sum).map_err(|_| too_large())
}

/// Parses a size such as `512 KiB`, `10 MB`, `1.5G` or `1GiB` into bytes. Units are
/// case-insensitive.
///
/// # Errors
/// Fails if the text is not a size, is not a whole number of bytes, or overflows an `i64`.
pub fn size_bytes(text: &str) -> Result<i64, AmountError> {
    let invalid = || {
        let example = "must be a number with a unit of size (B, kB, MB, GB, TB; KiB, MiB, GiB, TiB), \
                       such as 10MB or 1GiB";
        AmountError(example.to_owned())
    };
    let (part, remainder) = Part::split(text.trim()).ok_or_else(invalid)?;
    let unit = SIZES.iter().find(|(names, _)| part.is_in(names));
    let &(_, bytes) = unit.filter(|_| remainder.is_empty()).ok_or_else(invalid)?;
    i64::try_from(part.multiply(bytes, "bytes")?).map_err(|_| too_large())
}

fn too_large() -> AmountError {
    AmountError(format!("must be smaller: the maximum is {}", i64::MAX))
}

/// A number with its unit.
struct Part<'a> {
    whole: &'a str,
    decimals: &'a str,
    unit: &'a str,
}

impl<'a> Part<'a> {
    /// Splits `text` into its first part and the remainder, skipping whitespace.
    fn split(text: &'a str) -> Option<(Part<'a>, &'a str)> {
        let end_of = |text: &str, belongs: fn(char) -> bool| {
            text.find(|c| !belongs(c)).unwrap_or(text.len())
        };
        let is_digit = |c: char| c.is_ascii_digit();
        let (whole, rest) = text.split_at(end_of(text, is_digit));
        let (decimals, rest) = match rest.strip_prefix('.') {
            Some(rest) => rest.split_at(end_of(rest, is_digit)),
            None => ("0", rest),
        };
        let rest = rest.trim_start();
        let (unit, rest) = rest.split_at(end_of(rest, char::is_alphabetic));
        let part = Part {
            whole,
            decimals,
            unit,
        };
        let is_complete = !whole.is_empty() && !decimals.is_empty() && !unit.is_empty();
        is_complete.then_some((part, rest.trim_start()))
    }

    fn is_in(&self, names: &[&str]) -> bool {
        names
            .iter()
            .any(|name| self.unit.eq_ignore_ascii_case(name))
    }

    /// Multiplies the number by `factor`. `name` is the unit of the result, for error messages.
    fn multiply(&self, factor: u64, name: &str) -> Result<u64, AmountError> {
        let decimals = self.decimals.trim_end_matches('0');
        let not_whole = || AmountError(format!("must be a whole number of {name}"));
        if decimals.len() > MAX_DECIMALS {
            return Err(not_whole());
        }
        let whole: u64 = self.whole.parse().map_err(|_| too_large())?;
        let scale = 10u128.pow(decimals.len() as u32);
        // Below 10^12 times 2^40: this cannot overflow.
        let part = decimals.parse().unwrap_or(0u128) * u128::from(factor);
        if part % scale != 0 {
            return Err(not_whole());
        }
        let whole = whole.checked_mul(factor).ok_or_else(too_large)?;
        whole
            .checked_add((part / scale) as u64)
            .ok_or_else(too_large)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn error_message(setting: &str, value: &str) -> String {
        plain_number(setting, value).unwrap_err().to_string()
    }

    #[test]
    fn human_readable_amounts_are_parsed() {
        for (text, ms) in [
            ("7d", 604_800_000),
            ("1h30m", 5_400_000),
            (" 1 hour  30 min ", 5_400_000),
            ("1.5h", 5_400_000),
            ("2W", 1_209_600_000),
            ("250ms", 250),
            ("0.25 s", 250),
            ("0s", 0),
        ] {
            assert_eq!(duration_ms(text), Ok(ms), "{text}");
        }
        for (text, bytes) in [
            ("1GiB", 1 << 30),
            ("1g", 1 << 30),
            ("10 MB", 10_000_000),
            ("1.5kb", 1_500),
            ("0.5 KiB", 512),
            ("17 bytes", 17),
            ("7TiB", 7 << 40),
        ] {
            assert_eq!(size_bytes(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn invalid_amounts_are_rejected() {
        let durations = [
            "",
            "7",
            "d",
            "7x",
            "30m1h",
            "1h1h",
            "1h30",
            "-1h",
            "1M",
            "1,5h",
            "1.h",
            ".5h",
            "0.1ms",
            "7d!",
            "99999999999999999999d",
            "999999999999d",
            "٣d",
        ];
        for text in durations {
            assert!(duration_ms(text).is_err(), "{text}");
        }
        for text in [
            "",
            "7",
            "GB",
            "1GB 2MB",
            "-1GB",
            "1PB",
            "1 G B",
            "0.3b",
            "9999999TiB",
        ] {
            assert!(size_bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn the_setting_name_determines_the_unit() {
        let read = |setting, value| plain_number(setting, value).unwrap();
        assert_eq!(read("retention.ms", "7d"), Some(604_800_000));
        assert_eq!(read("log.retention.hours", "7d"), Some(168));
        assert_eq!(read("offsets.retention.minutes", "1h30m"), Some(90));
        assert_eq!(read("segment.bytes", "1GiB"), Some(1 << 30));
        assert_eq!(
            read("leader.replication.throttled.rate", "10 MB"),
            Some(10_000_000)
        );
        // Plain values are left to the owner of the setting, valid or not.
        for plain in ["604800000", "-1", " 17 ", "", "1.5", "99999999999999999999"] {
            assert_eq!(read("retention.ms", plain), None, "{plain}");
        }
        assert_eq!(read("cleanup.policy", "7d"), None);
        assert!(error_message("log.retention.hours", "90m").contains("whole number of hours"));
        assert!(error_message("retention.ms", "soon").contains("7d or 1h30m"));
        assert!(error_message("segment.bytes", "7d").contains("10MB or 1GiB"));
    }

    /// Cargo sets the seed of all property tests (`.cargo/config.toml`), so that an unrelated
    /// change does not fail on newly generated cases.
    #[test]
    fn property_tests_draw_the_same_cases_each_time() {
        assert_ne!(ProptestConfig::default().rng_seed, RngSeed::Random);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            cases: 512,
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        /// Any combination of units, in order, with or without spaces, parses to the sum of its
        /// parts.
        #[test]
        fn a_duration_is_the_sum_of_its_parts(
            counts in proptest::collection::vec(proptest::option::of(0u32..1_000), DURATIONS.len()),
            name in 0usize..5,
            blank in proptest::bool::ANY,
        ) {
            let mut text = String::new();
            let mut sum = 0;
            for (&(names, ms), count) in DURATIONS.iter().zip(&counts) {
                let Some(count) = count else { continue };
                let blank = if blank { " " } else { "" };
                text += &format!("{count}{blank}{}{blank}", names[name % names.len()]);
                sum += i64::from(*count) * ms as i64;
            }
            let expected = (!text.is_empty()).then_some(sum);
            prop_assert_eq!(duration_ms(&text).ok(), expected, "{}", text);
        }

        /// Decimals are exact: the result equals integer arithmetic, or the text is rejected.
        #[test]
        fn a_size_is_exact_or_rejected(whole in 0u64..5_000, thousandths in 0u64..1_000, unit in 0..SIZES.len()) {
            let (names, bytes) = SIZES[unit];
            let text = format!("{whole}.{thousandths:03}{}", names[0]);
            let exact = (whole * 1_000 + thousandths) as u128 * u128::from(bytes);
            let expected = exact.is_multiple_of(1_000).then_some((exact / 1_000) as i64);
            prop_assert_eq!(size_bytes(&text).ok(), expected, "{}", text);
        }

        /// No text makes the parser panic, and a text without a digit is never an amount.
        #[test]
        fn any_text_is_parsed_or_rejected(text in "[ 0-9.a-zA-Zµ٣-]{0,12}") {
            let has_digit = text.contains(|c: char| c.is_ascii_digit());
            prop_assert!(duration_ms(&text).is_err() || has_digit);
            prop_assert!(size_bytes(&text).is_err() || has_digit);
        }
    }
}
