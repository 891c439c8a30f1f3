//! Authenticates calls by their header `authorization`.

use crate::status::{Code, Result};
use std::sync::{Arc, Weak};
use tidelog_messaging::budget::{Account, Charge};
use tidelog_messaging::{HttpConnection, User};
use tokio::sync::Mutex;

/// The size of the HTTP/2 window, which is how much a client may send that no call has read yet.
pub const WINDOW_BYTES: u32 = 1 << 20;

pub struct Connection {
    pub http: HttpConnection,
    /// The last accepted `authorization` header, and its user. The same header needs no new check,
    /// because the session ends when its credentials do.
    accepted: Mutex<Option<(String, User)>>,
    window: parking_lot::Mutex<Weak<Charge>>,
}

impl Connection {
    pub fn new(http: HttpConnection) -> Connection {
        Connection {
            http,
            accepted: Mutex::default(),
            window: parking_lot::Mutex::default(),
        }
    }

    pub fn account(&self) -> &Account {
        self.http.session().account()
    }

    /// Charges the connection's window while a call waits without reading its request.
    pub fn charge_window(&self) -> Arc<Charge> {
        let mut window = self.window.lock();
        window.upgrade().unwrap_or_else(|| {
            let charge = Arc::new(self.account().allocated(WINDOW_BYTES as usize));
            *window = Arc::downgrade(&charge);
            charge
        })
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
        let _window = self.connection.charge_window();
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
            .authenticate_as(name, password)
            .await;
        let user = user.ok_or_else(|| {
            Code::Unauthenticated
                .because("the bearer token must be a valid JWT, or an access key as ID:SECRET")
        })?;
        *accepted = Some((self.header.clone(), user.clone()));
        Ok(user)
    }

    /// Checks the credentials of a stream again, because other calls may have replaced them in the
    /// session. After a failure, the client opens another stream with its current token.
    pub async fn renew(&self) -> Result<()> {
        let ended = |_| Code::Unavailable.because("the credentials of the stream have ended");
        self.user().await.map(drop).map_err(ended)
    }
}
