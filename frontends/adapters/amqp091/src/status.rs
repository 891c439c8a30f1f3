//! The status of a connection, through which other connections and operators inspect it and end it.

use crate::error::{Code, Exception};
use crate::reply_to::Requesters;
use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use tidelog_messaging::budget::Account;
use tidelog_messaging::{ChannelInfo, Connection, ConnectionInfo, ConsumerInfo};
use tokio::sync::watch;

/// The reason for which a connection ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ending {
    /// The client sent `connection.close`.
    Requested,
    /// The socket failed, or the client missed its heartbeats.
    Lost,
    Failed(Exception),
}

#[derive(Default)]
pub struct ChannelStatus {
    /// The description of the channel, without its consumers.
    pub info: ChannelInfo,
    pub consumers: BTreeMap<u64, ConsumerInfo>,
    /// Whether the channel has publishes that are not committed yet.
    pub awaits_publishes: bool,
}

pub struct Status {
    /// The result of the handshake.
    pub opened: ConnectionInfo,
    pub is_blocked: AtomicBool,
    pub received_bytes: AtomicU64,
    pub sent_bytes: AtomicU64,
    pub channels: Mutex<BTreeMap<u16, Arc<Mutex<ChannelStatus>>>>,
    pub requesters: Requesters,
    ending: watch::Sender<Option<Ending>>,
}

impl Status {
    pub fn new(opened: ConnectionInfo, account: &Account) -> Status {
        Status {
            opened,
            is_blocked: AtomicBool::default(),
            received_bytes: AtomicU64::default(),
            sent_bytes: AtomicU64::default(),
            channels: Mutex::default(),
            requesters: Requesters::new(account.clone()),
            ending: watch::Sender::new(None),
        }
    }

    /// Ends the connection. If this method is called several times, the first reason applies.
    pub fn end(&self, ending: Ending) {
        self.ending.send_if_modified(|current| {
            let is_first = current.is_none();
            current.get_or_insert(ending);
            is_first
        });
    }

    /// Ends the connection with an error, even if the client has already asked to close it.
    pub fn fail(&self, exception: Exception) {
        self.ending.send_modify(|current| {
            if matches!(current, None | Some(Ending::Requested)) {
                *current = Some(Ending::Failed(exception));
            }
        });
    }

    pub fn ending(&self) -> Option<Ending> {
        self.ending.borrow().clone()
    }

    pub async fn ended(&self) -> Ending {
        let mut ending = self.ending.subscribe();
        let ended = ending.wait_for(Option::is_some).await;
        ended.ok().and_then(|e| e.clone()).unwrap_or(Ending::Lost)
    }
}

impl Connection for Status {
    fn describe(&self) -> ConnectionInfo {
        let describe = |channel: &Arc<Mutex<ChannelStatus>>| {
            let channel = channel.lock();
            ChannelInfo {
                consumers: channel.consumers.values().cloned().collect(),
                ..channel.info.clone()
            }
        };
        ConnectionInfo {
            is_blocked: self.is_blocked.load(Relaxed),
            received_bytes: self.received_bytes.load(Relaxed),
            sent_bytes: self.sent_bytes.load(Relaxed),
            channels: self.channels.lock().values().map(describe).collect(),
            ..self.opened.clone()
        }
    }

    fn close(&self, reason: &str) {
        self.end(Ending::Failed(Code::ConnectionForced.because(reason)));
    }

    fn respond(&self, request: Bytes) -> Bytes {
        self.requesters.respond(request)
    }
}
