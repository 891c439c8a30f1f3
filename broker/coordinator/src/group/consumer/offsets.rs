//! Validates offset commits and fetches for a consumer group.

use super::group::ConsumerGroup;
use super::member::Member;
use kafka_protocol::error::ResponseError;
use tidelog_broker_metadata::api_error::ApiError;
use uuid::Uuid;

/// First version of OffsetCommit that members of the consumer protocol may use.
const FIRST_COMMIT_VERSION: i16 = 9;

/// The member that commits offsets.
#[derive(Debug, Clone, Copy)]
pub struct Committer<'a> {
    pub member_id: &'a str,
    /// The member epoch, or the generation of a classic member; negative if there is none.
    pub epoch: i32,
    /// Version of the OffsetCommit request; `None` for TxnOffsetCommit.
    pub version: Option<i16>,
}

impl ConsumerGroup {
    /// Validates an offset commit for these partitions. An older epoch is accepted for partitions
    /// that the member has owned since that epoch (KIP-1251), because no other member can have
    /// committed them.
    ///
    /// # Errors
    /// `UNKNOWN_MEMBER_ID`, `STALE_MEMBER_EPOCH`, `UNSUPPORTED_VERSION`; `ILLEGAL_GENERATION` for a
    /// classic member.
    pub fn check_commit(
        &self,
        committer: Committer<'_>,
        partitions: &[(Uuid, i32)],
    ) -> Result<(), ApiError> {
        if committer.epoch < 0 && self.members.is_empty() {
            // An admin client, or a consumer with manually assigned partitions.
            return Ok(());
        }
        let member = self.member(committer.member_id)?;
        let uses_consumer_protocol = member.metadata.classic.is_none();
        if uses_consumer_protocol && committer.version.is_some_and(|v| v < FIRST_COMMIT_VERSION) {
            return Err(ApiError::new(
                ResponseError::UnsupportedVersion,
                "OffsetCommit version 9 or above must be used by members using the modern group \
                 protocol",
            ));
        }
        let owned_since = |(topic, partition): &(Uuid, i32)| {
            [&member.current.assigned, &member.current.revoking]
                .into_iter()
                .filter_map(|epochs| epochs.get(topic)?.get(partition))
                .any(|since| *since <= committer.epoch)
        };
        if uses_consumer_protocol
            && committer.epoch < member.current.epoch
            && committer.epoch > 0
            && !partitions.is_empty()
            && partitions.iter().all(owned_since)
        {
            return Ok(());
        }
        check_epoch(member, committer.epoch)
    }

    /// Validates an offset fetch. A fetch without a member is always allowed.
    ///
    /// # Errors
    /// See [`ConsumerGroup::check_commit`].
    pub fn check_fetch(&self, member_id: Option<&str>, epoch: i32) -> Result<(), ApiError> {
        let Some(id) = member_id.filter(|_| epoch >= 0) else {
            return Ok(());
        };
        check_epoch(self.member(id)?, epoch)
    }
}

fn check_epoch(member: &Member, epoch: i32) -> Result<(), ApiError> {
    if epoch == member.current.epoch {
        return Ok(());
    }
    let (error, label) = match member.metadata.classic {
        Some(_) => (ResponseError::IllegalGeneration, "generation id"),
        None => (ResponseError::StaleMemberEpoch, "member epoch"),
    };
    Err(ApiError::new(
        error,
        format!(
            "The received {label} {epoch} does not match the expected member epoch {}.",
            member.current.epoch
        ),
    ))
}
