//! Reads the arguments that say where a consumer starts to read a stream, and which messages it
//! wants.

use super::Arguments;
use crate::error::Exception;
use std::sync::Arc;
use tidelog_messaging::catalog::age_ms;
use tidelog_messaging::{StreamFilter, StreamStart, Value};
use tidelog_values::clock::now_ms;

pub const STREAM_OFFSET: &str = "x-stream-offset";
const STREAM_FILTER: &str = "x-stream-filter";

pub fn stream_start(arguments: Arguments<'_>) -> Result<StreamStart, Exception> {
    let Some(value) = arguments.get(STREAM_OFFSET) else {
        return Ok(StreamStart::Next);
    };
    let start = match (value, value.as_str()) {
        (Value::Timestamp(ms), _) => Some(StreamStart::Time(*ms)),
        (_, Some("first")) => Some(StreamStart::First),
        (_, Some("last")) => Some(StreamStart::Last),
        (_, Some("next")) => Some(StreamStart::Next),
        (_, Some(age)) => {
            age_ms(age).map(|ms| StreamStart::Time(now_ms().saturating_sub_unsigned(ms).max(0)))
        }
        _ => value
            .as_integer()
            .filter(|offset| *offset >= 0)
            .map(StreamStart::Offset),
    };
    let expected = "expected first, last, next, an offset, a timestamp or an age";
    start.ok_or_else(|| arguments.invalid(STREAM_OFFSET, expected))
}

pub fn stream_filter(arguments: Arguments<'_>) -> Result<Option<Arc<StreamFilter>>, Exception> {
    let Some(values) = arguments.get(STREAM_FILTER) else {
        return Ok(None);
    };
    match StreamFilter::new(values, arguments.flag("x-stream-match-unfiltered")?) {
        Ok(filter) => Ok(Some(Arc::new(filter))),
        Err(error) => Err(arguments.invalid(STREAM_FILTER, &error.to_string())),
    }
}
