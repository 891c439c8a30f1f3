//! Authenticates calls by their header `authorization`.

use crate::status::{Code, Result};
use std::sync::Arc;
use tidelog_messaging::{HttpConnection, User};
use tokio::sync::Mutex;

pub struct Connection {
    pub http: HttpConnection,
    /// The last accepted header. The session ends when its credentials do, so it needs no new check.
    accepted: Mutex<Option<(String, User)>>,
}

impl Connection {
    pub fn new(http: HttpConnection) -> Connection {
        Connection {
            http,
            accepted: Mutex::default(),
        }
    }
}

/// The credentials of one call.
pub struct Login {
    pub connection: Arc<Connection>,
    pub header: String,
}

impl Login {
    pub async fn user(&self) -> Result<User> {
        let mut accepted = self.connection.accepted.lock().await;
        if let Some((header, user)) = &*accepted
            && bool::from(subtle::ConstantTimeEq::ct_eq(
                header.as_bytes(),
                self.header.as_bytes(),
            ))
        {
            return Ok(user.clone());
        }
        let bearer = self
            .header
            .split_once(' ')
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let token = bearer.map_or("", |(_, token)| token.trim());
        let (name, password) = token.split_once(':').unwrap_or(("", token));
        let user = self
            .connection
            .http
            .session()
            .log_in_as(name, password)
            .await;
        let user = user.ok_or_else(|| {
            Code::Unauthenticated
                .because("the bearer token must be a valid JWT, or an access key as ID:SECRET")
        })?;
        *accepted = Some((self.header.clone(), user.clone()));
        Ok(user)
    }

    /// Checks the credentials of a stream, which other calls may have replaced in the session. After
    /// a failure, the client opens another stream with its current token.
    pub async fn renew(&self) -> Result<()> {
        let ended = |_| Code::Unavailable.because("the credentials of the stream have ended");
        self.user().await.map(drop).map_err(ended)
    }
}
