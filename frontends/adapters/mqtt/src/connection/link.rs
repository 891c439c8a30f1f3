//! The state that the parts of a connection share, and the status that other tasks see of the
//! connection.

use super::socket::Socket;
use crate::codec::Reason;
use crate::failure::{Failure, Result};
use crate::layout::Layout;
use crate::server::Server;
use crate::session::state::Part;
use crate::session::{Session, TAKE_OVER};
use crate::sources::Subscriber;
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};
use tidelog_messaging::budget::Charge;
use tidelog_messaging::{Client, Connection, ConnectionInfo, MqttDiscard};
use tokio::sync::Notify;

/// The Receive Maximum that a CONNACK announces.
pub const RECEIVE_MAX: usize = 256;
/// The Topic Alias Maximum that a CONNACK announces.
pub const ALIASES_MAX: usize = 16;

pub struct Link {
    pub server: Arc<Server>,
    pub client: Client,
    pub session: Session,
    /// The version of the layout that the session's subscriptions follow.
    pub layout: Arc<Layout>,
    /// The session expiry interval that the handshake has granted.
    pub expiry_seconds: u32,
    pub is_bridge: bool,
    pub socket: Socket,
    pub status: Arc<Status>,
    /// The memory that is charged to the user for the state of the session.
    pub memory: Charge,
}

impl Link {
    /// Saves the session, and releases the output that was held until the save.
    pub async fn commit(&mut self) -> Result<()> {
        self.memory.set(self.session.state.memory_bytes());
        self.session.save().await?;
        self.socket.release_held();
        Ok(())
    }

    pub fn has_current_layout(&self) -> bool {
        self.server.layouts.is_current(&self.layout)
    }

    pub fn subscriber(&self) -> Subscriber<'_> {
        Subscriber {
            user: &self.client.user,
            client_id: &self.session.client_id,
            layout: &self.layout,
        }
    }

    /// Records the user in a persistent session.
    pub fn store_user(&mut self) {
        let session = &mut self.session;
        if session.is_persistent() && session.state.lifetime.user.is_empty() {
            session.state.lifetime.user.clone_from(&session.user);
            session.touch(Part::Lifetime);
        }
    }

    /// Expires a session that would otherwise skip messages of `source` silently, and returns the
    /// failure that ends its connection.
    pub fn lose_session(&mut self, source: &str) -> Failure {
        let text =
            format!("unread messages of '{source}' were deleted, or are no longer accessible");
        tracing::info!(
            "ending the session of MQTT client {:?}: {text}",
            self.session.client_id
        );
        self.server.core.record_lost_session();
        self.session.end_reason = MqttDiscard::SessionLost;
        self.session.expire();
        Failure::new(Reason::IMPLEMENTATION_SPECIFIC, text)
    }
}

pub struct Status {
    pub info: Mutex<ConnectionInfo>,
    /// The reason for which the connection has been asked to close.
    pub closing: OnceLock<Failure>,
    pub wake: Arc<Notify>,
}

impl Status {
    pub fn end(&self, failure: Failure) {
        let _ = self.closing.set(failure);
        self.wake.notify_one();
    }
}

impl Connection for Status {
    fn describe(&self) -> ConnectionInfo {
        self.info.lock().clone()
    }

    fn close(&self, reason: &str) {
        self.end(Failure::new(Reason::ADMINISTRATIVE_ACTION, reason));
    }

    fn respond(&self, request: Bytes) -> Bytes {
        if request == TAKE_OVER {
            self.end(Failure::taken_over());
        }
        Bytes::new()
    }
}
