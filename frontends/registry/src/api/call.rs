//! A request, and what the endpoints need to handle it.

use super::query::Query;
use crate::error::{ApiError, Code, Result};
use crate::store::{Change, Store};
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tidelog_broker_api::{ApiHandle, AuditedChange, User};

/// The size of a new subject's name.
const SUBJECT_BYTES_MAX: usize = 1024;

/// A request of an authenticated user.
pub struct Request<'a> {
    pub user: &'a User,
    pub method: &'a str,
    /// The path and the query.
    pub target: &'a str,
    pub body: &'a [u8],
    /// Whether the client has declared that it ignores unknown fields. Old ones fail on them.
    pub accepts_new_fields: bool,
}

pub struct Call<'a> {
    pub broker: &'a dyn ApiHandle,
    pub store: &'a Store,
    pub query: Query<'a>,
    pub request: Request<'a>,
}

/// A change, as the audit log names it.
pub struct Audited<'a> {
    pub api: &'static str,
    /// `None` for the whole registry.
    pub subject: Option<&'a str>,
    pub requested: String,
}

impl Call<'_> {
    /// The request's body.
    pub fn body<T: DeserializeOwned>(&self) -> Result<T> {
        let body = self.request.body;
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        serde_json::from_slice(body).map_err(|error| {
            Code::BadRequest.error(format!("The request body is not valid: {error}"))
        })
    }

    /// Writes a change, and records the outcome in the audit log. `describe` says what was done, and
    /// returns `None` if nothing was.
    pub async fn write<T>(
        &self,
        audited: Audited<'_>,
        decide: impl Fn() -> Result<Change<T>>,
        describe: impl FnOnce(&T) -> Option<String>,
    ) -> Result<T> {
        let mut event = AuditEvent {
            call: self,
            audited: Some(audited),
            rejection: Some("the client disconnected; the change may have been made".to_owned()),
        };
        let outcome = self.store.write(decide).await;
        event.rejection = outcome.as_ref().err().map(|error| error.message.clone());
        if let Ok(result) = &outcome {
            event.audited = event.audited.take().and_then(|audited| {
                let requested = describe(result)?;
                Some(Audited {
                    requested,
                    ..audited
                })
            });
        }
        outcome
    }
}

/// Recorded on drop, so that a cancelled request is recorded too.
struct AuditEvent<'a> {
    call: &'a Call<'a>,
    audited: Option<Audited<'a>>,
    rejection: Option<String>,
}

impl Drop for AuditEvent<'_> {
    fn drop(&mut self) {
        let Some(audited) = &self.audited else { return };
        let change = AuditedChange {
            api: audited.api,
            resource: audited.subject.map_or("SchemaRegistry", |_| "Subject"),
            name: audited.subject.unwrap_or_default(),
            requested: &audited.requested,
            rejection: self.rejection.as_deref(),
        };
        let call = self.call;
        call.broker.record_change(call.request.user, &change);
    }
}

/// Removes the prefix of the default context from a subject or a prefix of subjects.
pub fn in_default_context(name: &str) -> Result<&str> {
    let local = name.strip_prefix(":.:").or(name.strip_prefix(":*:"));
    match local.unwrap_or(name) {
        other if other.starts_with(":.") => Err(unsupported_context(other)),
        local => Ok(local),
    }
}

pub fn unsupported_context(name: &str) -> ApiError {
    Code::InvalidSubject.error(format!(
        "'{name}' names a context, and only the default context is supported"
    ))
}

/// The subject in a path.
pub fn subject(name: &str) -> Result<Arc<str>> {
    match in_default_context(name)? {
        "" => Err(Code::InvalidSubject.error("The subject name is empty")),
        name => Ok(name.into()),
    }
}

/// Checks the name of a subject that is written to.
pub fn check_subject_name(name: &str) -> Result<()> {
    let reason = if name.len() > SUBJECT_BYTES_MAX {
        format!("it is longer than {SUBJECT_BYTES_MAX} bytes")
    } else if name.contains(char::is_control) {
        "it contains a control character".to_owned()
    } else if [".", "..", "*", "__GLOBAL", "__EMPTY"].contains(&name) || name.starts_with(":*:") {
        "it is reserved".to_owned()
    } else {
        return Ok(());
    };
    Err(Code::InvalidSubject.error(format!("The subject name is not valid: {reason}")))
}
