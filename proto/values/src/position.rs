//! Parses positions in a partition. Commands and console pages share this parser, so they accept
//! the same syntax.

use crate::date_time;
use crate::units::duration_ms;

/// The accepted forms, for error messages.
const FORMS: &str = "use earliest, latest, now, an offset, -N, a time such as 2026-12-20 or \
     2026-12-20T13:30:00+01:00, @MILLISECONDS since 1970, or a time ago such as 5m, 1h30m or 7d";

/// A position in a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// The first retained record.
    Earliest,
    /// After the last record.
    Latest,
    /// An absolute offset, 0 or greater.
    Offset(i64),
    /// A timestamp in milliseconds since the Unix epoch.
    Time(i64),
    /// `+N`.
    Forward(i64),
    /// `-N`.
    Back(i64),
    /// Milliseconds before now.
    Ago(i64),
}

/// Parses a position. Keywords are case-insensitive; a plain number is always an offset.
///
/// # Errors
/// Returns a message that lists the accepted forms.
pub fn parse_position(text: &str) -> Result<Position, String> {
    let number = |text: &str| text.parse::<i64>().ok().filter(|&number| number >= 0);
    let after = |sign: char| number(text.strip_prefix(sign)?);
    let keyword = match text.to_ascii_lowercase().as_str() {
        "earliest" | "beginning" | "start" => Some(Position::Earliest),
        "latest" | "end" => Some(Position::Latest),
        "now" => Some(Position::Ago(0)),
        _ => None,
    };
    let time = || date_time::parse_ms(text).filter(|&ms| ms >= 0);
    keyword
        .or_else(|| after('+').map(Position::Forward))
        .or_else(|| after('-').map(Position::Back))
        .or_else(|| after('@').map(Position::Time))
        .or_else(|| number(text).map(Position::Offset))
        .or_else(|| duration_ms(text).ok().map(Position::Ago))
        .or_else(|| time().map(Position::Time))
        .ok_or_else(|| format!("invalid position; {FORMS}"))
}
