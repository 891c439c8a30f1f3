//! The framing of gRPC, in which each message follows a compression flag and a length of four
//! bytes.

use crate::status::{Result, Status, invalid};
use bytes::{Buf as _, Bytes, BytesMut};
use flate2::bufread::GzDecoder;
use std::io::Read as _;
use std::time::Duration;

const PREFIX_BYTES: usize = 5;

pub fn frame(message: &[u8]) -> Bytes {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message]
        .concat()
        .into()
}

pub fn too_large(bytes_max: usize) -> Status {
    invalid(format!(
        "the request exceeds the limit of {bytes_max} bytes"
    ))
}

/// Returns whether the first message of the buffer is complete and compressed.
pub fn has_compressed_message(buffer: &[u8]) -> bool {
    match buffer.split_first_chunk::<PREFIX_BYTES>() {
        Some((&[1, ref length @ ..], rest)) => rest.len() >= u32::from_be_bytes(*length) as usize,
        _ => false,
    }
}

/// Removes the first message from the buffer, if it is complete. The limit applies before and after
/// decompression.
pub fn take_message(buffer: &mut BytesMut, bytes_max: usize) -> Result<Option<Bytes>> {
    let Some(&[flag, ref length @ ..]) = buffer.first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if length > bytes_max {
        return Err(too_large(bytes_max));
    }
    if buffer.len() < PREFIX_BYTES + length {
        return Ok(None);
    }
    buffer.advance(PREFIX_BYTES);
    let message = buffer.split_to(length).freeze();
    match flag {
        0 => Ok(Some(message)),
        1 => gunzip(&message, bytes_max).map(Some),
        _ => Err(invalid("the compression flag must be 0 or 1")),
    }
}

pub fn gunzip(compressed: &[u8], bytes_max: usize) -> Result<Bytes> {
    let mut plain = Vec::new();
    match GzDecoder::new(compressed)
        .take(bytes_max as u64 + 1)
        .read_to_end(&mut plain)
    {
        Ok(length) if length <= bytes_max => Ok(plain.into()),
        Ok(_) => Err(too_large(bytes_max)),
        Err(error) => Err(invalid(format!("the request is not valid gzip: {error}"))),
    }
}

/// Parses the header `grpc-timeout`.
pub fn timeout(text: &str) -> Option<Duration> {
    let (amount, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(amount.parse().ok()?)
}
