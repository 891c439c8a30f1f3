//! Sessions: replicated locks on the keys of an ordered queue.
//!
//! Only the holder of the lock receives the key's messages, and their leases last as long as the
//! lock. A session also has a small state, which outlives its locks. Any broker accepts a lock.

use crate::{Client, ReceiveOptions, Received, Result};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::time::Duration;

pub const SESSION_KEY_BYTES_MAX: usize = 512;
pub const SESSION_STATE_BYTES_MAX: usize = 256 << 10;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionLock {
    pub key: Bytes,
    pub partition: i32,
    pub id: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SessionChange {
    /// Only reads the state.
    None,
    /// The lock ends this long from now.
    Renew(Duration),
    SetState(Bytes),
    /// Ends the lock, and releases its messages.
    Unlock,
}

/// Locks sessions, and receives their messages. The operations on a lock that has ended fail with
/// [`Error::Locked`](crate::Error::Locked).
pub trait Sessions: Send + Sync + 'static {
    /// Locks `key`, or else the key of the next message, without waiting. Returns `None` if another
    /// client holds the key or one of its messages, or if there is no such message.
    fn lock_session<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        key: Option<Bytes>,
        duration: Duration,
    ) -> BoxFuture<'a, Result<Option<SessionLock>>>;

    /// Changes a session, and resolves with its state once the change is committed.
    fn change_session<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        lock: &'a SessionLock,
        change: SessionChange,
    ) -> BoxFuture<'a, Result<Bytes>>;

    /// Like [`Leases::receive`](crate::Leases::receive), but for the messages of the session.
    fn receive_in_session<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
        lock: &'a SessionLock,
        options: ReceiveOptions,
    ) -> BoxFuture<'a, Result<Received>>;

    /// Returns the sorted keys that have a state, a lock or a ready message, up to 10,000 per
    /// partition.
    fn sessions<'a>(
        &'a self,
        client: &'a Client,
        queue: &'a str,
    ) -> BoxFuture<'a, Result<Vec<Bytes>>>;
}
