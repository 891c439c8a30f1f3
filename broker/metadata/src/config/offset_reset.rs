//! Where a share group starts in a partition that it has not read yet (`share.auto.offset.reset`).

use std::str::FromStr;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl FromStr for OffsetReset {
    type Err = String;

    fn from_str(text: &str) -> Result<OffsetReset, String> {
        let age = text.strip_prefix("by_duration:").and_then(duration_ms);
        match text.to_ascii_lowercase().as_str() {
            "earliest" => Ok(OffsetReset::Earliest),
            "latest" => Ok(OffsetReset::Latest),
            _ => age.map(OffsetReset::ByDuration).ok_or_else(|| {
                format!(
                    "invalid value '{text}': expected earliest, latest or a duration such as \
                     by_duration:P1DT2H3M4.5S"
                )
            }),
        }
    }
}

/// Parses an ISO 8601 duration in days, hours, minutes and seconds into milliseconds.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let (days, time) = match text.strip_prefix('P')?.split_once('T') {
        Some((days, time)) if !time.is_empty() => (days, time),
        Some(_) => return None,
        None => (text.strip_prefix('P')?, ""),
    };
    if days.is_empty() && time.is_empty() {
        return None;
    }
    let mut ms = 0_i64;
    for (mut part, units) in [
        (days, &[('D', 86_400_000)][..]),
        (time, &[('H', 3_600_000), ('M', 60_000)]),
    ] {
        for (unit, unit_ms) in units {
            if let Some((number, rest)) = part.split_once(*unit) {
                let number: u32 = number.parse().ok()?;
                ms = ms.checked_add(i64::from(number).checked_mul(*unit_ms)?)?;
                part = rest;
            }
        }
        let seconds = part.strip_suffix('S').filter(|_| units.len() == 2);
        if let Some(seconds) = seconds {
            let is_number = seconds.bytes().all(|b| b.is_ascii_digit() || b == b'.');
            let seconds: f64 = seconds.parse().ok().filter(|_| is_number)?;
            ms = ms.checked_add((seconds * 1000.0) as i64)?;
        } else if !part.is_empty() {
            return None;
        }
    }
    Some(ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_iso_8601_durations() {
        let within = |text: &str| match format!("by_duration:{text}").parse() {
            Ok(OffsetReset::ByDuration(ms)) => Some(ms),
            _ => None,
        };
        assert_eq!(within("PT1H"), Some(3_600_000));
        assert_eq!(within("P2DT3H4M5.5S"), Some(183_845_500));
        assert_eq!(within("P1D"), Some(86_400_000));
        assert_eq!(within("PT0S"), Some(0));
        for invalid in [
            "", "P", "PT", "1H", "PT1", "P1H", "PT-1H", "PT1M1H", "PTinfS", "P1Y", "P1S",
        ] {
            assert_eq!(within(invalid), None, "{invalid}");
        }
        assert_eq!("latest".parse(), Ok(OffsetReset::Latest));
        assert_eq!("Earliest".parse(), Ok(OffsetReset::Earliest));
        assert!("none".parse::<OffsetReset>().is_err());
    }
}
