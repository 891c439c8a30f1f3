//! Finds the webhooks, push subscriptions and other forwarders that a command has paused.

use std::collections::BTreeMap;
use tidelog_client::Admin;
use tidelog_values::cold::CollectMap as _;

/// The reasons by queue name. It is empty if the cluster is too old to pause any.
pub async fn list(admin: &Admin) -> BTreeMap<String, String> {
    let queues = admin.list_paused_forwarders().await.unwrap_or_default();
    let with_reason = |mut queue: tidelog_client::DeclaredQueue| {
        Some((queue.name, queue.settings.remove("pause")?))
    };
    queues.into_iter().filter_map(with_reason).collect_map()
}

/// Those that were not paused `before`, or were for another reason.
pub async fn since(admin: &Admin, before: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut all = list(admin).await;
    all.retain(|name, reason| before.get(name) != Some(reason));
    all
}
