//! Describes the target of a queue's dead letters.

use std::sync::Arc;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::catalog::Catalog;
use tidelog_messaging::catalog::Queue;

/// Returns the target if the settings name it. Following the bindings for each queue of a list would
/// take quadratic time.
pub fn named(catalog: &Catalog, source: &Queue) -> Option<Arc<Queue>> {
    if let Some(target) = catalog.default_target(source) {
        return Some(target.clone());
    }
    let settings = &source.settings;
    let name = settings.dead_letter_routing_key.as_deref();
    let name = name.filter(|_| settings.dead_letter_exchange.as_deref() == Some(""))?;
    let target = catalog.queue(source.dead_letter_namespace(), name)?;
    (!target.definition.is_temporary && target.id != source.id).then(|| target.clone())
}

/// Explains a target that leads nowhere.
pub fn missing(image: &MetadataImage, source: &Arc<Queue>) -> Option<String> {
    let cause = image.catalog.missing_target_cause(source)?;
    let effect = match image.dead_letters_wait(source) {
        true => "wait",
        false => "are discarded",
    };
    Some(format!(
        "the dead-letter target is missing: {cause}, so dead letters {effect}"
    ))
}
