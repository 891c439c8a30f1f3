//! Sends `connection.blocked` to a publisher whose messages wait for disk space.

use crate::codec::method::{ConnectionBlocked, ConnectionUnblocked};
use crate::codec::{Frames, Method};
use crate::context::Context;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::sleep;

/// How often a connection checks for waiting publishes, while the disk is full.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Sends `connection.blocked` or `connection.unblocked` if the state changes and the client
/// supports these methods.
pub fn set_blocked(context: &Context, is_blocked: bool) {
    let is_changed = context.status.is_blocked.swap(is_blocked, Relaxed) != is_blocked;
    if is_changed && context.capabilities.has_blocked {
        let reason = "low on disk".to_owned();
        let method: Method = match is_blocked {
            true => ConnectionBlocked { reason }.into(),
            false => ConnectionUnblocked {}.into(),
        };
        context.output.send(Frames::of(0, method));
    }
}

/// Notifies a publisher that sends nothing until its last message is confirmed. The reader does not
/// block such a publisher, because it sees no further publish. The future never resolves.
pub async fn notify_waiting_publishers<T>(context: &Context) -> T {
    let mut disk_full = context.core.disk_full();
    while disk_full.wait_for(|is_full| *is_full).await.is_ok() {
        while *disk_full.borrow() {
            let is_waiting = (context.status.channels.lock().values())
                .any(|channel| channel.lock().awaits_publishes);
            if is_waiting {
                set_blocked(context, true);
            }
            sleep(CHECK_INTERVAL).await;
        }
        set_blocked(context, false);
    }
    std::future::pending().await
}
