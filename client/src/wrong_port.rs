//! Recognizes non-Kafka listeners by their first bytes, so that connecting to the wrong port
//! reports the protocol instead of an absurd response size.

/// Identifies the server that sent these bytes in place of a Kafka response length.
pub(crate) fn server_kind(start: [u8; 4]) -> Option<&'static str> {
    match &start {
        b"HTTP" => Some("an HTTP server"),
        b"SSH-" => Some("an SSH server"),
        b"INFO" => Some("a NATS server"),
        // A TLS alert, sent in response to plaintext.
        [0x15, 3, _, _] => Some("one that speaks TLS, which this client is not configured for"),
        _ => None,
    }
}

/// The error text for a connection to the given kind of server.
pub(crate) fn reason(server_kind: &str) -> String {
    format!("that is no Kafka listener but {server_kind}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_protocols_are_recognized_by_their_first_bytes() {
        let known = |start: &[u8; 4]| server_kind(*start).unwrap_or_default();
        assert_eq!(known(b"HTTP"), "an HTTP server");
        assert_eq!(known(b"INFO"), "a NATS server");
        assert!(known(&[0x15, 3, 3, 0]).contains("TLS"));
        assert_eq!(known(&[0, 0, 1, 0]), "");
    }
}
