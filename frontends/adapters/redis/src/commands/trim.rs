//! The command `XTRIM`, and the trimming options that `XADD` shares with it.

use crate::arguments::{Arguments, id};
use crate::context::Context;
use crate::error::{Result, failure, unknown_count};
use crate::reply::Reply;
use tidelog_messaging::{EntryId, Stream, StreamAccess, Trim};

/// The number of entries in each step of an approximate trim (`~`), which is the default size of a
/// node in Redis.
const NODE_ENTRIES: i64 = 100;

#[derive(Clone, Copy, PartialEq)]
enum Threshold {
    Length(i64),
    First(EntryId),
}

#[derive(Clone, Copy, Default, PartialEq)]
pub struct Trimming {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<i64>,
}

fn non_negative(arguments: &mut Arguments, option: &str) -> Result<i64> {
    Some(arguments.integer()?)
        .filter(|number| *number >= 0)
        .ok_or_else(|| failure(format!("The {option} argument must be >= 0.")))
}

impl Trimming {
    /// Reads the next option if it is a trimming option, and returns whether it was.
    pub fn accept(&mut self, arguments: &mut Arguments) -> Result<bool> {
        let is_length = arguments.accept("maxlen");
        if is_length || arguments.accept("minid") {
            if self.is_set() {
                return Err(failure(
                    "syntax error, MAXLEN and MINID options at the same time are not compatible",
                ));
            }
            self.is_approximate = !arguments.accept("=") && arguments.accept("~");
            self.threshold = Some(match is_length {
                true => Threshold::Length(non_negative(arguments, "MAXLEN")?),
                false => Threshold::First(id(arguments.take()?)?),
            });
        } else if arguments.accept("limit") {
            self.limit = Some(non_negative(arguments, "LIMIT")?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    pub fn check(self) -> Result<()> {
        let missing = match self.limit {
            Some(_) if !self.is_set() => "specifying a trimming strategy",
            Some(_) if !self.is_approximate => "the special ~ option",
            _ => return Ok(()),
        };
        Err(failure(format!(
            "syntax error, LIMIT cannot be used without {missing}"
        )))
    }

    pub fn is_set(self) -> bool {
        self.threshold.is_some()
    }

    /// Trims the stream for a number of equal commands, as if it ended at the offset `end`. Returns
    /// the number of removed entries, if that is known.
    pub async fn apply(
        self,
        context: &Context,
        stream: &Stream,
        end: i64,
        commands: usize,
        is_counted: bool,
    ) -> Result<Option<i64>> {
        let before = match self.threshold {
            Some(Threshold::Length(length)) if length < end => end - length,
            Some(Threshold::First(id)) => context.offsets_from(stream, id).await?.start.min(end),
            _ => return Ok(Some(0)),
        };
        let trim = Trim {
            before,
            kept: match self.threshold {
                Some(Threshold::Length(length)) => length,
                _ => 0,
            },
            granularity: if self.is_approximate { NODE_ENTRIES } else { 1 },
            limit: self.limit.unwrap_or(0).saturating_mul(commands as i64),
            call_id: None,
        };
        Ok(context.core().trim(stream, trim, is_counted).await?)
    }
}

pub async fn trim(context: &Context, mut arguments: Arguments<'_>) -> Result<Reply> {
    let (key, mut trimming) = (arguments.take()?, Trimming::default());
    while trimming.accept(&mut arguments)? {}
    arguments.finish()?;
    trimming.check()?;
    let Some(stream) = context.open(key, StreamAccess::Delete).await? else {
        return Ok(Reply::Integer(0));
    };
    let end = context.core().offsets(stream.log()).await?.end;
    trimming
        .apply(context, &stream, end, 1, true)
        .await?
        .map(Reply::Integer)
        .ok_or_else(unknown_count)
}
