//! The errors for a producer whose topic belongs to a cluster link. The log enforces the same rules
//! at apply.

use super::ProduceError;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_metadata::metadata::Topic;
use tidelog_proto_link::{MirrorState, Mode};
use tidelog_replication::ProposeError;
use tidelog_storage::log::ProducerRejection;

/// Rejects a write to a mirror. For a sealed topic it returns the reason, because only the log can
/// recognize the retry of a batch that it has.
pub(super) fn check(cluster: &Cluster, topic: &Topic) -> Result<Option<String>, ProduceError> {
    let image = cluster.metadata.load();
    let Some(mirror) = image.mirrors.get(&topic.name) else {
        return Ok(None);
    };
    match mirror.read_only_reason() {
        _ if mirror.state() == MirrorState::Promoting => {
            Err(ProduceError::Promoting(mirror.link.clone()))
        }
        Some(reason) if mirror.mode() == Mode::Mirror => Err(ProduceError::ReadOnly(reason)),
        reason => Ok(reason),
    }
}

pub(super) fn explain_seal(error: ProduceError, reason: String) -> ProduceError {
    match error {
        ProduceError::Proposal(ProposeError::Rejected(ProducerRejection::Sealed)) => {
            ProduceError::ReadOnly(reason)
        }
        error => error,
    }
}
