//! Removes credentials from URLs. Brokers hide their secret settings themselves, but a URL in an
//! ordinary setting or in an error message can have a password or a token.

const HIDDEN: &str = "(hidden)";

/// Hides the user, the password and the query of each URL, and the path of an HTTP URL.
pub fn urls(mut text: &str) -> String {
    let mut redacted = String::with_capacity(text.len());
    while let Some((before, rest)) = text.split_once("://") {
        let end = rest.find(|c: char| c.is_whitespace() || matches!(c, '"' | '\\'));
        let (url, after) = rest.split_at(end.unwrap_or(rest.len()));
        let mut words = before.rsplit(|c: char| !c.is_ascii_alphabetic());
        let is_http = words
            .next()
            .is_some_and(|scheme| scheme.to_lowercase().contains("http"));
        redacted.extend([before, "://", &without_credentials(url, is_http)]);
        text = after;
    }
    redacted + text
}

/// `url` is what follows the scheme.
fn without_credentials(url: &str, is_http: bool) -> String {
    let (user, location) = match url.rsplit_once('@') {
        // The sign may end a password or be part of a token, so neither side is safe.
        Some((user, _)) if user.contains(['/', '?', '#']) => return HIDDEN.to_owned(),
        Some((_, location)) => (format!("{HIDDEN}@"), location),
        None => (String::new(), url),
    };
    match location.find(|c| matches!(c, '?' | '#') || is_http && c == '/') {
        Some(end) => format!("{user}{}{HIDDEN}", &location[..=end]),
        None => user + location,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn hosts_listeners_and_buckets_stay() {
        let public = "SSL://a:1,PLAINTEXT://b:2 s3://bucket/prefix file:///keys http://c:3 é://";
        assert_eq!(urls(public), public);
        assert_eq!(
            urls(r#"{"a": "at \"HTTPS://ann:x@host:1/y\" now"}"#),
            r#"{"a": "at \"HTTPS://(hidden)@host:1/(hidden)\" now"}"#
        );
    }

    proptest! {
        #[test]
        fn no_part_of_a_credential_stays(secret in "[Z@:/?#&=,é]{1,12}") {
            let text = format!(
                "http://a:{secret}@b https://b/{secret} s3://b/c?k={secret}\ns3://{secret}@b/c"
            );
            prop_assert!(!urls(&text).contains('Z'), "{}", urls(&text));
        }
    }
}
