//! A group's subscriptions by topic name and by pattern, and the detection of changes to them.

use super::group::ConsumerGroup;
use super::records::{Change, GroupMetadata, ResolvedRegex};
use super::visibility::Visibility;
use crate::Turn;
use crate::group::modern::epoch::metadata_hash;
use kafka_protocol::error::ResponseError;
use regex::Regex;
use std::collections::BTreeSet;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::re2::{self, Names};
use tidelog_broker_metadata::topic_name::is_internal;

/// Compiles a pattern in RE2 syntax (RE2/J in Kafka). Matching takes time linear in the length of
/// the name.
///
/// # Errors
/// `INVALID_REGULAR_EXPRESSION`.
pub fn compile(pattern: &str) -> Result<Regex, ApiError> {
    let invalid = |e: &dyn std::fmt::Display| {
        // The parser's message shows the pattern over several lines; the last line has the reason.
        let text = e.to_string();
        let reason = text.lines().last().unwrap_or_default().trim().to_owned();
        ApiError::new(
            ResponseError::InvalidRegularExpression,
            format!(
                "SubscribedTopicRegex `{pattern}` is not a valid regular expression: {reason}."
            ),
        )
    };
    re2::compile(pattern, Names::Ascii).map_err(|e| invalid(&e))
}

/// The topics that match the pattern and that all of these members may describe. Internal topics
/// never match, because consuming one's own commits would never end.
fn resolve(regex: &Regex, visibilities: &[&Visibility], turn: &Turn) -> ResolvedRegex {
    ResolvedRegex {
        topics: turn
            .image
            .topics
            .keys()
            .filter(|name| !is_internal(name) && regex.is_match(name))
            .filter(|name| {
                visibilities
                    .iter()
                    .all(|visibility| visibility.can_describe(name))
            })
            .cloned()
            .collect(),
        version: turn.image.change_id() as i64,
        timestamp_ms: turn.now_ms,
    }
}

impl ConsumerGroup {
    /// Records which topics a member may describe. If that or its subscription has changed, the
    /// patterns must be resolved again.
    pub(super) fn update_visibility(
        &mut self,
        id: &str,
        visibility: &Visibility,
        subscription_changed: bool,
    ) {
        if !visibility.is_limited() {
            return;
        }
        let before = self.visibilities.insert(id.to_owned(), visibility.clone());
        if subscription_changed || before.as_ref() != Some(visibility) {
            self.checked_index = None;
        }
    }

    /// Resolves every pattern in use, and removes unused ones. A known pattern is resolved again
    /// only after a metadata change.
    pub(super) fn update_patterns(&mut self, turn: &Turn, changes: &mut Vec<Change>) {
        let used: BTreeSet<String> = self
            .members
            .values()
            .filter_map(|m| m.metadata.pattern())
            .map(str::to_owned)
            .collect();
        let unused: Vec<String> = self
            .regexes
            .keys()
            .filter(|r| !used.contains(*r))
            .cloned()
            .collect();
        for regex in unused {
            self.change(changes, Change::Regex(regex, None));
        }
        let metadata_changed = self.checked_index != Some(turn.image.applied_index);
        for pattern in used {
            let known = self.regexes.get(&pattern);
            if known.is_some() && !metadata_changed {
                continue;
            }
            // The pattern compiled when its member joined; it can fail now only if a newer version
            // has a lower limit.
            let Ok(compiled) = compile(&pattern) else {
                continue;
            };
            let members = self.members.iter();
            let subscribers = members.filter(|(_, m)| m.metadata.pattern() == Some(&pattern));
            let visibilities = subscribers.filter_map(|(id, _)| self.visibilities.get(id));
            let resolved = resolve(&compiled, &visibilities.collect::<Vec<_>>(), turn);
            if known.is_none_or(|k| k.topics != resolved.topics) {
                self.change(changes, Change::Regex(pattern, Some(resolved)));
            }
        }
    }

    /// Increments the group epoch if `needed`, or if the subscribed topics have changed.
    pub(super) fn update_epoch(&mut self, turn: &Turn, needed: bool, changes: &mut Vec<Change>) {
        let metadata_changed = self.checked_index != Some(turn.image.applied_index);
        self.checked_index = Some(turn.image.applied_index);
        if !needed && !metadata_changed {
            return;
        }
        let topics: BTreeSet<&String> = self
            .members
            .values()
            .flat_map(|m| self.topics_of(m))
            .collect();
        let metadata_hash = metadata_hash(topics, &turn.image);
        if needed || metadata_hash != self.metadata_hash {
            let epoch = self.epoch + 1;
            self.change(
                changes,
                Change::Group(Some(GroupMetadata {
                    epoch,
                    metadata_hash,
                })),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_whole_name_has_to_match() {
        assert!(compile("a.*").unwrap().is_match("abc"));
        assert!(!compile("b").unwrap().is_match("abc"));
        assert!(compile("a|b").unwrap().is_match("b"));
        assert!(!compile("a|b").unwrap().is_match("bc"));
        assert!(compile(r"\Qa.b\E\d+").unwrap().is_match("a.b12"));
        assert!(!compile(r"\Qa.b\E\d+").unwrap().is_match("axb12"));
    }

    #[test]
    fn word_characters_are_ascii_as_in_re2() {
        assert!(compile(r"app-\w{1,30}").unwrap().is_match("app-orders"));
    }

    #[test]
    fn invalid_patterns_are_rejected() {
        for pattern in ["(", "a)|(b", "[", "(?=x)", "x{1000}{1000}{1000}"] {
            let rejection = compile(pattern).unwrap_err();
            assert_eq!(
                rejection.error,
                ResponseError::InvalidRegularExpression,
                "{pattern}"
            );
        }
    }
}
