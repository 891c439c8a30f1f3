//! The state of a broker that has lost its journal or its data directory.

use super::Cluster;

impl Cluster {
    /// How far the rebuild of this broker has come; `None` if there is none.
    pub fn rebuild_progress(&self) -> Option<String> {
        let progress = self.node.rebuild_progress()?;
        if !progress.has_metadata {
            return Some("the metadata is being copied".to_owned());
        }
        let image = self.metadata.load();
        let lost = image.replacements.lost_count(self.id);
        let replicas = image.topics.load_of(self.id).replicas.saturating_sub(lost) as u64;
        let waiting = match self.node.copy_progress().waiting_for_space {
            0 => String::new(),
            count => format!("; replicas that wait for disk space: {count}"),
        };
        let recovery = match image.has_frozen_replica(self.id) {
            true => "; the rebuild waits for the forced recovery",
            false => "",
        };
        Some(format!(
            "{} of {replicas} replicas are complete, and {} MiB are copied{waiting}{recovery}",
            progress.rebuilt_replicas.min(replicas),
            progress.bytes >> 20
        ))
    }
}
