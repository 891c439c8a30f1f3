//! Reads, authenticates and parses a request.

use crate::error::{Api, Error, Result};
use crate::signature::Signature;
use crate::wire::parse_json;
use crate::wire::query::{self, find};
use axum::body::{Body, HttpBody as _};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use futures_util::StreamExt as _;
use serde_json::Value as Json;
use tidelog_messaging::budget::{BudgetError, Charge};
use tidelog_messaging::{Credentials, Session, User};
use tidelog_values::clock::now_ms;

/// Escapes can make a message of 1 MiB six times as long.
const BODY_BYTES_MAX: usize = 7 << 20;
const HOST_BYTES_MAX: usize = 261;
const TARGET: &str = "x-amz-target";

/// How to respond, as far as the request has been understood.
#[derive(Clone, Copy)]
pub struct Format {
    pub api: Api,
    pub is_json: bool,
}

/// It has no reference to the connection's buffer, which a long poll would keep allocated.
pub struct Request {
    pub user: Result<User>,
    pub action: String,
    pub input: Json,
    /// The scheme and the host that the client has used.
    pub origin: String,
    pub path: String,
    pub bytes: usize,
    _charge: Charge,
}

impl From<BudgetError> for Error {
    fn from(error: BudgetError) -> Error {
        Error::new("ServiceUnavailable", error.to_string())
    }
}

async fn read_body(body: Body, charge: &mut Charge) -> Result<Vec<u8>> {
    let too_large = || {
        Error::new(
            "RequestEntityTooLarge",
            format!("A request may have at most {BODY_BYTES_MAX} bytes."),
        )
    };
    if body.size_hint().lower() > BODY_BYTES_MAX as u64 {
        return Err(too_large());
    }
    let (mut chunks, mut all) = (body.into_data_stream(), Vec::new());
    while let Some(chunk) = charge.read(chunks.next()).await? {
        let chunk = chunk.map_err(|_| Error::new("IncompleteBody", "The body has ended early."))?;
        if all.len() + chunk.len() > BODY_BYTES_MAX {
            return Err(too_large());
        }
        charge.resize(all.len() + chunk.len())?;
        all.extend_from_slice(&chunk);
    }
    Ok(all)
}

/// The listener decides: one without SASL accepts any signature, and none.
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
    let user = session.log_in(credentials).await;
    let wrong = || {
        Error::new(
            "SignatureDoesNotMatch",
            "The access key is unknown, or the request was not signed with its secret.",
        )
    };
    user.ok_or_else(|| signature.err().unwrap_or_else(wrong))
}

/// The links in notifications have no version.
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

/// A web page can post a form to any address, also to an open listener on the browser's machine.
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
    mut charge: Charge,
    format: &mut Format,
) -> Result<Request> {
    let (head, body) = request.into_parts();
    let target = head
        .headers
        .get(TARGET)
        .map(|target| String::from_utf8_lossy(target.as_bytes()));
    format.is_json = target.is_some();
    let body = read_body(body, &mut charge).await?;
    let mut pairs = query::pairs(head.uri.query().unwrap_or_default().as_bytes())?;
    let user = match check_site(&head) {
        Ok(()) => authenticate(session, Signature::parse(&head, &pairs, now_ms()), &body).await,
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
    Ok(Request {
        user,
        action,
        input,
        origin: origin(&head, session),
        path: head.uri.path().to_owned(),
        bytes: body.len(),
        _charge: charge,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::sync::Arc;
    use tidelog_messaging::budget::RequestBudget;

    #[test]
    fn a_body_has_a_maximum_size() {
        let charge = &mut Arc::new(RequestBudget::default()).begin();
        for (excess, expected) in [(0, None), (1, Some("RequestEntityTooLarge"))] {
            let read = read_body(vec![0; BODY_BYTES_MAX + excess].into(), charge).now_or_never();
            assert_eq!(read.expect("ready").err().map(|error| error.name), expected);
        }
    }
}
