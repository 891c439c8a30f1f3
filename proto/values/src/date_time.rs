//! Parses and formats dates and times (the RFC 3339 subset of ISO 8601).

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// Parses `YYYY-MM-DD` or `YYYY-MM-DDTHH:MM[:SS[.FFF]]` into milliseconds since the Unix epoch. The
/// time may be followed by `Z`, `+HH:MM` or `-HH:MM`, and a space may replace the `T`. A time
/// without an offset is UTC, as in `kafka-consumer-groups`. Returns `None` for any other text and
/// for dates and times that do not exist.
pub fn parse_ms(text: &str) -> Option<i64> {
    let in_utc = || {
        TimeZone::UTC
            .to_timestamp(text.parse::<DateTime>().ok()?)
            .ok()
    };
    let instant = text.parse::<Timestamp>().ok().or_else(in_utc)?;
    // Rounded down, also before 1970.
    Some(instant.as_nanosecond().div_euclid(1_000_000) as i64)
}

/// Formats a timestamp as `2026-12-20T13:30:00.000Z`. Returns `None` if the year has more than four
/// digits.
pub fn rfc3339(ms: i64) -> Option<String> {
    let instant = Timestamp::from_millisecond(ms).ok()?;
    Some(format!("{instant:.3}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_match_the_date_command() {
        for (text, ms) in [
            ("1970-01-01", 0),
            ("2000-02-29", 951_782_400_000),
            ("2001-03-01T00:00Z", 983_404_800_000),
            ("2026-11-25T13:30:36", 1_795_613_436_000),
            ("2026-11-25T13:30:36.5Z", 1_795_613_436_500),
            ("2026-11-25T15:30:36.123456+02:00", 1_795_613_436_123),
            ("2026-11-25T08:00:36-05:30", 1_795_613_436_000),
            ("1969-12-31T23:59:59Z", -1_000),
            ("2026-11-25 13:30:36", 1_795_613_436_000),
            // A leap second is treated as the preceding second.
            ("2016-12-31T23:59:60Z", 1_483_228_799_000),
        ] {
            assert_eq!(parse_ms(text), Some(ms), "{text}");
        }
    }

    #[test]
    fn invalid_times_are_rejected() {
        for text in [
            "",
            "2026",
            "2026-1-2",
            "2026-13-01",
            "2026-00-01",
            "2025-02-29",
            "1900-02-29",
            "2026-01-01-01",
            "2026-01-01T",
            "2026-01-01T24:00",
            "2026-01-01T10:60",
            "2026-01-01T1:00",
            "2026-01-01T10:00:00.",
            "2026-01-01T10:00:00.x",
            "２026-01-01",
        ] {
            assert_eq!(parse_ms(text), None, "{text}");
        }
    }

    #[test]
    fn a_time_round_trips() {
        let text = "2026-11-25T13:30:36.120Z";
        assert_eq!(parse_ms(text), Some(1_795_613_436_120));
        assert_eq!(rfc3339(1_795_613_436_120).as_deref(), Some(text));
        assert_eq!(rfc3339(i64::MAX), None);
    }
}
