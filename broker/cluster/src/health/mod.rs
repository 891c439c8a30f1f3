//! Reports whether this broker is ready to serve clients and, if not, why.
//!
//! Orchestrators such as Kubernetes take an unready broker out of service and pause rolling updates
//! for it. A *reason* is therefore only a condition that keeps this broker from serving, or that
//! makes it unsafe to stop the next one: replicas that have not caught up since startup, or
//! that are being rebuilt. A condition that removing the broker would not help is a *note*: partitions that other brokers
//! must repair, and a full disk, from which consumers can still read and which an update may fix.
//!
//! The metadata quorum is inferred from the connections to its voters. A broker whose process has
//! exited is noticed immediately, an unreachable one after `peer.suspicion.timeout.ms`. Knowing a
//! leader is not enough, because a leader that has lost its majority still considers itself the
//! leader.

mod conflicts;
mod partitions;
pub mod signing_keys;
mod status;
pub mod trust_store;

pub use partitions::Partitions;
use tidelog_values::sentences::NO_METADATA_MAJORITY;

use crate::cluster::Cluster;
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use tidelog_broker_api::health::{HealthCode as Code, HealthLine};
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_proto_recovery::MetadataOutcome;
use tidelog_replication::{BrokerAction, BrokerId, BrokerStatus, METADATA_GROUP};
use tidelog_values::escape::printable;

/// The most partitions listed by name in one line.
const MAX_LISTED: usize = 5;

/// Whether a report may name partitions. Topic names are confidential.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    Names,
    Counts,
}

/// The problems of one broker, one line each.
#[derive(Debug)]
pub struct Health {
    pub status: BrokerStatus,
    /// Why the broker is not ready. Empty if it is ready.
    pub reasons: Vec<HealthLine>,
    /// Problems that do not affect readiness.
    pub notes: Vec<HealthLine>,
    pub partitions: Partitions,
}

impl Health {
    /// Evaluates local state only, without contacting other brokers.
    pub fn of(cluster: &Cluster) -> Health {
        Health::with_detail(cluster, Detail::Names)
    }

    /// As [`Health::of`], with `detail` in the reasons and notes.
    pub fn with_detail(cluster: &Cluster, detail: Detail) -> Health {
        let image = cluster.metadata.load();
        let status = cluster.status();
        let mut reasons = Code::Other.lines(status::reasons(cluster, status, detail));
        if !status.permits(BrokerAction::UseData) {
            return Health {
                status,
                reasons,
                notes: Code::Conflict.lines(conflicts::notes(cluster)),
                partitions: Partitions::of(cluster, &image),
            };
        }
        // Such a broker has no members of the metadata group to report on.
        let lacks_metadata = matches!(
            status,
            BrokerStatus::Joining | BrokerStatus::CopyingMetadata
        );
        let knows_no_voters = lacks_metadata && !reasons.is_empty();
        if !knows_no_voters {
            reasons.extend(metadata_problems(cluster));
        }
        if reasons.is_empty() && !status.permits(BrokerAction::ReportReady) {
            let message = "waiting for the leader of the metadata group to register this broker";
            reasons.push(Code::Other.line(message));
        }
        if reasons.is_empty() {
            let seeds = cluster.config.seeds().into_iter().map(|seed| seed.broker);
            let unknown =
                seeds.filter(|b| !image.brokers.contains_key(b) && !image.retired.contains(b));
            let missing: Vec<_> = unknown.collect();
            if !missing.is_empty() {
                reasons.push(Code::Other.line(format!(
                    "waiting for {} of seed.brokers to register for the first time",
                    format_brokers(&missing)
                )));
                reasons.extend(connection_errors(cluster, &missing));
            }
        }
        let may_open = !knows_no_voters && status != BrokerStatus::Migrating;
        if cluster.opened_index.load(Ordering::Acquire) == 0 && may_open {
            reasons.push(Code::Other.line(unopened_replicas_reason(cluster, &image, detail)));
        }
        reasons.extend(Code::Conflict.lines(conflicts::diverged_reason(cluster, &image, detail)));
        let partitions = Partitions::of(cluster, &image);
        let of_disks = [
            full_disk_note,
            journal_volume_note,
            hanging_syncs_note,
            failing_disk_note,
        ];
        let mut notes = Code::Disk.lines(of_disks.into_iter().filter_map(|note| note(cluster)));
        if let Some(shedding) = cluster.shedding() {
            let line = Code::Shedding.line(format!("shedding clients: {}", shedding.fault));
            // A load balancer must stop sending clients that the broker refuses.
            match shedding.fault.is_disabling() && reasons.is_empty() {
                true => reasons.push(line),
                false => notes.push(line),
            }
        }
        notes.extend(Code::TaskPanicked.lines(panic_notes(cluster)));
        notes.extend(
            cluster
                .is_held()
                .then(|| Code::Held.line(crate::cluster::Hold::REASON)),
        );
        notes.extend(Code::Conflict.lines(conflicts::notes(cluster)));
        let pending = cluster.catch_up.pending(cluster).unwrap_or_default();
        reasons.extend(Code::Disk.lines(stalled_start_reason(cluster, !pending.is_empty())));
        if !pending.is_empty() {
            let line = Code::CatchingUp.line(format!(
                "replicas are catching up: {}",
                format_names(&pending, detail)
            ));
            // Replicas cannot catch up on a full disk, and freeing space may need this broker in
            // service.
            match cluster.node.disk_has_free_space() {
                true => reasons.push(line),
                false => notes.push(line),
            }
        }
        if let Some(recovery) = image.recoveries.running() {
            let text = "a forced recovery is in progress; see `tidelog cluster status`";
            let line = Code::ForcedRecovery.line(text);
            // Other partitions keep serving while only some are recovered.
            match recovery.metadata() {
                MetadataOutcome::Intact => notes.push(line),
                _ => reasons.push(line),
            }
        }
        notes.extend(Code::PartitionsUnavailable.lines(partitions.notes(detail)));
        let lost = image.replacements.lost_count(cluster.id);
        notes.extend((lost > 0).then(|| {
            Code::ReplicasLost.line(format!(
                "replicas that were lost with an earlier data directory or journal and had no other \
                 copy: {lost}; see `tidelog cluster status`"
            ))
        }));
        notes.extend(Code::Credentials.lines(trust_store::notes(cluster)));
        notes.extend(Code::Credentials.lines(signing_keys::problems(cluster, detail)));
        notes.extend(remote_storage_notes(cluster, &image, detail));
        notes.extend(Code::RemoteStorageUnused.lines(relay_notes(cluster, detail)));
        Health {
            status,
            reasons,
            notes,
            partitions,
        }
    }

    pub fn is_ready(&self) -> bool {
        self.reasons.is_empty()
    }

    /// Formats one line for the readiness, one for each reason and note, and one for an unusual status.
    pub fn text(&self) -> String {
        let not = if self.is_ready() { "" } else { "not " };
        let mut text = format!("{not}ready\n");
        for reason in &self.reasons {
            text += &format!("{reason}\n");
        }
        if self.status != BrokerStatus::Serving {
            text += &format!("status: {}\n", self.status.name());
        }
        for note in &self.notes {
            text += &format!("note: {note}\n");
        }
        text
    }

    pub fn json(&self) -> String {
        let (reasons, notes) = (
            HealthLine::texts(&self.reasons),
            HealthLine::texts(&self.notes),
        );
        let status = self.status.name();
        let object =
            json!({"ready": self.is_ready(), "reasons": reasons, "notes": notes, "status": status});
        format!("{object}\n")
    }
}

/// Explains why this broker knows no metadata leader that is backed by a majority, one line per
/// reason. Empty if it knows one.
pub fn metadata_problems(cluster: &Cluster) -> Vec<HealthLine> {
    let node = &cluster.node;
    let seeds: Vec<_> = cluster.config.seeds().iter().map(|s| s.broker).collect();
    let group = MetadataGroup {
        voters: node.members(METADATA_GROUP).map_or(vec![], |m| m.configs),
        joins: !seeds.is_empty() && !seeds.contains(&cluster.id),
        seeds,
        has_leader: node.metadata_leader().is_some(),
    };
    let Some((reason, unreachable)) =
        group.unavailability(|other| node.peer_error(other).is_none())
    else {
        return Vec::new();
    };
    let mut reasons = vec![reason];
    reasons.extend(connection_errors(cluster, &unreachable));
    reasons
}

/// The metadata group as one broker sees it.
struct MetadataGroup {
    /// One set, or two during joint consensus. Empty before the cluster is formed.
    voters: Vec<BTreeSet<BrokerId>>,
    seeds: Vec<BrokerId>,
    /// Whether this broker is joining an existing cluster.
    joins: bool,
    has_leader: bool,
}

impl MetadataGroup {
    /// Returns why the group is unavailable, and the brokers that it is waiting for.
    fn unavailability(
        &self,
        is_reachable: impl Fn(BrokerId) -> bool,
    ) -> Option<(HealthLine, Vec<BrokerId>)> {
        let unreachable = |brokers: Vec<BrokerId>| -> Vec<BrokerId> {
            let unreachable = brokers.into_iter().filter(|b| !is_reachable(*b));
            unreachable.collect()
        };
        let formed = self.voters.iter().any(|voters| !voters.is_empty());
        for voters in self.voters.iter().filter(|voters| !voters.is_empty()) {
            let unreachable = unreachable(voters.iter().copied().collect());
            if unreachable.len() * 2 >= voters.len() {
                let message = format!(
                    "{NO_METADATA_MAJORITY} group is reachable, so metadata cannot \
                     change: waiting for {}",
                    format_brokers(&unreachable)
                );
                return Some((Code::NoMetadataMajority.line(message), unreachable));
            }
        }
        if self.has_leader {
            return None;
        }
        if formed {
            let election = "the metadata group has no leader yet: one is being elected";
            return Some((Code::Other.line(election), Vec::new()));
        }
        let phase = if self.joins {
            "this broker has not joined the cluster yet"
        } else {
            "the cluster is not formed yet, which requires all of seed.brokers"
        };
        let unreachable = unreachable(self.seeds.clone());
        if unreachable.is_empty() {
            return Some((
                Code::Other.line(format!("{phase}: in progress")),
                unreachable,
            ));
        }
        Some((
            Code::Other.line(format!(
                "{phase}: waiting for {}",
                format_brokers(&unreachable)
            )),
            unreachable,
        ))
    }
}

/// Returns the connection error of each unreachable broker in `others`.
fn connection_errors(cluster: &Cluster, others: &[BrokerId]) -> Vec<HealthLine> {
    let error = |other: &BrokerId| {
        let error = cluster.node.peer_error(*other)?;
        Some(HealthLine {
            peer: Some(other.0),
            ..Code::PeerUnreachable.line(format!("broker {other}: {}", printable(&error)))
        })
    };
    others.iter().filter_map(error).collect()
}

fn unopened_replicas_reason(cluster: &Cluster, image: &MetadataImage, detail: Detail) -> String {
    let mut closed = Vec::new();
    for topic in image.topics.values() {
        for (index, partition) in topic.partitions.iter().enumerate() {
            let is_here = partition.replicas.contains(&cluster.id);
            let is_lost = image.replacements.is_lost(cluster.id, partition.group);
            if is_here && !is_lost && cluster.node.partition(partition.group).is_none() {
                closed.push(MetadataImage::partition_dir_name(&topic.name, index));
            }
        }
    }
    if closed.is_empty() {
        return "replicas are being opened, or removed after a reassignment".to_owned();
    }
    format!(
        "replicas are not open yet: {}; see the broker log for errors",
        format_names(&closed, detail)
    )
}

/// Why this broker replicates directly although topics have `remote.replication.enable`.
fn relay_notes(cluster: &Cluster, detail: Detail) -> Vec<String> {
    let missing = match cluster.remote {
        None => Some("remote.log.storage.system.enable"),
        Some(_) => cluster
            .config
            .fixed
            .broker_rack
            .is_empty()
            .then_some("broker.rack"),
    };
    if let Some(setting) = missing.filter(|_| cluster.settings().has_relayed_topic()) {
        return vec![format!(
            "topics have remote.replication.enable, but this broker replicates directly, because it \
             has no {setting}"
        )];
    }
    let note = |(peer, reason): (_, String)| {
        let reason = if detail == Detail::Names {
            &reason
        } else {
            "see the broker log"
        };
        format!(
            "cannot replicate to broker {peer} through remote storage, so it gets the batches \
             directly: {reason}"
        )
    };
    cluster
        .node
        .relay_failures()
        .into_iter()
        .map(note)
        .collect()
}

/// The recent failures of remote storage. Local records are served regardless.
fn remote_storage_notes(
    cluster: &Cluster,
    image: &MetadataImage,
    detail: Detail,
) -> Vec<HealthLine> {
    let settings = cluster.settings();
    let tiered = image.topics.values().filter(|topic| topic.remote.is_some());
    let tiered = tiered.filter(|topic| settings.topic(topic).tiering.is_enabled);
    if let Some(remote) = &cluster.remote {
        let failures = remote.status().notes(detail == Detail::Names);
        let mut notes = Code::RemoteStorageFailing.lines(failures);
        // A configuration file can cause this, because a broker reads it before it knows the topics.
        let compacted = tiered.filter(|topic| settings.topic(topic).compact);
        let names: Vec<String> = compacted.map(|topic| topic.name.clone()).collect();
        if !names.is_empty() {
            notes.push(Code::RemoteStorageUnused.line(format!(
                "log.cleanup.policy includes compact, so tiered topics are not uploaded until they \
                 get cleanup.policy=delete: {}",
                format_names(&names, detail)
            )));
        }
        return notes;
    }
    let names: Vec<String> = tiered.map(|topic| topic.name.clone()).collect();
    let note = format!(
        "remote.log.storage.system.enable is off, so this broker neither uploads nor reads the \
         remote records of tiered topics: {}",
        format_names(&names, detail)
    );
    Code::RemoteStorageFailing.lines((!names.is_empty()).then_some(note))
}

/// Without space for the journal, replicas can neither elect leaders nor catch up.
fn stalled_start_reason(cluster: &Cluster, is_catching_up: bool) -> Option<String> {
    let node = &cluster.node;
    let is_stalled = node.is_journal_out_of_space()
        && (is_catching_up || !node.facts().is_registered || node.has_unstarted_replica());
    let (setting, dir) = node.journal_location();
    is_stalled.then(|| {
        format!(
            "the start cannot finish, because the journal has no space on the volume of {setting} \
             ({}): free space there, or enlarge the volume",
            dir.display()
        )
    })
}

/// The note for a full disk, with which the broker keeps serving.
fn full_disk_note(cluster: &Cluster) -> Option<String> {
    let node = &cluster.node;
    (node.disk_free_bytes() < cluster.config.fixed.disk_reserve_bytes).then(|| {
        format!(
            "the data disk is nearly full, so produce requests are rejected: {} bytes are \
             free, and disk.reserve.bytes is {}; free disk space, delete topics or reduce their \
             retention",
            node.disk_free_bytes(),
            cluster.config.fixed.disk_reserve_bytes
        )
    })
}

/// One note for each background task that has panicked recently.
fn panic_notes(cluster: &Cluster) -> impl Iterator<Item = String> {
    let recent = cluster
        .task_panics()
        .into_iter()
        .filter(|panics| panics.is_recent());
    recent.map(|panics| {
        format!(
            "the task {} has panicked, so its work may be delayed (panics since the start: {}); see \
             the broker log",
            panics.task, panics.count
        )
    })
}

/// The note for a disk that does not complete its syncs.
fn hanging_syncs_note(cluster: &Cluster) -> Option<String> {
    cluster.node.disk_faults(cluster.id).hangs.then(|| {
        "syncs of this broker hang, so it leads only partitions that no other broker can; check its \
         volumes"
            .to_owned()
    })
}

fn failing_disk_note(cluster: &Cluster) -> Option<String> {
    cluster.node.disk_faults(cluster.id).is_failing.then(|| {
        "the disk keeps failing and must be replaced, so this broker leads only partitions that no \
         other broker can; see docs/runbooks/disks.md"
            .to_owned()
    })
}

/// The note for a `journal.dir` that is full, or may become so.
fn journal_volume_note(cluster: &Cluster) -> Option<String> {
    let space = cluster.node.journal_volume_space()?;
    let state = match cluster.node.is_journal_volume_full() {
        true => "is full, so produce requests are rejected",
        false if space.usable < space.needed => "is short of space",
        false => return None,
    };
    let cause = match space.usable < space.needed {
        true => format!(
            "the journal can use {} bytes, and needs {}; delete other files from journal.dir, or \
             enlarge its volume",
            space.usable, space.needed
        ),
        false => "checkpoints do not release the journal's files in time; check whether the data \
                  disk is full or too slow"
            .to_owned(),
    };
    Some(format!("the journal volume {state}: {cause}"))
}

/// `broker 2`, or `brokers 2, 3`.
fn format_brokers(brokers: &[BrokerId]) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    let noun = if ids.len() == 1 { "broker" } else { "brokers" };
    format!("{noun} {}", ids.join(", "))
}

/// Formats the count and the first few names.
fn format_names(names: &[String], detail: Detail) -> String {
    if detail == Detail::Counts {
        return names.len().to_string();
    }
    let shown = names.len().min(MAX_LISTED);
    let more = if names.len() > shown { ", ..." } else { "" };
    format!("{} ({}{more})", names.len(), names[..shown].join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids<T: FromIterator<BrokerId>>(ids: &[i32]) -> T {
        ids.iter().copied().map(BrokerId).collect()
    }

    /// Why a group with these voters is unavailable if only the given brokers are reachable.
    fn unavailability(voters: &[&[i32]], reachable: &[i32], has_leader: bool) -> Option<String> {
        let group = MetadataGroup {
            voters: voters.iter().map(|set| ids(set)).collect(),
            seeds: ids(&[1, 2, 3]),
            joins: false,
            has_leader,
        };
        let unavailability = group.unavailability(|b| reachable.contains(&b.0));
        unavailability.map(|(reason, _)| reason.text)
    }

    #[test]
    fn a_leader_without_a_majority_does_not_count() {
        assert_eq!(unavailability(&[&[1, 2, 3]], &[1, 2], true), None);
        for has_leader in [true, false] {
            let alone = unavailability(&[&[1, 2, 3]], &[1], has_leader).unwrap();
            assert!(alone.starts_with("no majority"), "{alone}");
            assert!(alone.ends_with("waiting for brokers 2, 3"), "{alone}");
        }
        // Half is not a majority, and joint consensus needs a majority of both sets.
        assert!(
            unavailability(&[&[1, 2]], &[1], true)
                .unwrap()
                .ends_with("broker 2")
        );
        assert_eq!(unavailability(&[&[1]], &[1], true), None);
        assert_eq!(
            unavailability(&[&[1, 2, 3], &[3, 4, 5]], &[1, 3, 4], true),
            None
        );
        let half = unavailability(&[&[1, 2, 3], &[3, 4, 5]], &[1, 2, 3], true).unwrap();
        assert!(half.ends_with("waiting for brokers 4, 5"), "{half}");
        let election = unavailability(&[&[1, 2, 3]], &[1, 2], false).unwrap();
        assert!(election.contains("being elected"), "{election}");
    }

    #[test]
    fn forming_a_cluster_needs_all_seed_brokers() {
        for unformed in [&[][..], &[&[][..]][..]] {
            let message = unavailability(unformed, &[1, 3], false).unwrap();
            assert!(message.contains("not formed yet"), "{message}");
            assert!(message.ends_with("waiting for broker 2"), "{message}");
            let all = unavailability(unformed, &[1, 2, 3], false).unwrap();
            assert!(all.ends_with("in progress"), "{all}");
            // A broker can learn of the leader before it becomes a member.
            assert_eq!(unavailability(unformed, &[1, 2, 3], true), None);
        }
    }

    #[test]
    fn notes_do_not_affect_readiness() {
        let mut health = Health {
            status: BrokerStatus::Serving,
            reasons: Vec::new(),
            notes: vec![Code::Disk.line("the disk")],
            partitions: Partitions::default(),
        };
        assert_eq!(health.text(), "ready\nnote: the disk\n");
        assert!(health.json().contains(r#""ready":true"#));
        health.reasons.push(Code::Other.line("alone"));
        assert_eq!(health.text(), "not ready\nalone\nnote: the disk\n");
        assert!(health.json().contains(r#""ready":false"#));
        health.status = BrokerStatus::Registering;
        assert!(health.text().contains("alone\nstatus: registering\n"));
    }
}
