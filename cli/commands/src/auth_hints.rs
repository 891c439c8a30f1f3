//! Hints for connections that fail because of TLS or authentication.

use tidelog_client::Error;

/// Fragments of connection errors, each with its hint. The first match wins.
const CONNECT_HINTS: &[(&[&str], &str)] = &[
    (
        &["no bearer token"],
        "no broker was contacted, because authentication needs a token first",
    ),
    (
        &["speaks TLS"],
        "use --tls to enable TLS and --tls-ca FILE to trust the broker's CA; a \
         profile can store both (`tidelog profile add`)",
    ),
    (
        &["no Kafka listener"],
        "clients must use the port in the broker's `listeners`, 9092 by default",
    ),
    // Peer listeners and many TLS listeners also close the connection without a response.
    (
        &["reset by peer", "closed it"],
        "is that the port in the broker's `listeners`? If it uses TLS, add --tls or \
         --tls-ca FILE; if it requires authentication, add --sasl-user NAME and \
         --sasl-password-file FILE; or use a profile with these settings (--profile)",
    ),
    (
        &["alert: CertificateRequired"],
        "the broker requires a client certificate: pass --tls-certificate FILE and --tls-key \
         FILE, here or to `tidelog profile add`",
    ),
    (
        &["fatal alert"],
        "the broker rejected the client certificate; see its log for the reason",
    ),
    (
        &["when TLS began"],
        "if not, use the port of a TLS listener, or a profile without `tls`",
    ),
];

/// Hints for errors on an established connection.
const SESSION_HINTS: &[(&[&str], &str)] = &[(
    &["requires SASL authentication"],
    "authenticate with --sasl-user NAME and --sasl-password-file FILE, or with a profile that \
     has them (--profile)",
)];

/// Hints for failures to authenticate the client or the broker.
const AUTHENTICATION_HINTS: &[(&[&str], &str)] = &[
    (
        &[" was rejected: "],
        "this error comes from the identity provider; check --sasl-client and \
         --sasl-secret-file, or the profile",
    ),
    (
        &["invalid_token"],
        "the broker rejected the bearer token; see its log for the reason",
    ),
    (
        &["UnknownIssuer"],
        "the broker's certificate is signed by an unknown CA; if this is the right broker, \
         trust that CA with --tls-ca FILE",
    ),
    (
        &["not valid for name", "NotValidForName"],
        "connect to a host name in the broker's certificate, or skip host name verification \
         with --tls-any-host",
    ),
    (
        &[
            "certificate expired",
            "not valid yet",
            "Expired",
            "NotValidYet",
        ],
        "the broker needs a new certificate, or the client's or broker's clock is wrong",
    ),
    (
        &["the broker supports "],
        "select a supported mechanism with --sasl-mechanism",
    ),
    (
        &["fatal alert"],
        "the broker rejected the client certificate; see its log for the reason",
    ),
    (
        &["certificate"],
        "this concerns the broker's certificate; specify its CA with --tls-ca FILE",
    ),
    (
        &[""],
        "the broker rejected the credentials: check the user name and password in --sasl-user \
         and --sasl-password-file, or in the profile; `tidelog user password NAME` sets a new \
         password",
    ),
];

/// The hint for a TLS or authentication error, if there is one.
pub fn remedy(error: &Error) -> Option<&'static str> {
    let (message, remedies) = match error {
        Error::NoBroker { last, .. } => (last, CONNECT_HINTS),
        Error::Connection { reason, .. } => (reason, SESSION_HINTS),
        Error::Authentication { reason, .. } => (reason, AUTHENTICATION_HINTS),
        _ => return None,
    };
    let matches = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
    let found = remedies.iter().find(|(parts, _)| matches(parts));
    found.map(|(_, remedy)| *remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_errors_get_a_hint() {
        for (message, expected) in [
            (
                "one that speaks TLS, which this client is not configured for",
                "--tls to enable TLS",
            ),
            (
                "received fatal alert: CertificateRequired",
                "--tls-certificate FILE",
            ),
            (
                "received fatal alert: AccessDenied",
                "see its log for the reason",
            ),
            ("the broker closed it", "--sasl-user NAME"),
            (
                "the connection was closed when TLS began; does it speak TLS?",
                "a profile without `tls`",
            ),
        ] {
            let error = Error::NoBroker {
                addresses: "a:1".to_owned(),
                last: message.to_owned(),
            };
            let hint = remedy(&error).unwrap_or_default();
            assert!(hint.contains(expected), "{message}: {hint}");
        }
    }

    #[test]
    fn authentication_errors_get_a_hint() {
        for (message, expected) in [
            ("invalid peer certificate: UnknownIssuer", "--tls-ca FILE"),
            (
                "invalid peer certificate: certificate not valid for name \"b\"",
                "--tls-any-host",
            ),
            (
                "the broker supports PLAIN, not SCRAM-SHA-256",
                "--sasl-mechanism",
            ),
            (
                "{\"status\":\"invalid_token\"}",
                "rejected the bearer token",
            ),
            (
                "client \"app\" was rejected: invalid_client (no certificate)",
                "the identity provider",
            ),
            ("Authentication failed", "check the user name and password"),
        ] {
            let error = Error::Authentication {
                address: "a:1".into(),
                reason: message.to_owned(),
            };
            let hint = remedy(&error).unwrap_or_default();
            assert!(hint.contains(expected), "{message}: {hint}");
        }
    }
}
