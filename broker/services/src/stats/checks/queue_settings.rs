//! Reports the stored settings that have no effect on their declared queues, and the queues whose
//! policies the migration has kept.

use crate::shares::ineffective;
use std::collections::BTreeMap;
use tidelog_broker_api::stats::Finding;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::catalog::FORMER_POLICIES;
use tidelog_broker_queues::group_settings;

/// The most queues that one finding names.
const NAMED_MAX: usize = 20;

/// Returns one finding for each setting.
pub fn check(
    cluster: &Cluster,
    image: &MetadataImage,
    is_visible: &(dyn Fn(&str) -> bool + Sync),
) -> Vec<Finding> {
    let mut found: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for queue in image
        .catalog
        .queues()
        .filter(|queue| queue.has_share_group())
    {
        let mut add = |key| found.entry(key).or_default().push(&queue.resource);
        for (setting, _) in group_settings::ignored(image, queue) {
            if !setting.is_initial() {
                add(("group", setting.name, setting.remedy));
            }
        }
        // Pub/Sub derives these settings from fields of its own.
        if !queue.definition.is_pubsub() {
            for (name, remedy) in ineffective::settings(cluster, queue.topic(), &queue.settings) {
                add(("queue", name, remedy));
            }
        }
    }
    let findings = found
        .into_iter()
        .map(|((kind, name, remedy), queues)| Finding {
            check: "queue-settings".to_owned(),
            problem: format!(
                "The {kind} setting {name} has no effect on these queues: {}.",
                visible_names(&queues, is_visible)
            ),
            remedy: format!(
                "Remove it with `tidelog {kind} alter QUEUE --delete-config {name}`; {remedy}."
            ),
            ..Finding::default()
        });
    findings.chain(former_policies(image, is_visible)).collect()
}

fn former_policies(
    image: &MetadataImage,
    is_visible: &(dyn Fn(&str) -> bool + Sync),
) -> Vec<Finding> {
    let marked = image.catalog.with_former_policies();
    let mut by_limits: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for it in &marked {
        let queues = by_limits.entry(it.limits.join(", ")).or_default();
        queues.push(&it.queue.resource);
    }
    let finding = |(limits, queues): (String, Vec<&str>)| Finding {
        check: "queue-settings".to_owned(),
        problem: format!(
            "These queues keep the policies that they had below metadata.version 8: {}. {}",
            visible_names(&queues, is_visible),
            match limits.is_empty() {
                true => "Their current policies would discard nothing more.".to_owned(),
                false => format!("Their current policies can discard messages: {limits}."),
            }
        ),
        remedy: format!(
            "Check the policies, and then apply them with `tidelog queue alter QUEUE \
             --delete-config {FORMER_POLICIES}`."
        ),
        ..Finding::default()
    };
    by_limits.into_iter().map(finding).collect()
}

/// Lists the first queues that the user may see, and counts the others.
pub fn visible_names(queues: &[&str], is_visible: &(dyn Fn(&str) -> bool + Sync)) -> String {
    let visible = queues.iter().filter(|queue| is_visible(queue));
    let mut named = Vec::from_iter(visible.take(NAMED_MAX).map(|queue| queue.to_string()));
    let others = queues.len() - named.len();
    named.extend((others > 0).then(|| format!("{others} not shown")));
    named.join(", ")
}
