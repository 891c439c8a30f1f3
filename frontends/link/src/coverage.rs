//! Reports what a link selects but does not copy.
//!
//! Each task of the controller replaces the findings of its [`Scope`]. They are stored when they change,
//! so that another controller, and a failover without the source, still know them.

use crate::context::{Context, find_mirror, is_following, mirrors_of};
use crate::error::{Error, Result};
use crate::pattern::pattern;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_broker_api::link::LinkView;
use tidelog_proto_link::{Coverage, Failure, Link, Mirror, Missing, Scope, TopicStatus};
use tidelog_values::clock::now_ms;
use tokio::time::Instant;

/// For each scope. One more entry counts the others.
const MISSING_MAX: usize = 100;
const TEXT_BYTES_MAX: usize = 500;
/// A new controller or leader may overstate a lag by this much, until it reaches the source.
const STORE_INTERVAL_MS: i64 = 15_000;
/// A shorter failure is a change of a leader or a coordinator.
const FAILURE_MIN: Duration = Duration::from_secs(5);
/// The kind of the entry for the state of a whole cluster.
pub const STATE: &str = "state";

pub fn printable(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].replace(char::is_control, "\u{fffd}")
}

/// Shortens a list to what a response and the metadata may hold. Pending entries come last.
pub fn bounded(mut missing: Vec<Missing>) -> Vec<Missing> {
    missing.sort_by_key(|item| item.is_pending);
    let omitted = missing.split_off(missing.len().min(MISSING_MAX));
    for item in &mut missing {
        (item.name, item.reason) = (printable(&item.name), printable(&item.reason));
    }
    if let Some(first) = omitted.first() {
        let reason = format!("{} more are not listed", omitted.len());
        missing.push(Missing {
            is_pending: first.is_pending,
            ..Missing::new(first.scope(), "others", "", reason)
        });
    }
    missing
}

/// Replaces the findings of one scope, and logs the new ones.
pub fn set_missing(context: &Context, link: &Link, scope: Scope, missing: Vec<Missing>) {
    let missing = bounded(missing);
    context.report(&link.name, |report| {
        let known = report.findings.missing.entry(scope).or_default();
        for item in missing.iter().filter(|item| !item.is_pending) {
            if !(known.iter()).any(|old| old.is_same_resource(item) && !old.is_pending) {
                tracing::warn!(link = link.name, "the link does not copy {item}");
            }
        }
        *known = missing;
    });
}

/// Tells failures that last from those that the next round does not meet.
#[derive(Default)]
pub struct Failures(BTreeMap<(String, String), Instant>);

impl Failures {
    /// Takes the findings of one round, of which the pending ones are failures. Returns the others, and
    /// the failures that have lasted.
    pub fn lasting(&mut self, found: &[Missing]) -> Vec<Missing> {
        let (before, mut lasting) = (std::mem::take(&mut self.0), Vec::new());
        for item in found {
            let key = (item.kind.clone(), item.name.clone());
            let since = before.get(&key).copied().unwrap_or_else(Instant::now);
            if item.is_pending {
                self.0.insert(key, since);
            }
            if !item.is_pending || since.elapsed() >= FAILURE_MIN {
                lasting.push(Missing {
                    is_pending: false,
                    ..item.clone()
                });
            }
        }
        lasting
    }

    /// Counts the time of these failures again, unless they concern topics or have lasted already.
    pub fn excuse(&mut self, found: &[Missing]) {
        for item in found.iter().filter(|item| item.kind != Missing::TOPIC) {
            let since = self.0.get_mut(&(item.kind.clone(), item.name.clone()));
            if let Some(since) = since.filter(|since| since.elapsed() < FAILURE_MIN) {
                *since = Instant::now();
            }
        }
    }

    /// Sets the findings of a scope from the result of a round. If the source is unreachable, the
    /// earlier ones stay, and the lag shows the outage.
    pub async fn report(
        &mut self,
        context: &Context,
        (link, scope): (&Link, Scope),
        result: &Result<Vec<Missing>>,
    ) {
        let lasting = match result {
            Ok(found) => self.lasting(found),
            Err(_) if context.source(link).await.is_err() => return,
            Err(error) => match self.lasting(&[failed_round(scope, error)]) {
                lasting if lasting.is_empty() => return,
                lasting => lasting,
            },
        };
        set_missing(context, link, scope, lasting);
    }
}

fn failed_round(scope: Scope, error: &Error) -> Missing {
    let kind = match scope {
        Scope::Topics => "topics",
        Scope::Groups => "groups",
        Scope::Acls => "acls",
        Scope::State => STATE,
    };
    Missing::new(scope, kind, "", &*error.message).pending()
}

/// The stored coverage, with the later findings of this broker.
pub fn observed(context: &Context, link: &Link) -> Coverage {
    let mut coverage = link.coverage.clone().unwrap_or_default();
    // The service drops the findings of such a link only in its next round.
    let is_final = link.has_ended && !is_following(&context.host.view(), link);
    context.report(&link.name, |report| {
        if is_final {
            return;
        }
        let findings = &report.findings;
        (coverage.missing).retain(|item| !findings.missing.contains_key(&item.scope()));
        (coverage.missing).extend(findings.missing.values().flatten().cloned());
        coverage.contact_ms = coverage.contact_ms.max(findings.contact_ms);
        coverage.state_synced_ms = coverage.state_synced_ms.max(findings.state_synced_ms);
        if let Some(kept) = &findings.kept_groups {
            coverage.kept_groups.clone_from(kept);
        }
    });
    coverage.missing.retain(|item| match item.scope() {
        Scope::Topics | Scope::State => true,
        Scope::Groups => !link.groups.is_empty(),
        Scope::Acls => link.copies_acls,
    });
    coverage.missing.sort_by_key(|item| item.scope);
    coverage
}

/// A mirror that has stopped. One whose source was deleted lacks nothing.
pub fn stopped(mirror: &Mirror) -> Option<Missing> {
    let is_missing = mirror.failure() != Failure::None && !mirror.is_source_deleted;
    is_missing.then(|| {
        let reason = format!("it is {} ({})", mirror.state_name(), mirror.reason);
        Missing::new(Scope::Topics, Missing::TOPIC, &mirror.topic, reason)
    })
}

/// The partitions that have stopped because their disks are full. They continue when there is room.
pub fn full_partitions(topics: &[TopicStatus]) -> Vec<Missing> {
    let reason = "a disk of its replicas is nearly full, and a standby drops no unfinished message; add space";
    let mut full = Vec::new();
    for topic in topics.iter().filter(|it| it.mirror.is_copying()) {
        for log in topic
            .partitions
            .iter()
            .filter(|it| it.is_full && it.lag > Some(0))
        {
            let name = format!("{}-{}", topic.mirror.topic, log.index);
            full.push(Missing::new(Scope::State, "partition", &name, reason));
        }
    }
    full
}

/// A paused link does not know what its source has created or deleted.
pub fn paused() -> Missing {
    Missing::new(Scope::Topics, "link", "", "it is paused")
}

/// A selected topic whose mirror the link has yet to create.
pub fn not_mirrored(topic: &str) -> Missing {
    Missing::new(
        Scope::Topics,
        Missing::TOPIC,
        topic,
        "it is not mirrored yet",
    )
    .pending()
}

/// The mirrors that a resync or an operator has deleted since the last round. A link that is paused, or
/// cannot reach its source, has no rounds, so its selection may have changed since then.
fn deleted_mirrors(context: &Context, view: &LinkView, link: &Link) -> Vec<Missing> {
    let deleted: Vec<String> = context.report(&link.name, |report| {
        let is_switched = |id: &Vec<u8>| link.switched_topic_ids.binary_search(id).is_ok();
        let mirrored = report.findings.mirrored.iter();
        let deleted =
            mirrored.filter(|(name, id)| find_mirror(view, name).is_none() && !is_switched(id));
        deleted.map(|(name, _)| name.clone()).collect()
    });
    if deleted.is_empty() || link.has_ended {
        return Vec::new();
    }
    let selection = pattern(&link.topics).ok();
    let selected = deleted
        .iter()
        .filter(|name| selection.as_ref().is_none_or(|it| it.is_match(name)));
    selected.map(|name| not_mirrored(name)).collect()
}

/// The coverage as responses show it, with what the metadata says itself.
pub fn described(context: &Context, view: &LinkView, link: &Link) -> Coverage {
    let mut coverage = observed(context, link);
    let mut found = deleted_mirrors(context, view, link);
    found.extend(mirrors_of(view, link).into_iter().filter_map(stopped));
    for item in bounded(found) {
        coverage.missing.retain(|old| !old.is_same_resource(&item));
        coverage.missing.push(item);
    }
    if link.is_standby() && coverage.state_synced_ms == 0 {
        let reason =
            "the first copy of the queues' progress and of MQTT's sessions is not complete";
        (coverage.missing).push(Missing::new(Scope::State, STATE, "", reason).pending());
    } else if link.is_standby() {
        coverage.state_lag_ms = Some((now_ms() - coverage.state_synced_ms).max(0) as u64);
    }
    coverage.is_live = context.host.is_controller();
    coverage
}

/// The condition under which [`store`] writes the findings.
#[derive(Clone, Copy)]
pub enum Due {
    /// The findings have changed, or the stored times are old.
    Periodically,
    /// Even a later time is stored, because a failover may follow.
    AnyChange,
}

pub async fn store(context: &Context, name: &str, due: Due) -> Result<()> {
    let Some(link) = context.host.link(name) else {
        return Ok(());
    };
    let (new, old) = (
        observed(context, &link),
        link.coverage.clone().unwrap_or_default(),
    );
    let summary = |coverage: &Coverage| {
        let items = coverage.missing.iter();
        let items =
            Vec::from_iter(items.map(|it| (it.kind.clone(), it.name.clone(), it.is_pending)));
        (
            items,
            coverage.kept_groups.clone(),
            coverage.state_synced_ms == 0,
        )
    };
    let is_due = match due {
        Due::Periodically => {
            new.contact_ms - old.contact_ms >= STORE_INTERVAL_MS || summary(&new) != summary(&old)
        }
        Due::AnyChange => new != old,
    };
    if is_due {
        context.host.store_coverage(name.to_owned(), new).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(name: &str) -> Missing {
        Missing::new(Scope::Groups, "group", name, "a\nreason")
    }

    #[test]
    fn a_failure_is_reported_once_it_has_lasted_without_a_break() {
        let (mut failures, found) = (Failures::default(), [group("a").pending(), group("b")]);
        assert_eq!(failures.lasting(&found), [group("b")]);
        (failures.0.values_mut()).for_each(|since| *since -= FAILURE_MIN);
        assert_eq!(failures.lasting(&found), [group("a"), group("b")]);
        assert_eq!(failures.lasting(&[]), []);
        assert_eq!(failures.lasting(&found), [group("b")]);
    }

    #[test]
    fn a_long_list_keeps_what_needs_an_operator() {
        let pending = (0..MISSING_MAX + 5).map(|number| group(&number.to_string()).pending());
        let kept = bounded(pending.chain([group("stuck")]).collect());
        assert_eq!(
            (&*kept[0].name, &*kept[0].reason),
            ("stuck", "a\u{fffd}reason")
        );
        assert_eq!(kept[MISSING_MAX].reason, "6 more are not listed");
    }
}
