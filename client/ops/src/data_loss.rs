//! Finds the changes of a topic's or a queue's settings that can discard messages.

use tidelog_client::DeclaredQueue;

const TOPIC_LIMITS: [&str; 3] = ["retention.ms", "retention.bytes", "retention.consumed.ms"];
const QUEUE_LIMITS: [&str; 5] = [
    "message.ttl.ms",
    "max.length",
    "max.length.bytes",
    "idle.expiry.ms",
    "delivery.limit",
];

/// Reads a limit. An absent or negative one is unlimited. The brokers ignore the spaces around a
/// number.
#[must_use]
pub fn limit(text: Option<&str>) -> u64 {
    text.and_then(|text| text.trim().parse().ok())
        .unwrap_or(u64::MAX)
}

/// Whether a value of `cleanup.policy` lists the policy.
#[must_use]
pub fn has_policy(policies: Option<&str>, policy: &str) -> bool {
    let mut listed = policies.unwrap_or_default().split(',');
    listed.any(|it| it.trim() == policy)
}

/// Explains how the change of a topic's setting can delete records. A `new` value of `None` stands
/// for an unknown default, which may be stricter.
#[must_use]
pub fn of_topic_setting(name: &str, old: Option<&str>, new: Option<&str>) -> Option<String> {
    let is_true = |it: Option<&str>| it.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
    let is_stricter = match name {
        "cleanup.policy" => new.is_none_or(|new| {
            let mut policies = new.split(',').map(str::trim);
            policies.any(|policy| !policy.is_empty() && !has_policy(old, policy))
        }),
        "remote.storage.enable" => is_true(old) && !is_true(new),
        name => TOPIC_LIMITS.contains(&name) && (new.is_none() || limit(new) < limit(old)),
    };
    is_stricter.then(|| format!("the new {name} can delete records"))
}

/// Explains how the change of a setting of a queue or share group can discard messages. `None` stands
/// for a setting that is off.
#[must_use]
pub fn of_queue_setting(name: &str, old: Option<&str>, new: Option<&str>) -> Option<String> {
    let is_stricter = match name {
        "dead.letter.discard" => new == Some("true") && old != new,
        "dead.letter.exchange" => old.is_some() && new.is_none(),
        // The policies that apply without this mark may have smaller limits.
        "former.policies" => new.is_none(),
        "errors.deadletterqueue.topic.name" => old.is_some() && new.is_none_or(str::is_empty),
        // The default that replaces a removed setting may be stricter.
        "share.delivery.count.limit" => old.is_some() && (new.is_none() || limit(new) < limit(old)),
        "retention.ms" => limit(new.or(Some("0"))) < limit(old.or(Some("0"))),
        name => QUEUE_LIMITS.contains(&name) && limit(new) < limit(old),
    };
    is_stricter.then(|| format!("the change of {name} can discard messages"))
}

/// Like [`of_queue_setting`], but only for a change that discards messages which `queue` has now, and
/// as a side effect. A time to live, for example, is itself a request to discard.
#[must_use]
pub fn of_present_messages(queue: &DeclaredQueue, name: &str, new: Option<&str>) -> Option<String> {
    let risk = of_queue_setting(name, queue.settings.get(name).map(String::as_str), new)?;
    let counts = queue.counts;
    let unfinished = counts.map(|counts| counts.ready + counts.delayed + counts.in_flight);
    let drops_oldest = (queue.settings.get("overflow")).is_none_or(|it| it == "drop-oldest");
    let (count, kept, noun) = match name {
        "max.length" if drops_oldest => (unfinished, limit(new), "records"),
        "max.length.bytes" if drops_oldest => (unfinished, 0, "records"),
        "former.policies" => (unfinished, 0, "records"),
        "dead.letter.exchange" => (
            counts.map(|counts| counts.waiting_dead_letters),
            0,
            "waiting dead letters",
        ),
        _ => return None,
    };
    match count {
        Some(count) => (count > kept).then(|| format!("{risk}, and the queue has {count} {noun}")),
        None => Some(format!("{risk}, and the queue's {noun} cannot be counted")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_client::QueueCounts;

    #[test]
    fn only_a_side_effect_on_present_messages_is_a_loss() {
        let (mut queue, mut counts) = (DeclaredQueue::default(), QueueCounts::default());
        assert!(of_present_messages(&queue, "max.length", Some("5")).is_some());
        (counts.ready, counts.in_flight) = (5, 1);
        queue.counts = Some(counts);
        for (name, value, is_loss) in [
            ("max.length", "5", true),
            ("max.length", "6", false),
            ("max.length.bytes", "5", true),
            ("message.ttl.ms", "5", false),
        ] {
            assert_eq!(
                of_present_messages(&queue, name, Some(value)).is_some(),
                is_loss,
                "{name}"
            );
        }
        assert!(of_present_messages(&queue, "former.policies", None).is_some());
        queue.settings.insert("overflow".into(), "refuse".into());
        assert_eq!(of_present_messages(&queue, "max.length", Some("5")), None);
    }
}
