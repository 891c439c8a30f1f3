//! Parses and formats durations as XML Schema writes them, which is a subset of ISO 8601.

/// The largest `TimeSpan` of .NET, which stands for no limit.
pub const UNLIMITED: &str = "P10675199DT2H48M5.4775807S";
pub const UNLIMITED_MS: u64 = 922_337_203_685_477;

const DAY_MS: u64 = 86_400_000;
/// The units of the date part. As in .NET, a year has 365 days and a month has 30.
const DATE_UNITS: [(char, u64); 3] = [('Y', 365 * DAY_MS), ('M', 30 * DAY_MS), ('D', DAY_MS)];
const TIME_UNITS: [(char, u64); 2] = [('H', 3_600_000), ('M', 60_000)];

/// Parses a duration of at least one millisecond. A longer duration than [`UNLIMITED_MS`] is
/// shortened to that value.
pub fn parse_ms(text: &str) -> Option<u64> {
    let text = text.strip_prefix('P')?;
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let (date_ms, "") = sum_of_units(date, &DATE_UNITS)? else {
        return None;
    };
    let (time_ms, seconds) = sum_of_units(time, &TIME_UNITS)?;
    let mut ms = date_ms.saturating_add(time_ms);
    if !seconds.is_empty() {
        let seconds = seconds.strip_suffix('S')?;
        let (whole, fraction) = seconds.split_once('.').unwrap_or((seconds, "0"));
        let fraction_ms = digits(fraction).and_then(|_| digits(&format!("{fraction:0<3.3}")))?;
        ms = ms
            .saturating_add(digits(whole)?.saturating_mul(1000))
            .saturating_add(fraction_ms);
    }
    Some(ms.min(UNLIMITED_MS)).filter(|ms| *ms > 0)
}

fn digits(text: &str) -> Option<u64> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| text.parse().unwrap_or(u64::MAX))
}

/// Sums the units at the start of `text`. Returns the milliseconds, and the text after the last of
/// the units.
fn sum_of_units<'a>(mut text: &'a str, units: &[(char, u64)]) -> Option<(u64, &'a str)> {
    let mut sum = 0_u64;
    for (letter, unit_ms) in units {
        if let Some((count, rest)) = text.split_once(*letter) {
            (sum, text) = (
                sum.saturating_add(digits(count)?.saturating_mul(*unit_ms)),
                rest,
            );
        }
    }
    Some((sum, text))
}

/// Writes the shortest form in days, hours, minutes and seconds, as Service Bus does.
pub fn format_ms(ms: u64) -> String {
    if ms >= UNLIMITED_MS {
        return UNLIMITED.to_owned();
    }
    let part = |count: u64, letter: char| match count {
        0 => String::new(),
        count => format!("{count}{letter}"),
    };
    let mut time = part(ms / 3_600_000 % 24, 'H') + &part(ms / 60_000 % 60, 'M');
    if !ms.is_multiple_of(60_000) || ms == 0 {
        time += &format!("{}S", (ms % 60_000) as f64 / 1000.0);
    }
    let separator = if time.is_empty() { "" } else { "T" };
    format!("P{}{separator}{time}", part(ms / DAY_MS, 'D'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn the_forms_of_all_sdks_are_read() {
        for (text, expected) in [
            ("PT1M", Some(60_000)),
            ("PT0.2S", Some(200)),
            ("P1M", Some(30 * DAY_MS)),
            ("P1DT1H1M1.0019S", Some(90_061_001)),
            (UNLIMITED, Some(UNLIMITED_MS)),
            ("PT256204778H48M5.4775807S", Some(UNLIMITED_MS)),
            ("P99999999999999999999999D", Some(UNLIMITED_MS)),
        ] {
            assert_eq!(parse_ms(text), expected, "{text}");
        }
        for text in [
            "", "P", "PT0S", "-PT1S", "PT-1S", "PT1", "P1S", "PT1S1M", "PT1.S", "PT1.éS", "60",
        ] {
            assert_eq!(parse_ms(text), None, "{text}");
        }
        assert_eq!(format_ms(DAY_MS + 1500), "P1DT1.5S");
    }

    proptest! {
        #[test]
        fn a_duration_survives_its_text(count in 1..100_000_u64, unit in prop::sample::select(vec![1, 1000, 60_000, DAY_MS])) {
            prop_assert_eq!(parse_ms(&format_ms(count * unit)), Some(count * unit));
        }
    }
}
