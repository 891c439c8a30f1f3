//! The messages of the API, and their two encodings.

pub mod framing;
#[rustfmt::skip]
mod generated;
pub mod json;
pub mod outline;
#[cfg(test)]
mod tests;

pub use generated::*;
pub use prost_reflect::prost_types::{Any, Duration, FieldMask, Timestamp};

/// A stand-in for `google.protobuf.Struct`, which only the settings of unsupported features use.
/// Decoding skips its content.
pub type Struct = ();

pub fn timestamp(ms: i64) -> Timestamp {
    // The time is clamped, because Kafka producers choose their timestamps, and clients reject
    // those after the year 9999.
    let ms = ms.clamp(0, 253_402_300_799_999);
    Timestamp {
        seconds: ms / 1000,
        nanos: (ms % 1000) as i32 * 1_000_000,
    }
}

/// Converts a timestamp to milliseconds. It rounds up, so that a message that was published before
/// the time is also before the result.
pub fn timestamp_ms(time: Timestamp) -> i64 {
    let fraction_ms = (i64::from(time.nanos) + 999_999).div_euclid(1_000_000);
    time.seconds
        .saturating_mul(1000)
        .saturating_add(fraction_ms)
}

pub fn duration_ms(Duration { seconds, nanos }: Duration) -> i64 {
    timestamp_ms(Timestamp { seconds, nanos })
}
