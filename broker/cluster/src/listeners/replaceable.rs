//! Lets new connections to the HTTP port replace those whose clients have yet to authenticate, so
//! that wrong passwords cannot lock out health checks.

use tidelog_net::Activity;

tokio::task_local! {
    /// Of the connection that this task serves.
    pub static ACTIVITY: Activity;
}

/// The connection of this task counts as idle while `authentication` runs.
pub async fn replaceable<F: Future>(authentication: F) -> F::Output {
    let _suspended = ACTIVITY.try_with(Activity::suspend).ok();
    authentication.await
}
