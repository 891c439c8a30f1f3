//! The plan for changing the settings of a topic.

use super::{CONTENTS_TIMEOUT, Effect, Plan, dependants};
use crate::numbers::{counted, duration, size};
use crate::queue::declaration;
use crate::record_lifetime::{CLEANUP_POLICY, RETENTION_MS};
use crate::{boxed, position};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_client::{
    Admin, ConfigChange, ConfigDescription, ConfigResource, ConfigSource, PartitionContents,
    Result, TieredSize, TopicInfo, TopicPartition,
};

const RETENTION_BYTES: &str = "retention.bytes";
const CONSUMED_MS: &str = "retention.consumed.ms";
const COMPACTION_DELAYS: [&str; 2] = ["min.compaction.lag.ms", "delete.retention.ms"];
const TIERING: &str = "remote.storage.enable";

/// The effective values of a topic's settings.
pub type Values = BTreeMap<String, String>;

#[derive(Debug)]
pub struct SettingsPlan {
    pub after: Values,
    pub plan: Plan,
}

/// A rule by which a topic deletes records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Rule {
    Age { ms: i64 },
    Size { bytes: i64 },
    Compaction,
    Consumption { ms: i64 },
    EndOfTiering,
}

/// The partitions whose leaders have responded.
struct Contents {
    local: BTreeMap<TopicPartition, PartitionContents>,
    tiered: BTreeMap<TopicPartition, TieredSize>,
}

/// # Errors
/// Fails with the broker's refusal of the changes, and if the topic cannot be described.
#[boxed]
pub async fn plan(
    admin: &Admin,
    topic: &Arc<TopicInfo>,
    changes: &[ConfigChange],
) -> Result<SettingsPlan> {
    let resource = ConfigResource::Topic(topic.name.to_string());
    admin.alter_configs(&resource, changes, true).await?;
    let settings = admin.explain_configs(&resource).await?;
    let after = changed(&settings, changes);
    let has_queue = declaration(admin, &topic.name).await.is_some();
    // An inherited limit spares the unfinished jobs of the topic's queue, and an own one does not.
    let becomes_own = |name: &str| {
        let is_own = |it: &ConfigDescription| {
            it.entry.name == name && it.entry.source == ConfigSource::Topic
        };
        let sets = |change: &ConfigChange| matches!(change, ConfigChange::Set(it, _) if it == name);
        has_queue && changes.iter().any(sets) && !settings.iter().any(is_own)
    };
    let rules = stricter_rules(&values(&settings), &after, becomes_own);
    let mut plan = Plan::new(topic.id);
    if rules.is_empty() {
        return Ok(SettingsPlan { after, plan });
    }
    let topics = std::slice::from_ref(topic);
    let (local, tiered) = tokio::join!(
        admin.contents(topics, CONTENTS_TIMEOUT),
        admin.tiered_sizes(topics, CONTENTS_TIMEOUT)
    );
    let unknown = topic.partitions.len().saturating_sub(local.len());
    let contents = Contents { local, tiered };
    for rule in &rules {
        let effect = match loss(admin, topic, &contents, *rule).await? {
            Some(loss) => Effect::harm("records-deleted", loss),
            None => Effect::risk(
                "retention-lowered",
                format!(
                    "the new {} can delete later records, but none that the topic has now",
                    rule.setting()
                ),
            ),
        };
        // What a partition without a leader has is not known.
        plan.extend((effect.is_harm() || unknown == 0).then(|| effect.on(&topic.name).of(rule)));
    }
    if unknown > 0 {
        let text = format!(
            "an unknown number of records will be deleted from {} whose leaders are not responding",
            counted(unknown, "partition")
        );
        plan.push(
            Effect::harm("records-unknown", text)
                .on(&topic.name)
                .of(&rules),
        );
    }
    plan.extend(dependants(&topic.name).map(|effect| effect.of(&rules)));
    Ok(SettingsPlan { after, plan })
}

/// Reads a limit. An absent or negative one is unlimited. The brokers ignore the spaces around a
/// number.
pub(super) fn limit(text: Option<&str>) -> u64 {
    text.and_then(|text| text.trim().parse().ok())
        .unwrap_or(u64::MAX)
}

/// Whether a value of `cleanup.policy` lists the policy.
fn has_policy(policies: Option<&str>, policy: &str) -> bool {
    policies
        .unwrap_or_default()
        .split(',')
        .any(|it| it.trim() == policy)
}

/// Whether the setting decides which records a topic keeps.
pub fn is_about_retention(name: &str) -> bool {
    [
        CLEANUP_POLICY,
        RETENTION_MS,
        RETENTION_BYTES,
        CONSUMED_MS,
        TIERING,
    ]
    .contains(&name)
        || COMPACTION_DELAYS.contains(&name)
}

pub fn values(settings: &[ConfigDescription]) -> Values {
    let value = |it: &ConfigDescription| Some((it.entry.name.clone(), it.entry.value.clone()?));
    settings.iter().filter_map(value).collect()
}

pub(super) fn changed(settings: &[ConfigDescription], changes: &[ConfigChange]) -> Values {
    let mut after = values(settings);
    for change in changes {
        let (name, value) = match change {
            ConfigChange::Set(name, value) => (name, Some(value.clone())),
            ConfigChange::Delete(name) => {
                let setting = settings.iter().find(|it| it.entry.name == *name);
                (name, setting.and_then(|it| Some(it.inherited.clone()?.0)))
            }
        };
        after.insert(name.clone(), value.unwrap_or_default());
    }
    after
}

/// The rules that apply with these values, apart from the end of tiering.
fn rules(values: &Values) -> Vec<Rule> {
    let value = |name: &str| values.get(name).map(String::as_str);
    let bound = |name| {
        i64::try_from(limit(value(name)))
            .ok()
            .filter(|it| *it < i64::MAX)
    };
    let has = |policy| has_policy(value(CLEANUP_POLICY), policy);
    let rules = [
        (bound(RETENTION_MS).filter(|_| has("delete"))).map(|ms| Rule::Age { ms }),
        (bound(RETENTION_BYTES).filter(|_| has("delete"))).map(|bytes| Rule::Size { bytes }),
        has("compact").then_some(Rule::Compaction),
        (bound(CONSUMED_MS).filter(|_| has("consumed"))).map(|ms| Rule::Consumption { ms }),
    ];
    rules.into_iter().flatten().collect()
}

/// The rules that the changes introduce or tighten.
fn stricter_rules(
    before: &Values,
    after: &Values,
    becomes_own: impl Fn(&str) -> bool,
) -> Vec<Rule> {
    let is_tightened = |name: &str| {
        limit(after.get(name).map(|it| &**it)) < limit(before.get(name).map(|it| &**it))
    };
    let is_tiered = |values: &Values| {
        values
            .get(TIERING)
            .is_some_and(|it| it.trim().eq_ignore_ascii_case("true"))
    };
    let is_new = |policy| !has_policy(before.get(CLEANUP_POLICY).map(|it| &**it), policy);
    let is_stricter = |name| is_new("delete") || is_tightened(name) || becomes_own(name);
    let mut found = rules(after);
    found.retain(|rule| match rule {
        Rule::Age { .. } => is_stricter(RETENTION_MS),
        Rule::Size { .. } => is_stricter(RETENTION_BYTES),
        Rule::Compaction => is_new("compact") || COMPACTION_DELAYS.into_iter().any(is_tightened),
        Rule::Consumption { .. } => is_new("consumed") || is_tightened(CONSUMED_MS),
        Rule::EndOfTiering => false,
    });
    found.extend((is_tiered(before) && !is_tiered(after)).then_some(Rule::EndOfTiering));
    found
}

/// Whether a topic with the values `after` deletes records that it would keep with those `before`.
pub(super) fn is_stricter(before: &Values, after: &Values) -> bool {
    !stricter_rules(before, after, |_| false).is_empty()
}

/// Says in whole sentences how long a topic with these values keeps its records.
pub fn describe(values: &Values) -> String {
    let sentence = |rule| match rule {
        Rule::Age { ms } => format!(
            "Records are deleted {} after they were written.",
            duration(ms)
        ),
        Rule::Size { bytes } => format!(
            "Records are deleted when their partition is larger than {}, the oldest first.",
            size(bytes)
        ),
        Rule::Compaction => {
            "Only the latest record of each key is kept, and records without a key are rejected."
                .to_owned()
        }
        Rule::Consumption { ms } => format!(
            "Records are deleted {} after all share groups have finished them, unless a consumer \
             group has yet to read them.",
            duration(ms)
        ),
        Rule::EndOfTiering => String::new(),
    };
    match Vec::from_iter(rules(values).into_iter().map(sentence)) {
        none if none.is_empty() => "Records are kept forever.".to_owned(),
        sentences => sentences.join(" "),
    }
}

impl Rule {
    fn setting(self) -> &'static str {
        match self {
            Rule::Age { .. } => RETENTION_MS,
            Rule::Size { .. } => RETENTION_BYTES,
            Rule::Compaction => "compaction",
            Rule::Consumption { .. } => CLEANUP_POLICY,
            Rule::EndOfTiering => TIERING,
        }
    }
}

/// Describes the present records that the rule deletes, if there can be any.
async fn loss(
    admin: &Admin,
    topic: &TopicInfo,
    contents: &Contents,
    rule: Rule,
) -> Result<Option<String>> {
    let of = |it: &PartitionContents| (it.end_offset - it.start_offset).max(0);
    let stored: i64 = contents.local.values().map(of).sum();
    let up_to = |records: i64, rest: &str| {
        (records > 0).then(|| format!("up to {} {rest}", counted(records, "record")))
    };
    Ok(match rule {
        Rule::Age { ms } => {
            let rest = format!(
                "older than {} will be deleted, each when the rest of its segment is as old",
                duration(ms)
            );
            up_to(older_than(admin, contents, ms).await?, &rest)
        }
        Rule::Size { bytes } => too_large(contents, bytes),
        Rule::Compaction => up_to(
            stored,
            "will be deleted: those with a later record of the same key, and all without a key",
        ),
        Rule::Consumption { .. } => up_to(
            stored,
            "will be deleted: those that all share groups have finished or skipped, unless a \
             consumer group has yet to read them",
        ),
        Rule::EndOfTiering => uploaded(topic, contents),
    })
}

async fn older_than(admin: &Admin, contents: &Contents, ms: i64) -> Result<i64> {
    let time = position::ago(ms);
    let keys = contents.local.keys();
    let positions = Vec::from_iter(keys.map(|it| (it.topic.to_string(), it.partition, time)));
    let kept = admin.offsets(positions).await?.into_iter();
    let older = kept.filter_map(|(topic, partition, first)| {
        let stored = contents.local.get(&TopicPartition::new(topic, partition))?;
        Some((first.min(stored.end_offset) - stored.start_offset).max(0))
    });
    Ok(older.sum())
}

fn too_large(contents: &Contents, bytes: i64) -> Option<String> {
    // Uploaded segments that are still local count twice, so no deletion goes unannounced.
    let may_be_larger = |(key, stored): &(&TopicPartition, &PartitionContents)| {
        let remote = contents.tiered.get(*key).map_or(0, |it| it.remote_bytes);
        stored.bytes.is_none_or(|local| local + remote > bytes)
    };
    let larger = contents.local.iter().filter(may_be_larger).count();
    (larger > 0).then(|| {
        format!(
            "the oldest records of up to {} larger than {} will be deleted; a single segment shrinks only if it is more than twice as large",
            counted(larger, "partition"),
            size(bytes)
        )
    })
}

/// A follower may have dropped more segments than the leader, so everything that was uploaded is at
/// stake.
fn uploaded(topic: &TopicInfo, contents: &Contents) -> Option<String> {
    let bytes: i64 = contents.tiered.values().map(|it| it.remote_bytes).sum();
    let lost = "will be deleted from remote storage, with all records that a replica no longer \
                has on its disk";
    match contents.tiered.len() == topic.partitions.len() {
        true => (bytes > 0).then(|| format!("{} {lost}", size(bytes))),
        false => Some(format!("the topic's objects {lost}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shorter_delay_of_compaction_is_stricter_only_for_a_compacted_topic() {
        for name in COMPACTION_DELAYS {
            let values = |policy: &str, ms: &str| {
                Values::from([
                    (CLEANUP_POLICY.into(), policy.into()),
                    (name.into(), ms.into()),
                ])
            };
            assert!(is_stricter(
                &values("compact", "9"),
                &values("compact", "0")
            ));
            assert!(!is_stricter(
                &values("compact", "0"),
                &values("compact", "9")
            ));
            assert!(!is_stricter(&values("delete", "9"), &values("delete", "0")));
        }
    }

    #[test]
    fn every_policy_is_described() {
        for (policy, ms, bytes, expected) in [
            ("delete", "604800000", "-1", "deleted 7 days after they"),
            ("delete", "-1", "-1", "kept forever"),
            ("", "604800000", "1073741824", "kept forever"),
            (
                "delete",
                "-1",
                "1073741824",
                "larger than 1 GiB, the oldest",
            ),
            ("compact", "604800000", "-1", "without a key are rejected."),
            ("compact, delete", "86400000", "-1", "deleted 1 day after"),
            ("consumed", "-1", "-1", "1 minute after all share groups"),
        ] {
            let names = [CLEANUP_POLICY, RETENTION_MS, RETENTION_BYTES, CONSUMED_MS];
            let values = names.into_iter().zip([policy, ms, bytes, "60000"]);
            let text = describe(&values.map(|(a, b)| (a.into(), b.into())).collect());
            assert!(text.contains(expected), "{policy} {ms} {bytes}: {text}");
            assert_eq!(text.contains("7 days"), expected.contains("7 days"));
        }
    }
}
