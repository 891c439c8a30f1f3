//! Recognizes non-Kafka listeners by their first bytes, so that connecting to the wrong port
//! reports the protocol instead of an absurd response size.

use crate::error_kind::{ErrorKind, Failure};

/// Identifies the server that sent these bytes in place of a Kafka response length.
pub(crate) fn recognize(start: [u8; 4]) -> Option<Failure> {
    let (server, kind) = match &start {
        b"HTTP" => ("an HTTP server", ErrorKind::OtherProtocol),
        b"SSH-" => ("an SSH server", ErrorKind::OtherProtocol),
        b"INFO" => ("a NATS server", ErrorKind::OtherProtocol),
        // A TLS alert, sent in response to plaintext.
        [0x15, 3, _, _] => (
            "one that speaks TLS, which this client is not configured for",
            ErrorKind::TlsRequired,
        ),
        _ => return None,
    };
    let reason = format!("that is no Kafka listener but {server}");
    Some(Failure::new(reason, kind))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_protocols_are_recognized_by_their_first_bytes() {
        let reason = |start: &[u8; 4]| recognize(*start).unwrap().reason;
        assert!(reason(b"HTTP").ends_with("an HTTP server"));
        assert!(reason(b"INFO").ends_with("a NATS server"));
        assert!(reason(&[0x15, 3, 3, 0]).contains("TLS"));
        assert!(recognize([0, 0, 1, 0]).is_none());
    }
}
