//! The settings of a share group that a declared queue decides itself.
//!
//! The broker shows their effective values, and refuses to store others. A value that was stored
//! earlier stays in the metadata, and the cluster check reports it.

use crate::named::LEASES_MAX;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_messaging::catalog::Queue;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const OFFSET_RESET: &str = "share.auto.offset.reset";

/// A group setting that has no effect on a declared queue.
pub struct Superseded {
    pub name: &'static str,
    /// What to use instead, as a clause.
    pub remedy: &'static str,
    value: fn(&MetadataImage, &Queue) -> String,
}

static ALL: [Superseded; 8] = [
    Superseded {
        name: DEAD_LETTER_TOPIC,
        remedy: "use the queue settings dead.letter.exchange and dead.letter.routing.key",
        value: |image, queue| {
            let targets = image.catalog.dead_letter_targets(queue);
            targets
                .first()
                .map(|target| target.resource.clone())
                .unwrap_or_default()
        },
    },
    Superseded {
        name: "errors.deadletterqueue.copy.record.enable",
        remedy: "the dead letters that go to a queue's dead.letter.exchange always have a copy",
        value: |_, _| true.to_string(),
    },
    Superseded {
        name: OFFSET_RESET,
        remedy: "use `tidelog queue seek` to move a queue",
        value: |_, queue| match queue.definition.subscription {
            Some(_) => "latest".to_owned(),
            None => "earliest".to_owned(),
        },
    },
    Superseded {
        name: "share.delivery.count.limit",
        remedy: "use the queue setting delivery.limit, which is one lower because it counts the retries",
        value: |_, queue| {
            let retries = queue.settings.delivery_limit;
            retries
                .map_or(-1, |retries| i32::from(retries) + 1)
                .to_string()
        },
    },
    Superseded {
        name: "share.isolation.level",
        remedy: "a queue always delivers only committed records",
        value: |_, _| "read_committed".to_owned(),
    },
    Superseded {
        name: "share.partition.max.record.locks",
        remedy: "a queue has a fixed limit, so limit the prefetch of its consumers instead",
        value: |_, _| LEASES_MAX.to_string(),
    },
    Superseded {
        name: "share.retry.backoff.max.ms",
        remedy: "use the queue setting retry.delay.max.ms",
        value: |_, queue| {
            queue
                .settings
                .retry_delay_max_ms
                .unwrap_or(i64::MAX as u64)
                .to_string()
        },
    },
    Superseded {
        name: "share.retry.backoff.ms",
        remedy: "use the queue setting retry.delay.ms",
        value: |_, queue| queue.settings.retry_delay_ms.unwrap_or(0).to_string(),
    },
];

impl Superseded {
    pub fn find(name: &str) -> Option<&'static Superseded> {
        ALL.iter().find(|setting| setting.name == name)
    }

    /// Returns the value that describes what the queue does.
    pub fn effective(&self, image: &MetadataImage, queue: &Queue) -> String {
        (self.value)(image, queue)
    }

    /// Returns whether the setting only says where a group starts, so that it is also without
    /// effect on a plain share group that has started.
    pub fn is_initial(&self) -> bool {
        self.name == OFFSET_RESET
    }
}

/// Returns the declared queue whose share group this is.
pub fn queue_of<'a>(image: &'a MetadataImage, group: &str) -> Option<&'a Queue> {
    let queue = image.catalog.queue_of_group(group)?;
    queue.has_share_group().then_some(&**queue)
}

/// Returns the stored settings of the queue's group that differ from what the queue does.
pub fn ignored<'a>(image: &'a MetadataImage, queue: &Queue) -> Vec<(&'static Superseded, &'a str)> {
    let stored = image.group_configs.get(&queue.resource);
    let Some(stored) = stored.filter(|_| queue.has_share_group()) else {
        return Vec::new();
    };
    let set = ALL
        .iter()
        .filter_map(|setting| Some((setting, &**stored.get(setting.name)?)));
    set.filter(|(setting, value)| setting.effective(image, queue) != *value)
        .collect()
}

/// Checks that a new queue does what the settings of its share group ask for.
///
/// # Errors
/// Names the first setting that would lose its effect, and the remedy.
pub fn check_declaration(image: &MetadataImage, queue: &Queue) -> Result<(), String> {
    let mut lost = ignored(image, queue).into_iter();
    let Some((setting, value)) = lost.find(|(setting, _)| !setting.is_initial()) else {
        return Ok(());
    };
    let (group, name) = (&queue.resource, setting.name);
    let remedy = match name {
        DEAD_LETTER_TOPIC if !value.is_empty() => format!(
            "to keep that target, declare a queue '{value}' first, and give this queue the settings \
             dead.letter.exchange= and dead.letter.routing.key={value}"
        ),
        _ => setting.remedy.to_owned(),
    };
    Err(format!(
        "share group '{group}' has {name}={value}, which the queue would ignore; {remedy}; \
         `tidelog group alter {group} --delete-config {name}` removes the group's setting"
    ))
}
