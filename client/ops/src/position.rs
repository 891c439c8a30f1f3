//! Parses user-supplied positions in a partition and resolves them to offsets.

use crate::Offsets;
use crate::boxed;
use tidelog_client::{Admin, Consumer, Result, StartPosition, TopicPartition};
use tidelog_values::clock::now_ms;
use tidelog_values::date_time;
use tidelog_values::position::{Position as Parsed, parse_position};

/// Values in this range, read as milliseconds, fall in the years 2001 to 2286.
const MS_LIKE: std::ops::Range<i64> = 1_000_000_000_000..10_000_000_000_000;
/// The same years in seconds, as printed by `date +%s`. Read as milliseconds, they fall in early
/// 1970.
const SECONDS_LIKE: std::ops::Range<i64> = 1_000_000_000..10_000_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    At(StartPosition),
    /// `+N`.
    Forward(i64),
    /// `-N`.
    Back(i64),
    /// Milliseconds before now.
    Ago(i64),
}

/// Parses a position. A time may also have the form in which the console prints it, with `UTC` or
/// a zone such as `GMT+9` at its end.
///
/// # Errors
/// Fails with a message that lists the accepted forms.
pub fn position(text: &str) -> Result<Position, String> {
    let parsed = match printed_time(text) {
        Some(ms) => Parsed::Time(ms),
        None => parse_position(text)?,
    };
    Ok(match parsed {
        Parsed::Earliest => Position::At(StartPosition::Earliest),
        Parsed::Latest => Position::At(StartPosition::Latest),
        Parsed::Offset(offset) => Position::At(StartPosition::Offset(offset)),
        Parsed::Time(ms) => Position::At(StartPosition::Timestamp(ms)),
        Parsed::Forward(count) => Position::Forward(count),
        Parsed::Back(count) => Position::Back(count),
        Parsed::Ago(ms) => Position::Ago(ms),
    })
}

/// Parses a date or a time as [`position`] does, to milliseconds since the Unix epoch.
pub fn date_ms(text: &str) -> Option<i64> {
    printed_time(text).or_else(|| date_time::parse_ms(text))
}

/// Parses `2026-12-20 13:30:00 UTC` or `2026-12-20 19:00 GMT+5:30`.
fn printed_time(text: &str) -> Option<i64> {
    let (time, zone) = text.rsplit_once(' ')?;
    let zone = zone.to_ascii_uppercase();
    let offset = match zone.strip_prefix("UTC").or(zone.strip_prefix("GMT"))? {
        "" => "Z".to_owned(),
        offset => {
            let (sign, rest) = offset.split_at_checked(1)?;
            let (hours, minutes) = rest.split_once(':').unwrap_or((rest, "00"));
            (matches!(sign, "+" | "-") && !hours.is_empty())
                .then(|| format!("{sign}{hours:0>2}:{minutes}"))?
        }
    };
    let midnight = if time.contains(':') { "" } else { " 00:00" };
    date_time::parse_ms(&format!("{time}{midnight}{offset}")).filter(|&ms| ms >= 0)
}

impl Position {
    /// Milliseconds since the Unix epoch, if the position is a time or an age.
    pub fn time_ms(self) -> Option<i64> {
        match self {
            Position::At(StartPosition::Timestamp(ms)) => Some(ms.max(0)),
            Position::Ago(ms) => Some(now_ms().saturating_sub(ms).max(0)),
            _ => None,
        }
    }
}

/// The timestamp `ms` milliseconds ago. It is clamped to 0, because negative timestamps have
/// special meanings for brokers.
pub fn ago(ms: i64) -> StartPosition {
    StartPosition::Timestamp((now_ms() - ms).max(0))
}

/// Resolves `position` to an offset in each partition. `-N` counts back from the end, but not past
/// the log start offset.
///
/// # Errors
/// Fails if a partition's leader does not respond.
pub async fn find(
    consumer: &Consumer,
    topic_partitions: &[TopicPartition],
    position: Position,
) -> Result<Offsets> {
    let look_up = |requests| consumer.offsets(requests);
    resolve(topic_partitions, position, look_up).await
}

/// Like [`find`], but with `read_committed` isolation and without a consumer.
///
/// # Errors
/// Fails if a partition's leader does not respond.
#[boxed]
pub async fn find_committed(
    admin: &Admin,
    topic_partitions: &[TopicPartition],
    position: Position,
) -> Result<Offsets> {
    let look_up = |requests| admin.committed_offsets(requests);
    resolve(topic_partitions, position, look_up).await
}

/// Like [`find_committed`], but a partition ends at its high watermark.
///
/// # Errors
/// Fails if a partition's leader does not respond.
#[boxed]
pub async fn find_uncommitted(
    admin: &Admin,
    topic_partitions: &[TopicPartition],
    position: Position,
) -> Result<Offsets> {
    let look_up = |requests| admin.offsets(requests);
    resolve(topic_partitions, position, look_up).await
}

async fn resolve<F: Future<Output = Result<Vec<(String, i32, i64)>>>>(
    topic_partitions: &[TopicPartition],
    position: Position,
    look_up: impl Fn(Vec<(String, i32, StartPosition)>) -> F,
) -> Result<Offsets> {
    let mut results = Vec::new();
    for start in lookups(position) {
        let found = look_up(requests(topic_partitions, start)).await?;
        results.push(by_partition(found));
    }
    Ok(combine(position, results))
}

/// The offset lookups needed to resolve a position.
fn lookups(position: Position) -> Vec<StartPosition> {
    match position {
        Position::At(start) => vec![start],
        Position::Ago(ms) => vec![ago(ms)],
        // There is no current offset to count from, so `+N` is the absolute offset N.
        Position::Forward(offset) => vec![StartPosition::Offset(offset)],
        Position::Back(_) => vec![StartPosition::Earliest, StartPosition::Latest],
    }
}

/// Combines the results of the [`lookups`] into offsets.
fn combine(position: Position, mut results: Vec<Offsets>) -> Offsets {
    let mut found = results.pop().unwrap_or_default();
    if let (Position::Back(count), Some(first)) = (position, results.pop()) {
        for (item, offset) in &mut found {
            let log_start = first.get(item).copied().unwrap_or(0);
            *offset = offset.saturating_sub(count).max(log_start);
        }
    }
    found
}

fn requests(
    topic_partitions: &[TopicPartition],
    start: StartPosition,
) -> Vec<(String, i32, StartPosition)> {
    let topic_partitions = topic_partitions.iter();
    topic_partitions
        .map(|item| (item.topic.to_string(), item.partition, start))
        .collect()
}

fn by_partition(found: Vec<(String, i32, i64)>) -> Offsets {
    let found = found.into_iter();
    found
        .map(|(topic, partition, offset)| (TopicPartition::new(topic, partition), offset))
        .collect()
}

/// A hint for an out-of-range offset that looks like a timestamp.
pub fn time_hint(offset: i64) -> Option<String> {
    let time = date_time::rfc3339(offset).filter(|_| MS_LIKE.contains(&offset))?;
    Some(format!(
        "it looks like milliseconds since 1970; to specify the time {time}, write @{offset}"
    ))
}

/// A hint for a timestamp in 1970 that looks like seconds given instead of milliseconds.
pub fn seconds_hint(position: Position) -> Option<String> {
    let ms = match position {
        Position::At(StartPosition::Timestamp(ms)) if SECONDS_LIKE.contains(&ms) => ms,
        _ => return None,
    };
    let (read, meant) = (date_time::rfc3339(ms)?, date_time::rfc3339(ms * 1000)?);
    Some(format!(
        "@{ms} is {read}, in milliseconds; for {meant} write @{ms}000"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_every_form_of_position() {
        let at_time = |ms| Position::At(StartPosition::Timestamp(ms));
        for (text, expected) in [
            ("earliest", Position::At(StartPosition::Earliest)),
            ("Beginning", Position::At(StartPosition::Earliest)),
            ("LATEST", Position::At(StartPosition::Latest)),
            ("end", Position::At(StartPosition::Latest)),
            ("Now", Position::Ago(0)),
            ("17", Position::At(StartPosition::Offset(17))),
            // A number is an offset, even if it looks like a date without dashes.
            ("20261220", Position::At(StartPosition::Offset(20_261_220))),
            ("+17", Position::Forward(17)),
            ("-17", Position::Back(17)),
            ("Start", Position::At(StartPosition::Earliest)),
            ("@17", at_time(17)),
            ("2026-12-20", at_time(1_797_724_800_000)),
            ("2026-11-25T14:30:36+01:00", at_time(1_795_613_436_000)),
            ("2026-11-25 13:30:36.120 UTC", at_time(1_795_613_436_120)),
            ("2026-11-25 22:30:36 GMT+9", at_time(1_795_613_436_000)),
            ("2026-11-25 10:00:36 GMT-3:30", at_time(1_795_613_436_000)),
            ("2026-12-20 utc", at_time(1_797_724_800_000)),
            ("5m", Position::Ago(300_000)),
            ("1h30m", Position::Ago(5_400_000)),
            ("1w", Position::Ago(604_800_000)),
        ] {
            assert_eq!(position(text), Ok(expected), "{text}");
        }
        for wrong in [
            "",
            "x",
            "--1",
            "@-1",
            "@",
            "+",
            "-",
            "h",
            "-2h",
            "1969-12-31",
            "2026-11-25 13:30 EST",
            "2026-11-25 13:30 GMT+",
            "2026-11-25 13:30+01:00 UTC",
            "99999999999999999d",
            "9223372036854775808",
        ] {
            let message = position(wrong).unwrap_err();
            assert!(message.contains("2026-12-20"), "{message}");
        }
    }

    #[test]
    fn only_offsets_that_look_like_timestamps_get_a_hint() {
        let hint = time_hint(1_797_748_463_727).unwrap();
        assert!(hint.ends_with("@1797748463727"), "{hint}");
        assert!(hint.contains("2026-12-20T"), "{hint}");
        assert_eq!(time_hint(1_797_748_463), None);
    }

    #[test]
    fn timestamps_in_seconds_get_a_hint() {
        let hint = |text| seconds_hint(position(text).unwrap());
        let message = hint("@1797748463").unwrap();
        assert!(
            message.starts_with("@1797748463 is 1970-01-21T"),
            "{message}"
        );
        assert!(message.ends_with("write @1797748463000"), "{message}");
        for right in [
            "@1797748463000",
            "@17",
            "1797748463",
            "-5",
            "1h",
            "2026-12-20",
            "@9223372036854775807",
        ] {
            assert_eq!(hint(right), None, "{right}");
        }
    }

    #[test]
    fn the_last_records_are_counted_from_the_end() {
        let of = |offset| Offsets::from([(TopicPartition::new("t", 0), offset)]);
        assert_eq!(combine(Position::Back(3), vec![of(2), of(9)]), of(6));
        assert_eq!(combine(Position::Back(8), vec![of(2), of(9)]), of(2));
        assert_eq!(combine(Position::Ago(8), vec![of(5)]), of(5));
    }

    #[test]
    fn a_time_ago_is_never_before_1970() {
        assert_eq!(ago(i64::MAX), StartPosition::Timestamp(0));
    }

    /// How the first releases of `group reset-offsets --to` and `consume --offset` parsed a
    /// position.
    fn released(text: &str, of_consume: bool) -> Option<Position> {
        let number = |text: &str| text.parse::<i64>().ok().filter(|&n| n >= 0);
        let at = |start| Some(Position::At(start));
        match text {
            "earliest" => return at(StartPosition::Earliest),
            "latest" => return at(StartPosition::Latest),
            "beginning" if of_consume => return at(StartPosition::Earliest),
            "end" if of_consume => return at(StartPosition::Latest),
            _ => {}
        }
        if let Some(time) = text.strip_prefix('@') {
            return at(StartPosition::Timestamp(number(time)?));
        }
        if let Some(less) = text.strip_prefix('-') {
            return Some(Position::Back(number(less)?));
        }
        if of_consume {
            return at(StartPosition::Offset(number(text)?));
        }
        if let Some(more) = text.strip_prefix('+') {
            return Some(Position::Forward(number(more)?));
        }
        let units = [
            ("s", 1_000),
            ("m", 60_000),
            ("h", 3_600_000),
            ("d", 86_400_000),
        ];
        for (unit, ms) in units {
            if let Some(count) = text.strip_suffix(unit) {
                return Some(Position::Ago(number(count)?.checked_mul(ms)?));
            }
        }
        match number(text) {
            Some(offset) => at(StartPosition::Offset(offset)),
            None => at(StartPosition::Timestamp(
                date_time::parse_ms(text).filter(|&ms| ms >= 0)?,
            )),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn previously_accepted_positions_keep_their_meaning(
            text in "[-@+]?[0-9]{0,14}[smhdw]?|[a-z]{0,8}|[-+@0-9a-zT:.]{0,12}\
                     |(19[78]|20[0-9])[0-9]-[01][0-9]-[0-3][0-9](T[0-2][0-9]:[0-5][0-9](Z|[+-]0[0-9]:00)?)?"
        ) {
            let read = position(&text).ok();
            if let Some(item) = released(&text, false) {
                prop_assert_eq!(read, Some(item), "{}", text);
            }
            match (released(&text, true), read) {
                // `consume` has always read `+N` as the absolute offset N.
                (Some(Position::At(StartPosition::Offset(n))), Some(Position::Forward(read))) => {
                    prop_assert_eq!(n, read);
                }
                (Some(item), read) => prop_assert_eq!(read, Some(item), "{}", text),
                (None, _) => {}
            }
        }
    }
}
