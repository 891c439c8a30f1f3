//! The state of a broker that has lost its journal or its data directory.

use super::Cluster;
use super::recovery::awaits_restore;
use tidelog_replication::NewDirectory;

impl Cluster {
    /// Whether this broker lacks the metadata of a cluster that exists, or may exist. It would tell
    /// clients that their topics are gone.
    pub fn has_lost_metadata(&self) -> bool {
        match self.node.new_directory() {
            Some(NewDirectory::AwaitsSeeds(_)) => false,
            Some(_) => true,
            None => self.node.is_rebuilding() && !*self.registered.borrow(),
        }
    }

    /// Whether this broker keeps the connections of clients.
    pub fn serves_clients(&self) -> bool {
        self.node.may_take_part()
            && !self.has_lost_metadata()
            && !awaits_restore(&self.node, &self.metadata.load())
    }

    /// How far the rebuild of this broker has come; `None` if there is none.
    pub fn rebuild_progress(&self) -> Option<String> {
        let progress = self.node.rebuild_progress()?;
        if !progress.has_metadata {
            return Some("the metadata is being copied".to_owned());
        }
        let image = self.metadata.load();
        let lost = image.replacements.lost_count(self.id);
        let replicas = image.topics.load_of(self.id).replicas.saturating_sub(lost) as u64;
        Some(format!(
            "{} of {replicas} replicas are complete, and {} MiB are copied",
            progress.rebuilt_replicas.min(replicas),
            progress.bytes >> 20
        ))
    }
}
