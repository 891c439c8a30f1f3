//! What to change when there is no connection because of TLS or a login.

use tidelog_client::Error;

/// Parts of what a failed connection says, and what to do then. The first that fits counts.
const OF_CONNECTIONS: &[(&[&str], &str)] = &[
    (
        &["no bearer token"],
        "no broker was asked, as the login needs a token first",
    ),
    (
        &["speaks TLS"],
        "--tls encrypts, and --tls-authorities FILE names who signs the broker's certificate; a \
         profile keeps both (`tidelog profile add`)",
    ),
    (
        &["no Kafka listener"],
        "clients use the port of the broker's `listeners`, 9092 unless it is set",
    ),
    // So do listeners for other brokers, and many that speak TLS, without a word.
    (
        &["reset by peer", "closed it"],
        "is that the port of the broker's `listeners`? If it speaks TLS, add --tls or \
         --tls-authorities FILE; if it wants a login, --sasl-user NAME and --sasl-password-file \
         FILE; or name a profile that has them (--profile)",
    ),
    (
        &["alert: CertificateRequired"],
        "it lets in who shows a certificate: give one by --tls-certificate FILE and --tls-key FILE, \
         here or to `tidelog profile add`",
    ),
    (
        &["fatal alert"],
        "it refuses the certificate of the profile, and its log says why",
    ),
    (
        &["when TLS began"],
        "if not, name the port of a listener that does, or a profile without `tls`",
    ),
];

/// The same of a connection that was there.
const OF_SESSIONS: &[(&[&str], &str)] = &[(
    &["wants a login"],
    "--sasl-user NAME and --sasl-password-file FILE log in, and so does a profile that has them \
     (--profile)",
)];

/// The same of a broker or a client that does not believe the other.
const OF_NAMES: &[(&[&str], &str)] = &[
    (
        &[" is refused: "],
        "that says the identity provider; --sasl-client and --sasl-secret-file, or the profile, say \
         who asks it",
    ),
    (
        &["invalid_token"],
        "the broker does not take the bearer token, and its log says why",
    ),
    (
        &["UnknownIssuer"],
        "this client does not know who signed the broker's certificate; if it is the right broker, \
         name that authority by --tls-authorities FILE",
    ),
    (
        &["not valid for name", "NotValidForName"],
        "connect to a name that the broker's certificate has; --tls-any-host takes it for any",
    ),
    (
        &[
            "certificate expired",
            "not valid yet",
            "Expired",
            "NotValidYet",
        ],
        "the broker needs a new certificate, or one of the two clocks is wrong",
    ),
    (
        &["the broker takes "],
        "--sasl-mechanism names one that it takes",
    ),
    (
        &["fatal alert"],
        "the broker refuses this client's certificate, and its log says why",
    ),
    (
        &["certificate"],
        "that is the broker's certificate; --tls-authorities FILE names who signs it",
    ),
    (
        &[""],
        "the broker refuses the login: are name and password right? --sasl-user and \
         --sasl-password-file give them, or the profile; `tidelog user password NAME` sets a new \
         one",
    ),
];

/// What to change, if that is what the error is about.
pub fn remedy(error: &Error) -> Option<&'static str> {
    let (said, remedies) = match error {
        Error::NoBroker { last, .. } => (last, OF_CONNECTIONS),
        Error::Connection { reason, .. } => (reason, OF_SESSIONS),
        Error::Authentication { reason, .. } => (reason, OF_NAMES),
        _ => return None,
    };
    let fits = |parts: &[&str]| parts.iter().any(|part| said.contains(part));
    let found = remedies.iter().find(|(parts, _)| fits(parts));
    found.map(|(_, remedy)| *remedy)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_gets_no_connection_is_told_what_to_change() {
        for (said, expected) in [
            (
                "one that speaks TLS, which this client is not set to",
                "--tls encrypts",
            ),
            (
                "received fatal alert: CertificateRequired",
                "--tls-certificate FILE",
            ),
            ("received fatal alert: AccessDenied", "its log says why"),
            ("the broker closed it", "--sasl-user NAME"),
            (
                "the connection was closed when TLS began; does it speak TLS?",
                "a profile without `tls`",
            ),
        ] {
            let error = Error::NoBroker {
                addresses: "a:1".to_owned(),
                last: said.to_owned(),
            };
            let told = remedy(&error).unwrap_or_default();
            assert!(told.contains(expected), "{said}: {told}");
        }
    }

    #[test]
    fn who_is_not_believed_is_told_by_whom() {
        for (said, expected) in [
            (
                "invalid peer certificate: UnknownIssuer",
                "--tls-authorities FILE",
            ),
            (
                "invalid peer certificate: certificate not valid for name \"b\"",
                "--tls-any-host",
            ),
            (
                "the broker takes PLAIN, not SCRAM-SHA-256",
                "--sasl-mechanism",
            ),
            (
                "{\"status\":\"invalid_token\"}",
                "does not take the bearer token",
            ),
            (
                "client \"app\" is refused: invalid_client (no certificate)",
                "the identity provider",
            ),
            ("Authentication failed", "are name and password right?"),
        ] {
            let error = Error::Authentication {
                address: "a:1".into(),
                reason: said.to_owned(),
            };
            let told = remedy(&error).unwrap_or_default();
            assert!(told.contains(expected), "{said}: {told}");
        }
    }
}
