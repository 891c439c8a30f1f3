//! Validates offset commits and fetches for a streams group.

use super::group::StreamsGroup;
use super::member::Member;
use super::tasks::TaskId;
use crate::group::CommitRequest;
use kafka_protocol::error::ResponseError;
use tidelog_broker_metadata::api_error::ApiError;

/// First version of OffsetCommit that members of streams groups may use.
const FIRST_COMMIT_VERSION: i16 = 9;

impl StreamsGroup {
    /// Validates an offset commit. An older epoch is accepted for tasks that the member has owned
    /// since that epoch (KIP-1251), because no other member can have committed for them.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `STALE_MEMBER_EPOCH`, `UNSUPPORTED_VERSION`.
    pub fn check_commit(
        &self,
        request: &CommitRequest,
        transactional: bool,
    ) -> Result<(), ApiError> {
        let epoch = request.generation;
        if epoch < 0 && self.is_empty() {
            // An admin client, or a consumer with manually assigned partitions.
            return Ok(());
        }
        let has_no_member = request.member_id.is_empty() && request.instance_id.is_none();
        if transactional && epoch == -1 && has_no_member {
            // A producer need not identify the member that it commits for.
            return Ok(());
        }
        let member = self.member(&request.member_id)?;
        if !transactional && request.version < FIRST_COMMIT_VERSION {
            return Err(ApiError::new(
                ResponseError::UnsupportedVersion,
                "OffsetCommit version 9 or above must be used by members using the streams group \
                 protocol",
            ));
        }
        if epoch == member.current.epoch {
            return Ok(());
        }
        let topic_partitions = request.topics.iter();
        let mut topic_partitions = topic_partitions.flat_map(|(topic, offsets)| {
            let partitions = offsets.iter().map(|offset| offset.partition);
            partitions.map(move |partition| (topic, partition))
        });
        let owned_since =
            |(topic, partition): (&String, i32)| self.owned_since(member, epoch, topic, partition);
        if (1..member.current.epoch).contains(&epoch) && topic_partitions.all(owned_since) {
            return Ok(());
        }
        Err(stale(epoch, member))
    }

    /// Whether the member has owned the partition's active task since `epoch` or earlier.
    fn owned_since(&self, member: &Member, epoch: i32, topic: &str, partition: i32) -> bool {
        let topology = self.topology.as_ref();
        let Some(reader) = topology.and_then(|topology| topology.reader(topic)) else {
            return false;
        };
        let task = TaskId {
            subtopology: reader.to_owned(),
            partition,
        };
        let current = &member.current;
        let owned = [&current.assigned, &current.revoking];
        let mut since = owned
            .into_iter()
            .filter_map(|owned| owned.active.get(&task));
        since.any(|since| *since <= epoch)
    }

    /// Validates an offset fetch by a member.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `STALE_MEMBER_EPOCH`.
    pub fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), ApiError> {
        if epoch < 0 {
            return Ok(());
        }
        let member = self.member(member_id)?;
        if epoch == member.current.epoch {
            return Ok(());
        }
        Err(stale(epoch, member))
    }
}

fn stale(epoch: i32, member: &Member) -> ApiError {
    let message = format!(
        "The received member epoch {epoch} does not match the expected member epoch {}.",
        member.current.epoch
    );
    ApiError::new(ResponseError::StaleMemberEpoch, message)
}
