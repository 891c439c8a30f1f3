//! Reports the erasures that are not finished.

use super::queue_settings::visible_names;
use std::collections::BTreeSet;
use tidelog_broker_api::stats::Finding;
use tidelog_broker_metadata::metadata::MetadataImage;

pub fn check(image: &MetadataImage, is_visible: &(dyn Fn(&str) -> bool + Sync)) -> Option<Finding> {
    let (mut topics, mut waits) = (BTreeSet::new(), BTreeSet::new());
    for pending in image.erasures.pending.iter() {
        topics.insert(pending.order.topic.as_str());
        waits.extend(pending.progress(image).waits());
    }
    (!topics.is_empty()).then(|| Finding {
        check: "erasures".to_owned(),
        problem: format!(
            "Erased records of these topics may still be in files: {}. The erasures wait for {}.",
            visible_names(&Vec::from_iter(topics), is_visible),
            Vec::from_iter(waits).join(", ")
        ),
        remedy:
            "Run `tidelog topic erase TOPIC --status` for the reasons; see docs/guides/erase.md."
                .to_owned(),
        ..Finding::default()
    })
}
