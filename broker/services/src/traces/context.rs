//! Trace contexts.

use ring::digest::{self, SHA256};
use uuid::Uuid;

/// The record header that carries the trace context.
pub const TRACEPARENT: &str = "traceparent";

pub type TraceId = [u8; 16];
pub type SpanId = [u8; 8];

/// Identifies a span, as in W3C Trace Context.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Context {
    pub trace: TraceId,
    pub span: SpanId,
    pub is_sampled: bool,
}

impl Context {
    /// Parses `VERSION-TRACE-SPAN-FLAGS`. Returns `None` if it is invalid.
    pub fn parse(header: &[u8]) -> Option<Context> {
        let mut parts = header.split(|byte| *byte == b'-');
        let [version]: [u8; 1] = hex(parts.next()?)?;
        let (trace, span) = (hex(parts.next()?)?, hex(parts.next()?)?);
        let [flags]: [u8; 1] = hex(parts.next()?)?;
        // Later versions may append fields.
        let is_complete = parts.next().is_none() || version > 0;
        let is_valid = version != 0xff && trace != TraceId::default() && span != SpanId::default();
        (is_complete && is_valid).then_some(Context {
            trace,
            span,
            is_sampled: flags & 1 == 1,
        })
    }

    /// The root span of a new, random trace.
    pub fn new_root() -> Context {
        Context {
            trace: *Uuid::new_v4().as_bytes(),
            span: new_span_id(),
            is_sampled: true,
        }
    }

    /// The root span for a batch whose records have no trace context. It is derived from the
    /// batch's position, so that every broker that serves the batch continues the same trace.
    pub fn of_position(topic: Uuid, partition: i32, offset: i64) -> Context {
        let mut position = digest::Context::new(&SHA256);
        position.update(topic.as_bytes());
        position.update(&partition.to_be_bytes());
        position.update(&offset.to_be_bytes());
        let position = position.finish();
        let (mut trace, mut span) = (TraceId::default(), SpanId::default());
        trace.copy_from_slice(&position.as_ref()[..16]);
        span.copy_from_slice(&position.as_ref()[16..24]);
        Context {
            trace,
            span,
            is_sampled: true,
        }
    }
}

/// A random span id.
pub fn new_span_id() -> SpanId {
    let (_, random) = Uuid::new_v4().as_u64_pair();
    random.to_be_bytes()
}

/// Decodes exactly `N` bytes from lower-case hex digits.
fn hex<const N: usize>(text: &[u8]) -> Option<[u8; N]> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    if text.len() != 2 * N {
        return None;
    }
    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(text.chunks(2)) {
        *byte = (digit(pair[0])? << 4) | digit(pair[1])?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    const EXAMPLE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn parses_the_w3c_example() {
        let context = Context::parse(EXAMPLE.as_bytes()).expect("valid");
        assert_eq!(context.trace[..2], [0x4b, 0xf9]);
        assert_eq!(context.span, [0, 0xf0, 0x67, 0xaa, 0x0b, 0xa9, 0x02, 0xb7]);
        assert!(context.is_sampled);
        let not_sampled = EXAMPLE.replace("-01", "-00");
        assert!(
            !Context::parse(not_sampled.as_bytes())
                .expect("valid")
                .is_sampled
        );
        let later = EXAMPLE.replacen("00", "01", 1) + "-more";
        assert!(Context::parse(later.as_bytes()).is_some());
    }

    #[test]
    fn rejects_invalid_headers() {
        for invalid in [
            "",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0000000000000000-01",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-x",
            "00-4bf92f3577b34da6a3ce929d0e0e473-600f067aa0ba902b7-01",
        ] {
            assert_eq!(Context::parse(invalid.as_bytes()), None, "{invalid}");
        }
    }
}
