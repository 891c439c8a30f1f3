//! Checks AWS Signature Version 4, in the `Authorization` header or in a presigned URL.

use crate::error::{Error, Result};
use crate::wire::query::{encode, find};
use crate::wire::{from_hex, sha256_hex};
use axum::http::request::Parts;
use ring::hmac;
use tidelog_values::date_time;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SKEW_MAX_MS: i64 = 15 * 60 * 1000;
const EXPIRES_MAX_SECONDS: i64 = 7 * 24 * 60 * 60;
const SIGNED_HEADERS_MAX: usize = 100;

/// The signature of a request. It is well-formed and current, but not verified yet.
pub struct Signature<'a> {
    pub key_id: &'a str,
    head: &'a Parts,
    query: &'a [(String, String)],
    /// The credential scope, which has the form `DATE/REGION/SERVICE/aws4_request`.
    scope: &'a str,
    time: &'a str,
    signed_headers: &'a str,
    value: &'a str,
}

fn incomplete(reason: &str) -> Error {
    Error::new(
        "IncompleteSignature",
        format!("The signature is malformed: {reason}."),
    )
}

impl<'a> Signature<'a> {
    pub fn parse(
        head: &'a Parts,
        query: &'a [(String, String)],
        now_ms: i64,
    ) -> Result<Signature<'a>> {
        let header = |name| head.headers.get(name)?.to_str().ok();
        let (algorithm, fields) = match (header("authorization"), find(query, "X-Amz-Algorithm")) {
            (Some(text), _) => text
                .split_once(' ')
                .map_or(("", None), |(first, rest)| (first, Some(rest))),
            (None, Some(algorithm)) => (algorithm, None),
            (None, None) => {
                return Err(Error::new(
                    "MissingAuthenticationToken",
                    "The request must be signed with an access key.",
                ));
            }
        };
        if algorithm != ALGORITHM {
            return Err(incomplete("the algorithm must be AWS4-HMAC-SHA256"));
        }
        let field = |name: &str| {
            let found = match fields {
                Some(_) if name == "Date" => header("x-amz-date"),
                Some(all) => all
                    .split(',')
                    .find_map(|each| each.trim().strip_prefix(name)?.strip_prefix('=')),
                None => find(query, &format!("X-Amz-{name}")),
            };
            found.ok_or_else(|| incomplete(&format!("it has no {name}")))
        };
        let (key_id, scope) = field("Credential")?.split_once('/').unwrap_or_default();
        let signature = Signature {
            key_id,
            head,
            query,
            scope,
            time: field("Date")?,
            signed_headers: field("SignedHeaders")?,
            value: field("Signature")?,
        };
        signature.check_coverage()?;
        let valid_ms = match fields {
            Some(_) => SKEW_MAX_MS,
            None => match field("Expires")?.parse() {
                Ok(seconds @ 1..=EXPIRES_MAX_SECONDS) => seconds * 1000,
                _ => return Err(incomplete("X-Amz-Expires must be at most seven days")),
            },
        };
        let signed_ms = date_time::parse_ms(signature.time)
            .ok_or_else(|| incomplete("X-Amz-Date is not a time"))?;
        if !(signed_ms - SKEW_MAX_MS..=signed_ms + valid_ms).contains(&now_ms) {
            let (time, now) = (
                signature.time,
                date_time::rfc3339(now_ms).unwrap_or_default(),
            );
            return Err(Error::new(
                "RequestExpired",
                format!("The signature of {time} is not valid at {now}. Check the clocks."),
            ));
        }
        Ok(signature)
    }

    /// Checks that the signature covers enough of the request, so that it cannot be used for
    /// another day, service, host or operation.
    fn check_coverage(&self) -> Result<()> {
        let scope: Vec<_> = self.scope.splitn(4, '/').collect();
        if !matches!(scope[..], [date, _, "sqs" | "sns" | "sts", "aws4_request"] if self.time.get(..8) == Some(date))
        {
            return Err(incomplete(
                "its scope must have the request's date, and the service sqs, sns or sts",
            ));
        }
        let names: Vec<_> = self
            .signed_headers
            .splitn(SIGNED_HEADERS_MAX, ';')
            .collect();
        let is_canonical = names.len() < SIGNED_HEADERS_MAX
            && names.is_sorted_by(|a, b| a < b)
            && !self
                .signed_headers
                .bytes()
                .any(|byte| byte.is_ascii_uppercase());
        let covers = |name| names.contains(&name) || !self.head.headers.contains_key(name);
        match is_canonical && covers("host") && covers("x-amz-target") {
            true => Ok(()),
            false => Err(incomplete(
                "SignedHeaders must be sorted, and include host and any x-amz-target",
            )),
        }
    }

    fn canonical_request(&self, body: &[u8]) -> Vec<u8> {
        // Unlike for S3, the path is encoded a second time.
        let path = encode(self.head.uri.path()).replace("%2F", "/");
        let signed = self
            .query
            .iter()
            .filter(|(name, _)| name != "X-Amz-Signature");
        let mut query: Vec<_> = signed
            .map(|(name, value)| [encode(name), encode(value)])
            .collect();
        query.sort();
        let query: Vec<_> = query.iter().map(|pair| pair.join("=")).collect();
        let mut text = format!("{}\n{path}\n{}\n", self.head.method, query.join("&")).into_bytes();
        for name in self.signed_headers.split(';') {
            let values = self.head.headers.get_all(name).iter().map(|value| {
                let words = value.as_bytes().split(u8::is_ascii_whitespace);
                words
                    .filter(|word| !word.is_empty())
                    .collect::<Vec<_>>()
                    .join(&b' ')
            });
            let values = values.collect::<Vec<_>>().join(&b',');
            text.extend([name.as_bytes(), b":", &values, b"\n"].concat());
        }
        text.extend(format!("\n{}\n{}", self.signed_headers, sha256_hex(body)).bytes());
        text
    }

    /// Returns whether the request with this body was signed with the secret. The comparison takes
    /// constant time.
    pub fn is_made_with(&self, secret: &str, body: &[u8]) -> bool {
        let key_of = |bytes: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, bytes);
        let mut key = key_of(format!("AWS4{secret}").as_bytes());
        for part in self.scope.split('/') {
            key = key_of(hmac::sign(&key, part.as_bytes()).as_ref());
        }
        let request = sha256_hex(&self.canonical_request(body));
        let text = [ALGORITHM, self.time, self.scope, &request].join("\n");
        from_hex(self.value)
            .is_some_and(|value| hmac::verify(&key, text.as_bytes(), &value).is_ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::query::pairs;
    use axum::http::Request;
    use proptest::prelude::*;

    /// The time at which botocore made the signatures below, with the secret `secret`.
    const SIGNED_MS: i64 = 1_767_225_600_000;
    const HEADER: &str = "AWS4-HMAC-SHA256 Credential=KEY/20260101/eu-west-9/sqs/aws4_request, \
        SignedHeaders=host;x-amz-date;x-amz-target, \
        Signature=ac46051ab5e1164af0ff8244e4d94c91a6131760c5ab919f8a65a88df490c398";
    const PRESIGNED: &str = "/?a.1=x%20%2B&a=2\
        &X-Amz-Algorithm=AWS4-HMAC-SHA256\
        &X-Amz-Credential=KEY%2F20260101%2Feu-west-9%2Fsqs%2Faws4_request\
        &X-Amz-Date=20260101T000000Z\
        &X-Amz-Expires=3600\
        &X-Amz-SignedHeaders=host\
        &X-Amz-Signature=736a30ba28293fef2ed9065e2c2e9dd0450e1acd4e33301f43e8ff102c5e288f";

    fn check(
        request: Request<&str>,
        after_seconds: i64,
    ) -> std::result::Result<bool, &'static str> {
        let (head, body) = request.into_parts();
        let query = pairs(head.uri.query().unwrap_or_default().as_bytes()).expect("a query");
        let signature = Signature::parse(&head, &query, SIGNED_MS + after_seconds * 1000)
            .map_err(|error| error.name)?;
        assert!(!signature.is_made_with("other", body.as_bytes()));
        Ok(signature.key_id == "KEY" && signature.is_made_with("secret", body.as_bytes()))
    }

    fn post<'a>(authorization: &str, target: &str, body: &'a str) -> Request<&'a str> {
        let request = Request::post("/1/a%20b")
            .header("host", "localhost")
            .header("x-amz-date", "20260101T000000Z");
        request
            .header("x-amz-target", target)
            .header("authorization", authorization)
            .body(body)
            .expect("a request")
    }

    #[test]
    fn a_header_covers_the_body_and_the_target_for_fifteen_minutes() {
        for (seconds, expected) in [
            (-901, Err("RequestExpired")),
            (-900, Ok(true)),
            (900, Ok(true)),
            (901, Err("RequestExpired")),
        ] {
            assert_eq!(check(post(HEADER, "a  b", "{}"), seconds), expected);
        }
        assert_eq!(check(post(HEADER, "a  b", "{ }"), 0), Ok(false));
        assert_eq!(check(post(HEADER, "c", "{}"), 0), Ok(false));
        for (from, to) in [
            (";x-amz-target", ""),
            ("host;", "host;host;"),
            ("/sqs/", "/s3/"),
        ] {
            assert_eq!(
                check(post(&HEADER.replace(from, to), "a  b", "{}"), 0),
                Err("IncompleteSignature")
            );
        }
    }

    #[test]
    fn a_presigned_url_covers_its_parameters_until_it_expires() {
        let get = |url: &str| {
            Request::get(url)
                .header("host", "localhost")
                .body("")
                .expect("a request")
        };
        assert_eq!(check(get(PRESIGNED), 3600), Ok(true));
        assert_eq!(check(get(PRESIGNED), 3601), Err("RequestExpired"));
        assert_eq!(
            check(get(&PRESIGNED.replace("=3600", "=7200")), 3601),
            Ok(false)
        );
        assert_eq!(check(get(&format!("{PRESIGNED}&c=1")), 0), Ok(false));
        assert_eq!(check(get("/"), 0), Err("MissingAuthenticationToken"));
    }

    proptest! {
        #[test]
        fn no_changed_header_is_accepted(at in 0..HEADER.len(), text in "[g-z/;=]") {
            let mut changed = HEADER.to_owned();
            changed.replace_range(at..=at, &text);
            prop_assert_eq!(check(post(&changed, "a  b", "{}"), 0) == Ok(true), changed == HEADER);
        }
    }
}
