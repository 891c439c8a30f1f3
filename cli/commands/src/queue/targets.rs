//! Warns of dead letters without a target. That is no error, because a script may create the target
//! next.

use crate::color::plain;
use tidelog_client::{Admin, ObstacleCode};
use tidelog_ops::plan::Effect;
use tidelog_ops::plan::queue::TARGET_LOST;
use tidelog_ops::queue::declaration;

pub async fn warn_if_missing(admin: &Admin, name: &str) {
    let queue = declaration(admin, name).await.unwrap_or_default();
    if let Some(missing) = queue.obstacle(ObstacleCode::MissingTarget) {
        eprintln!(
            "tidelog: warning: {}; create the target, or name a queue with --dead-letter-queue",
            plain(missing)
        );
    }
}

/// Names the queues and share groups that lose their target by a deletion with these effects.
pub fn warn_of_lost_targets(effects: &[Effect]) {
    for effect in effects.iter().filter(|it| it.code == TARGET_LOST) {
        eprintln!("tidelog: warning: {}", plain(&effect.text));
    }
}
