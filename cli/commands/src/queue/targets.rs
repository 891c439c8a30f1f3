//! Warns of dead letters without a target. That is no error, because a script may create the target
//! next.

use crate::color::plain;
use tidelog_client::{Admin, DeclaredQueue};
use tidelog_ops::dead_letters::target;
use tidelog_ops::queue::declaration;

pub async fn warn_if_missing(admin: &Admin, name: &str) {
    let obstacles = declaration(admin, name).await.unwrap_or_default().obstacles;
    if let Some(missing) = obstacles.iter().find(|it| target::is_missing(it)) {
        eprintln!(
            "tidelog: warning: {}; create the target, or name a queue with --dead-letter-queue",
            plain(missing)
        );
    }
}

/// `queues` were listed before the deletion of the queue or topic `name`.
pub fn warn_of_sources(queues: Option<&[DeclaredQueue]>, name: &str) {
    let sources = target::sources(queues.unwrap_or_default(), name);
    if !sources.is_empty() {
        eprintln!(
            "tidelog: warning: without {}, the dead letters of {} have no target",
            plain(name),
            plain(&sources.join(", "))
        );
    }
}
