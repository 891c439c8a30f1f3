//! The plans for changing a webhook.

use super::queue::{self, QueueChange};
use super::{Effect, Plan};
use crate::numbers::duration;
use tidelog_client::{Admin, QueueDeletion, Result};

/// Plans the deletion of the webhook that has this queue.
///
/// # Errors
/// Fails with the broker's refusal, and if no broker responds.
pub async fn deletion(admin: &Admin, queue: &str) -> Result<Plan> {
    queue::plan(admin, queue, QueueChange::Delete(QueueDeletion::default())).await
}

/// Plans the replacement of the signing secret of the webhook with this identity.
pub fn rotation(incarnation: impl std::hash::Hash, overlap_ms: u64) -> Plan {
    let mut plan = Plan::new(incarnation);
    let text = format!(
        "requests will be signed with the present secret too for {}, after which a receiver that lacks the new one rejects them",
        duration(overlap_ms)
    );
    plan.push(Effect::harm("secret-replaced", text));
    plan.push(Effect::note(
        "secret-dropped",
        "a secret from before an earlier rotation will no longer be used",
    ));
    plan
}
