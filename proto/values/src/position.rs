//! Places in a partition as people name them: one reader for commands and pages, so that what is
//! learnt with one holds for the others.

use crate::date_time;
use crate::units::duration_ms;

/// What the reader takes, for messages.
const FORMS: &str = "give earliest, latest, now, an offset, -N, a time such as 2026-12-20 or \
                     2026-12-20T13:30:00+01:00, @MILLISECONDS since 1970, or a time ago such as 5m, \
                     1h30m or 7d";

/// A place in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Place {
    /// The first record that is kept.
    Earliest,
    /// After the last record.
    Latest,
    /// 0 or more.
    Offset(i64),
    /// Milliseconds since 1970.
    Time(i64),
    /// `+N`.
    Forward(i64),
    /// `-N`.
    Back(i64),
    /// Milliseconds before now.
    Ago(i64),
}

/// Reads one. Words are taken in any case; a number is always an offset.
///
/// # Errors
/// When it names none: what does.
pub fn place(text: &str) -> Result<Place, String> {
    let number = |text: &str| text.parse::<i64>().ok().filter(|&number| number >= 0);
    let after = |sign: char| number(text.strip_prefix(sign)?);
    let word = match text.to_ascii_lowercase().as_str() {
        "earliest" | "beginning" | "start" => Some(Place::Earliest),
        "latest" | "end" => Some(Place::Latest),
        "now" => Some(Place::Ago(0)),
        _ => None,
    };
    let time = || date_time::parse_ms(text).filter(|&ms| ms >= 0);
    word.or_else(|| after('+').map(Place::Forward))
        .or_else(|| after('-').map(Place::Back))
        .or_else(|| after('@').map(Place::Time))
        .or_else(|| number(text).map(Place::Offset))
        .or_else(|| duration_ms(text).ok().map(Place::Ago))
        .or_else(|| time().map(Place::Time))
        .ok_or_else(|| format!("it names no place; {FORMS}"))
}
