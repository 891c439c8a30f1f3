//! Finds the changes that can discard messages.

use super::{Action, Change};
use crate::declaration::kind::Kind;
use tidelog_ops::data_loss::{of_queue_setting, of_topic_setting};

/// Explains how a change can discard messages. For a policy, only the broker can tell.
pub fn data_loss(change: &Change<'_>) -> Option<String> {
    let entry = change.entry;
    match (entry.kind, change.action) {
        (Kind::Topic | Kind::Queue | Kind::Subscription | Kind::Webhook, Action::Delete) => {
            Some("its messages are no longer delivered".to_owned())
        }
        (Kind::Exchange, Action::Delete) if entry.word("type") == "x-delayed-message" => {
            Some("its delayed messages are deleted".to_owned())
        }
        (_, Action::Create) => None,
        (Kind::Topic, _) => topic_loss(change, "settings"),
        (Kind::Queue | Kind::Subscription | Kind::Group, _) => {
            queue_loss(change).or_else(|| topic_loss(change, "topic_settings"))
        }
        _ => None,
    }
}

fn topic_loss(change: &Change<'_>, table: &str) -> Option<String> {
    let current = change.current?;
    change.settings(table).into_iter().find_map(|(name, new)| {
        let old = current
            .text(&format!("{table}.{name}"))
            .or(current.effective.get(&name).map(String::as_str));
        of_topic_setting(&name, old, new.as_deref())
    })
}

fn queue_loss(change: &Change<'_>) -> Option<String> {
    let current = change.current?;
    change
        .settings("settings")
        .into_iter()
        .find_map(|(name, new)| {
            of_queue_setting(
                &name,
                current.text(&format!("settings.{name}")),
                new.as_deref(),
            )
        })
}
