//! Copies the committed offsets of consumer groups, and the start offsets of share groups.

use super::groups::{Commit, Commits, Group};
use crate::context::{Context, Warnings, find_mirror};
use crate::coverage::{self, Failures};
use crate::error::{Result, ensure};
use crate::pattern::pattern;
use crate::peer::Peer;
use crate::status;
use futures_util::future::{BoxFuture, join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tidelog_client::{ErrorCode, GroupListing, TopicPartition};
use tidelog_ops::SHARE;
use tidelog_proto_link::{Link, Missing, PartitionStatus, Scope, TopicStatus};
use tidelog_values::clock::now_ms;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(1);
/// Unchanged offsets are committed again within the shortest `offsets.retention.minutes`.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(45);
const CONCURRENT_GROUPS: usize = 64;
const KEPT_GROUPS_MAX: usize = 1000;
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// What the link knows of a group's local offsets.
#[derive(Default)]
struct Written {
    commits: Commits,
    /// The offsets of a commit whose outcome is unknown.
    attempted: BTreeMap<TopicPartition, i64>,
    /// A consumer has committed an offset here that is ahead of the source.
    is_kept: bool,
    /// The start offsets of a share group that wait for a barrier, and when they were read.
    held: Option<(Commits, i64)>,
}

impl Written {
    /// Whether the local `offset` is a consumer's own. Without a memory of its commits, the link relies on
    /// the stored list of kept groups.
    fn is_foreign(&self, partition: &TopicPartition, offset: i64) -> bool {
        self.attempted.get(partition) != Some(&offset)
            && match self.commits.get(partition) {
                Some(commit) => commit.offset != offset,
                None => self.is_kept,
            }
    }

    /// Returns the start offsets that a standby may set, if its last barrier was set at `synced_ms`. A
    /// start finishes records, so it must not overtake their dead letters.
    fn release(&mut self, mut starts: Commits, synced_ms: i64) -> Commits {
        let released = self.held.take_if(|(_, read_ms)| *read_ms < synced_ms);
        self.held.get_or_insert_with(|| (starts.clone(), now_ms()));
        let (released, _) = released.unwrap_or_default();
        starts.retain(|partition, _| released.contains_key(partition));
        for (partition, start) in &mut starts {
            start.offset = start.offset.min(released[partition].offset);
        }
        starts
    }
}

enum Outcome {
    Copied,
    /// The group is in use here, and has read all that it has read in the source.
    Ahead,
    /// The group is in use here, and would read records again that it has read in the source.
    Behind,
}

/// The periodic sync.
#[derive(Default)]
pub struct OffsetSync {
    /// By group.
    written: BTreeMap<String, Written>,
    /// With the highest version of the mirrors. A recreated topic has lost its offsets.
    renewed: Option<(Instant, u64)>,
    finished: Option<Instant>,
    failures: Failures,
    pub warnings: Warnings,
}

impl OffsetSync {
    pub fn is_due(&self) -> bool {
        self.finished
            .is_none_or(|finished| finished.elapsed() >= INTERVAL)
    }

    pub async fn run(&mut self, context: &Context, link: &Link) {
        self.warnings.clear();
        if link.groups.is_empty() {
            return;
        }
        let topics = status::gather(context, &link.name, Vec::new()).await.topics;
        let result = self.copy(context, link, topics, false).await;
        (self
            .failures
            .report(context, (link, Scope::Groups), &result))
        .await;
        match result {
            Ok(missing) => {
                let failed = missing.iter().filter(|item| item.is_pending);
                self.warnings.extend(failed.map(Missing::to_string));
                let kept = self.written.iter().filter(|(_, written)| written.is_kept);
                let kept = kept
                    .map(|(id, _)| id.clone())
                    .take(KEPT_GROUPS_MAX)
                    .collect();
                context.report(&link.name, |report| {
                    report.findings.kept_groups = Some(kept)
                });
            }
            Err(error) => drop(self.warnings.insert(error.message)),
        }
        self.finished = Some(Instant::now());
    }

    fn is_renewal_due(&mut self, topics: &[TopicStatus]) -> bool {
        let version = topics.iter().map(|topic| topic.mirror.version).max();
        let version = version.unwrap_or(0);
        let is_due = (self.renewed)
            .is_none_or(|(at, known)| at.elapsed() > RENEWAL_INTERVAL || known != version);
        if is_due {
            self.renewed = Some((Instant::now(), version));
        }
        is_due
    }

    /// Copies the offsets of `topics`, and returns the groups that lack some. Those whose copy has
    /// failed are pending. The last sync of a promotion also waits for the offsets of transactions.
    pub fn copy<'a>(
        &'a mut self,
        context: &'a Context,
        link: &'a Link,
        mut topics: Vec<TopicStatus>,
        is_last: bool,
    ) -> BoxFuture<'a, Result<Vec<Missing>>> {
        Box::pin(async move {
            let (source, topology) = context.source(link).await?;
            let shards = topology.topics.get(OFFSETS_TOPIC);
            let lacks_coordinator = shards.is_some_and(|topic| topic.leaders.contains(&None));
            ensure!(
                !(is_last && lacks_coordinator),
                "a group coordinator of the source is unavailable"
            );
            let local = context.peer(None).await?;
            let source_groups = list(&source, link).await?;
            let local_groups = list(&local, link).await?;
            let is_renewal = is_last || self.is_renewal_due(&topics);
            topics.retain(|topic| {
                topic.mirror.is_copying()
                    && (is_last || topology.source_of(&topic.mirror).is_some())
            });
            let round = Round {
                source_groups,
                synced_ms: coverage::observed(context, link).state_synced_ms,
                local_groups,
                context,
                link,
                source,
                local,
                topics,
                is_last,
                is_renewal,
            };
            Ok(self.copy_groups(&round).await)
        })
    }

    async fn copy_groups(&mut self, round: &Round<'_>) -> Vec<Missing> {
        // A listing omits the groups whose coordinator is moving.
        let mut ids: BTreeSet<&String> = round.source_groups.keys().collect();
        if round.is_last {
            ids.extend(round.local_groups.keys());
        }
        (self.written).retain(|id, _| ids.contains(id) || round.local_groups.contains_key(id));
        let kept = coverage::observed(round.context, round.link).kept_groups;
        let mut missing = Vec::new();
        for chunk in Vec::from_iter(ids).chunks(CONCURRENT_GROUPS) {
            let mut copies = Vec::new();
            for id in chunk {
                let mut written = self.written.remove(*id).unwrap_or_else(|| Written {
                    is_kept: kept.binary_search(*id).is_ok(),
                    ..Written::default()
                });
                copies.push(async move { (round.copy_group(id, &mut written).await, written) });
            }
            for (id, (outcome, written)) in chunk.iter().zip(join_all(copies).await) {
                self.written.insert((*id).clone(), written);
                let item =
                    |reason: &str| Missing::new(Scope::Groups, "group", &format!("{id:?}"), reason);
                if matches!(outcome, Ok(Outcome::Ahead | Outcome::Behind))
                    && !round.link.is_standby()
                {
                    self.warnings.insert(has_local_members(id));
                }
                missing.extend(match outcome {
                    Ok(Outcome::Ahead | Outcome::Behind) if round.link.is_standby() => {
                        Some(item("it has members here; stop them"))
                    }
                    Ok(Outcome::Copied | Outcome::Ahead) => None,
                    Ok(Outcome::Behind) => Some(item(
                        "it has had members here, and is behind the source; delete the local group",
                    )),
                    Err(error) => Some(item(&error.message).pending()),
                });
            }
        }
        missing
    }
}

pub fn has_local_members(id: &str) -> String {
    format!(
        "the offsets of group {id:?} are not copied, because it has had members here or is ahead of the source; delete the local group to copy them again"
    )
}

type Listings = BTreeMap<String, GroupListing>;

/// The groups that the link selects.
async fn list(peer: &Peer, link: &Link) -> Result<Listings> {
    let selection = pattern(&link.groups)?;
    let selected = peer
        .0
        .list_groups()
        .await?
        .into_iter()
        .filter(|g| selection.is_match(&g.group_id));
    Ok(selected
        .map(|group| (group.group_id.clone(), group))
        .collect())
}

fn has_members(group: &GroupListing) -> bool {
    !matches!(&*group.state, "Empty" | "Dead")
}

/// The coordinator records a protocol type when the first member joins. Share groups always have
/// one, as do the groups of a former source, so only their current members count. The same holds on a
/// standby, whose source decides.
fn is_in_local_use(link: &Link, group: &GroupListing) -> bool {
    let has_had_members = !group.protocol_type.is_empty() && group.kind != SHARE;
    has_members(group) || (has_had_members && !link.is_reversed && !link.is_standby())
}

/// The groups that would not resume exactly after a promotion.
pub async fn inexact_groups(context: &Context, link: &Link, source: &Peer) -> Result<Warnings> {
    let local = list(&context.peer(None).await?, link).await?;
    let warning = |(id, group): (String, GroupListing)| {
        match local.get(&id) {
        Some(local) if is_in_local_use(link, local) => Some(has_local_members(&id)),
        _ => has_members(&group).then(|| format!("group {id:?} has members in the source; offsets that they commit after the promotion are not copied")),
    }
    };
    Ok(list(source, link)
        .await?
        .into_iter()
        .filter_map(warning)
        .collect())
}

struct Round<'a> {
    context: &'a Context,
    link: &'a Link,
    source: Peer,
    local: Peer,
    source_groups: Listings,
    local_groups: Listings,
    topics: Vec<TopicStatus>,
    is_last: bool,
    /// Unchanged offsets are committed too.
    is_renewal: bool,
    synced_ms: i64,
}

impl Round<'_> {
    fn status(&self, partition: &TopicPartition) -> Option<&PartitionStatus> {
        let topic = self
            .topics
            .binary_search_by_key(&&*partition.topic, |t| &t.mirror.topic);
        let partitions = &self.topics[topic.ok()?].partitions;
        Some(
            &partitions[partitions
                .binary_search_by_key(&partition.partition, |p| p.index)
                .ok()?],
        )
    }

    async fn copy_group(&self, id: &str, written: &mut Written) -> Result<Outcome> {
        let (listed, known) = (self.source_groups.get(id), self.local_groups.get(id));
        let is_share = listed.or(known).is_some_and(|group| group.kind == SHARE);
        let group = |peer, listing: Option<&GroupListing>| Group {
            peer,
            id,
            coordinator: listing.map(|l| l.coordinator),
        };
        let (source, local) = (group(&self.source, listed), group(&self.local, known));
        let is_in_use = known.is_some_and(|group| is_in_local_use(self.link, group));
        if listed.is_none() && (is_in_use || is_share) {
            return Ok(Outcome::Copied);
        }
        let stable = (self.is_last && !is_in_use).then_some(&self.topics[..]);
        let originals = match read(&source, is_share, stable).await {
            Err(error)
                if listed.is_none() && error.code == ErrorCode::GROUP_AUTHORIZATION_FAILED =>
            {
                Commits::new()
            }
            commits => commits?,
        };
        let mut changed = originals.clone();
        if is_share && self.link.is_standby() {
            // The link copies all of a queue's progress, not only its start.
            changed.retain(|partition, _| !self.context.host.is_queue(id, &partition.topic));
            if !self.is_last {
                changed = written.release(changed, self.synced_ms);
            }
        }
        changed.retain(|partition, commit| {
            self.status(partition)
                .map(|log| clamp(commit, log))
                .is_some()
        });
        if !(is_in_use || is_share || self.is_renewal || written.is_kept || known.is_none()) {
            changed.retain(|partition, commit| written.commits.get(partition) != Some(commit));
        }
        if changed.is_empty() {
            return Ok(Outcome::Copied);
        }
        let own = read(&local, is_share, None).await?;
        let start =
            |partition: &TopicPartition| self.status(partition).map_or(0, |log| log.start_offset);
        if is_in_use {
            let is_behind = |(partition, new): (&TopicPartition, &Commit)| {
                own.get(partition)
                    .map_or(start(partition), |own| own.offset)
                    < new.offset
            };
            return Ok(match changed.iter().any(is_behind) {
                true => Outcome::Behind,
                false => Outcome::Ahead,
            });
        }
        let mut is_kept = false;
        changed.retain(|partition, new| {
            let Some(own) = own.get(partition) else {
                return true;
            };
            if self.link.is_standby() {
                return !is_share || new.offset != own.offset;
            }
            let is_ahead = own.offset > originals[partition].offset.max(start(partition))
                && (is_share || written.is_foreign(partition, own.offset));
            is_kept |= is_ahead;
            // Setting a share group's start, even to the same offset, discards its acknowledgements.
            !is_ahead && (!is_share || new.offset > own.offset)
        });
        written.is_kept = is_kept;
        self.commit((&local, is_share), changed, written).await?;
        Ok(if is_kept {
            Outcome::Ahead
        } else {
            Outcome::Copied
        })
    }

    async fn commit(
        &self,
        (group, is_share): (&Group<'_>, bool),
        mut commits: Commits,
        written: &mut Written,
    ) -> Result<()> {
        // A failover may have happened during the requests.
        let view = self.context.host.view();
        commits.retain(|partition, _| {
            find_mirror(&view, &partition.topic).is_some_and(|m| m.is_copying())
        });
        ensure!(
            self.context.host.is_controller(),
            "the controller has changed"
        );
        let offsets = commits
            .iter()
            .map(|(it, commit)| (it.clone(), commit.offset));
        written.attempted = offsets.collect();
        match (commits.is_empty(), is_share) {
            (true, _) => {}
            (false, false) => group.commit(&commits).await?,
            (false, true) => {
                let admin = &self.local.0;
                (admin.alter_share_group_offsets(group.id, &written.attempted)).await?;
            }
        }
        written.attempted.clear();
        written.commits.extend(commits);
        Ok(())
    }
}

async fn read(
    group: &Group<'_>,
    is_share: bool,
    stable: Option<&[TopicStatus]>,
) -> Result<Commits> {
    let result = match is_share {
        true => read_starts(group).await,
        false => group.read(stable).await,
    };
    match result {
        Err(error) if error.code == ErrorCode::GROUP_ID_NOT_FOUND => Ok(Commits::new()),
        result => result,
    }
}

async fn read_starts(group: &Group<'_>) -> Result<Commits> {
    let mut starts = Commits::new();
    for (partition, progress) in group.peer.0.share_group_progress(group.id).await? {
        if let Some(offset) = progress?.start {
            starts.insert(
                partition,
                Commit {
                    offset,
                    epoch: -1,
                    metadata: String::new(),
                },
            );
        }
    }
    Ok(starts)
}

/// A consumer would reset an offset beyond the end, and ignore a leader with a lower epoch.
fn clamp(commit: &mut Commit, log: &PartitionStatus) {
    if commit.offset > log.end_offset || commit.epoch >= log.leader_epoch {
        commit.offset = commit.offset.min(log.end_offset);
        commit.epoch = -1;
    }
}
