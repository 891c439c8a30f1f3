//! Reads, authenticates and parses a request.

use crate::error::{Api, Error, Result};
use crate::signature::Signature;
use crate::wire::query::{self, find};
use crate::wire::{memory_bytes, parse_json};
use axum::body::{Body, HttpBody as _};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use bytes::Bytes;
use serde_json::Value as Json;
use tidelog_messaging::budget::{BodyError, BudgetError, Upload};
use tidelog_messaging::{Credentials, Session, User};
use tidelog_values::clock::now_ms;

/// The maximum size of a request's body. Escapes can make a message of 1 MiB six times as long.
const BODY_BYTES_MAX: usize = 7 << 20;
/// The maximum size of the body of an unsigned request on a listener with SASL, where only
/// `ConfirmSubscription` needs no signature.
const UNSIGNED_BODY_BYTES_MAX: usize = 64 << 10;
const HOST_BYTES_MAX: usize = 261;
const TARGET: &str = "x-amz-target";

/// The format of the response, as far as the request has been understood.
#[derive(Clone, Copy)]
pub struct Format {
    pub api: Api,
    pub is_json: bool,
}

/// A parsed request. It has no reference to the connection's buffer, because a long poll would keep
/// that buffer allocated.
pub struct Request {
    pub user: Result<User>,
    pub action: String,
    pub input: Json,
    /// The scheme and the host that the client has used.
    pub origin: String,
    pub path: String,
    pub bytes: usize,
    _upload: Upload,
}

impl From<BudgetError> for Error {
    fn from(error: BudgetError) -> Error {
        Error::new("ServiceUnavailable", error.to_string())
    }
}

async fn read_body(body: Body, upload: &mut Upload, bytes_max: usize) -> Result<Bytes> {
    let announced = body.size_hint().lower();
    let read = upload.read_to_end((body.into_data_stream(), announced), bytes_max);
    read.await.map_err(|error| match error {
        BodyError::TooLarge(_) => Error::new(
            "RequestEntityTooLarge",
            format!("A request may have at most {bytes_max} bytes."),
        ),
        BodyError::Incomplete => Error::new("IncompleteBody", "The body has ended early."),
        BodyError::Budget(error) => error.into(),
    })
}

/// Authenticates a request by its signature. A listener without SASL accepts any signature, and
/// also a request without one.
async fn authenticate(
    session: &dyn Session,
    signature: Result<Signature<'_>>,
    body: &[u8],
) -> Result<User> {
    let credentials = Credentials::Signature {
        key_id: signature.as_ref().map_or("", |signature| signature.key_id),
        verify: &|secret| {
            signature
                .as_ref()
                .is_ok_and(|signature| signature.is_made_with(secret, body))
        },
    };
    let user = session.authenticate(credentials).await;
    let wrong = || {
        Error::new(
            "SignatureDoesNotMatch",
            "The access key is unknown, or the request was not signed with its secret.",
        )
    };
    user.ok_or_else(|| signature.err().unwrap_or_else(wrong))
}

/// Returns the API that a Query request is for. The version decides if there is one, but the links
/// in notifications have none.
fn api_of(pairs: &[(String, String)]) -> Api {
    let names_topic = || {
        find(pairs, "TopicArn")
            .or(find(pairs, "SubscriptionArn"))
            .is_some()
    };
    match (find(pairs, "Version"), find(pairs, "Action")) {
        (Some("2010-03-31"), _)
        | (None, Some("CreateTopic" | "ListTopics" | "ListSubscriptions")) => Api::Sns,
        (Some("2011-06-15"), _) | (None, Some("GetCallerIdentity")) => Api::Sts,
        (None, _) if names_topic() => Api::Sns,
        _ => Api::Sqs,
    }
}

fn origin(head: &Parts, session: &dyn Session) -> String {
    let host = head.headers.get("host").and_then(|host| host.to_str().ok());
    let host =
        host.filter(|host| host.len() <= HOST_BYTES_MAX && host.parse::<Authority>().is_ok());
    let scheme = if session.is_encrypted() {
        "https://"
    } else {
        "http://"
    };
    [scheme, host.unwrap_or("localhost")].concat()
}

/// Rejects an unsigned request from a web page. A page can post a form to any address, including an
/// unsecured listener on the browser's machine.
fn check_site(head: &Parts) -> Result<()> {
    let site = head.headers.get("sec-fetch-site");
    let is_from_page =
        head.headers.contains_key("origin") || site.is_some_and(|site| site != "none");
    match is_from_page && !head.headers.contains_key("authorization") {
        true => Err(Error::new(
            "AccessDenied",
            "A request from a web page must have an Authorization header.",
        )),
        false => Ok(()),
    }
}

pub async fn read(
    request: Box<axum::extract::Request>,
    session: &dyn Session,
    format: &mut Format,
) -> Result<Request> {
    let (head, body) = request.into_parts();
    let target = head
        .headers
        .get(TARGET)
        .map(|target| String::from_utf8_lossy(target.as_bytes()));
    format.is_json = target.is_some();
    let mut pairs = query::pairs(head.uri.query().unwrap_or_default().as_bytes())?;
    let (signature, mut upload) = (
        Signature::parse(&head, &pairs, now_ms()),
        session.account().upload(),
    );
    let body = match &signature {
        Err(refusal) if session.has_sasl() => {
            let read = read_body(body, &mut upload, UNSIGNED_BODY_BYTES_MAX).await;
            read.map_err(|_| refusal.clone())?
        }
        _ => read_body(body, &mut upload, BODY_BYTES_MAX).await?,
    };
    let user = match check_site(&head) {
        Ok(()) => authenticate(session, signature, &body).await,
        Err(error) => Err(error),
    };
    let (action, input) = match target {
        Some(target) => {
            user.as_ref().map_err(Error::clone)?;
            (
                target
                    .strip_prefix("AmazonSQS.")
                    .unwrap_or(&target)
                    .to_owned(),
                parse_json(&body)?,
            )
        }
        None => {
            pairs.extend(query::pairs(&body)?);
            format.api = api_of(&pairs);
            let action = find(&pairs, "Action").ok_or_else(|| {
                Error::new(
                    "MissingAction",
                    "The request has neither an Action nor the header X-Amz-Target.",
                )
            })?;
            (action.to_owned(), query::to_json(format.api, pairs)?)
        }
    };
    upload.try_resize(body.len() + memory_bytes(&input))?;
    Ok(Request {
        user,
        action,
        input,
        origin: origin(&head, session),
        path: head.uri.path().to_owned(),
        bytes: body.len(),
        _upload: upload,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_messaging::budget::Account;

    #[tokio::test]
    async fn a_body_has_a_maximum_size() {
        let upload = &mut Account::default().upload();
        for (excess, expected) in [(0, None), (1, Some("RequestEntityTooLarge"))] {
            let body = vec![0; BODY_BYTES_MAX + excess].into();
            let read = read_body(body, upload, BODY_BYTES_MAX).await;
            assert_eq!(read.err().map(|error| error.name), expected);
        }
    }
}
