//! Explains failed requests. A message quotes nothing of a response but its status, its error code
//! and the bucket's region.

use crate::{StoreError, config};
use hyper::{HeaderMap, StatusCode};
use object_store::client::{HttpError, HttpErrorKind};
use std::fmt;
use tidelog_http_client::causes;

const WORD_BYTES_MAX: usize = 64;

/// The error of the transport, which `object_store` wraps in its own.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    #[error("refused to contact {origin}, which the settings do not name")]
    ForbiddenServer { origin: String },
    #[error("cannot get credentials from {0}")]
    Credentials(String),
    #[error("{request}: {reason}")]
    Connection { request: String, reason: String },
    #[error("{request}: {rejection}")]
    Rejected {
        request: String,
        rejection: Rejection,
    },
}

impl Failure {
    pub fn connection(request: &str, reason: String) -> Failure {
        Failure::Connection {
            request: request.to_owned(),
            reason,
        }
    }

    /// Whether the same request may succeed when it is repeated.
    pub fn is_transient(&self) -> bool {
        match self {
            Failure::ForbiddenServer { .. } | Failure::Credentials(_) => false,
            Failure::Connection { .. } => true,
            Failure::Rejected { rejection, .. } => {
                rejection.status.is_server_error() && rejection.status != StatusCode::NOT_IMPLEMENTED
                    || rejection.status == StatusCode::REQUEST_TIMEOUT
                    || rejection.status == StatusCode::TOO_MANY_REQUESTS
                    // Amazon S3 reports these with the status 400.
                    || rejection.has_code(&["RequestTimeout", "KMS.ThrottlingException", "ThrottlingException"])
            }
        }
    }
}

/// `object_store` does not retry a request that fails with this kind.
impl From<Failure> for HttpError {
    fn from(failure: Failure) -> HttpError {
        HttpError::new(HttpErrorKind::Unknown, failure)
    }
}

impl From<Failure> for object_store::Error {
    fn from(failure: Failure) -> object_store::Error {
        object_store::Error::Generic {
            store: "cloud",
            source: Box::new(failure),
        }
    }
}

/// What an operator can do about the error codes of one cloud.
pub type Remedies = fn(&Rejection) -> Option<String>;

/// A response with a status other than 2xx.
#[derive(Debug)]
pub struct Rejection {
    status: StatusCode,
    pub code: Option<String>,
    /// The region of the bucket.
    pub region: Option<String>,
    remedies: Remedies,
}

impl Rejection {
    pub fn new(
        status: StatusCode,
        headers: &HeaderMap,
        body: &[u8],
        remedies: Remedies,
    ) -> Rejection {
        let body = String::from_utf8_lossy(body);
        let element = |name: &str| {
            let (_, rest) = body.split_once(&format!("<{name}>"))?;
            word(rest.split_once('<')?.0)
        };
        let header = |name: &str| word(headers.get(name)?.to_str().ok()?);
        let oauth_code = || {
            let document: serde_json::Value = serde_json::from_str(&body).ok()?;
            word(document["error"].as_str()?)
        };
        Rejection {
            status,
            code: element("Code")
                .or_else(|| header("x-ms-error-code"))
                .or_else(oauth_code),
            region: header("x-amz-bucket-region").or_else(|| element("Region")),
            remedies,
        }
    }

    fn has_code(&self, codes: &[&str]) -> bool {
        self.code
            .as_deref()
            .is_some_and(|code| codes.contains(&code))
    }

    fn remedy(&self) -> Option<String> {
        if self.status == StatusCode::PROXY_AUTHENTICATION_REQUIRED {
            return Some(format!(
                "check the user and the password in {}",
                config::PROXY
            ));
        }
        (self.remedies)(self)
    }
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HTTP status {}", self.status)?;
        if let Some(code) = &self.code {
            write!(f, " ({code})")?;
        }
        match self.remedy() {
            Some(remedy) => write!(f, ": {remedy}"),
            None => Ok(()),
        }
    }
}

/// Returns `text` if it has the form of an error code or a region.
fn word(text: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
    let is_word = (1..=WORD_BYTES_MAX).contains(&text.len()) && text.chars().all(is_allowed);
    is_word.then(|| text.to_owned())
}

/// Whether the requested range starts beyond the end of the object.
pub fn is_beyond_end(error: &object_store::Error) -> bool {
    let failure = causes(error).find_map(|error| error.downcast_ref::<Failure>());
    matches!(failure, Some(Failure::Rejected { rejection, .. })
        if rejection.status == StatusCode::RANGE_NOT_SATISFIABLE)
}

/// Whether the server rejected an upload as it would for a checksum header that is unsupported, or
/// for one that is required and missing.
pub fn may_concern_checksum(error: &object_store::Error) -> bool {
    let failure = causes(error).find_map(|error| error.downcast_ref::<Failure>());
    matches!(failure, Some(Failure::Rejected { rejection, .. })
        if rejection.status == StatusCode::NOT_IMPLEMENTED
            || rejection.has_code(&["InvalidArgument", "InvalidRequest", "NotImplemented"]))
}

/// The broker reports a missing object as lost data, so only its own error codes mean that. A
/// missing bucket, or another kind of server, also responds with 404.
pub fn store_error(error: object_store::Error) -> StoreError {
    let Some(failure) = causes(&error).find_map(|error| error.downcast_ref::<Failure>()) else {
        return StoreError::Unavailable(error.to_string());
    };
    if let Failure::Rejected { rejection, .. } = failure {
        match (rejection.status, rejection.code.as_deref()) {
            (StatusCode::NOT_FOUND, Some("NoSuchKey" | "BlobNotFound")) => {
                return StoreError::NotFound;
            }
            // Only `create` has a precondition.
            (StatusCode::PRECONDITION_FAILED | StatusCode::NOT_MODIFIED, _)
            | (StatusCode::CONFLICT, Some("BlobAlreadyExists")) => {
                return StoreError::AlreadyExists;
            }
            _ => {}
        }
    }
    StoreError::Unavailable(failure.to_string())
}
