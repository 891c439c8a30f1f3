//! One reconciliation step of a member towards its target assignment (KIP-848).
//!
//! A member first revokes the partitions that are no longer in its target. Only when its heartbeat
//! confirms this does it advance to the target epoch and receive the partitions that are free.
//! Partitions that other members still own follow later. A member that is slow to revoke a
//! partition therefore delays only the member that waits for that partition.

use super::member::{CurrentAssignment, Member};
use super::partitions::{PartitionEpochs, Partitions, contains_partition};
use crate::group::modern::state::MemberState;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeSet;
use tidelog_broker_metadata::api_error::ApiError;
use uuid::Uuid;

/// The inputs of a reconciliation step.
pub struct Reconciler<'a> {
    pub target_epoch: i32,
    pub target: &'a Partitions,
    /// The existing topics that the member subscribes to.
    pub subscribed: &'a BTreeSet<Uuid>,
    /// The owned partitions, if the heartbeat reports them.
    pub owned: Option<&'a Partitions>,
    /// Whether the member's subscription has just changed.
    pub subscription_changed: bool,
}

impl Reconciler<'_> {
    /// Computes the member's next assignment, which is unchanged if the member cannot advance yet.
    ///
    /// # Errors
    /// `FENCED_MEMBER_EPOCH` for a member whose state was written by a newer version.
    pub fn step(
        &self,
        member: &Member,
        is_owned_by_other: impl Fn(Uuid, i32) -> bool,
    ) -> Result<CurrentAssignment, ApiError> {
        let current = &member.current;
        match current.state {
            MemberState::Stable if current.epoch == self.target_epoch => {
                Ok(if self.subscription_changed {
                    self.without_unsubscribed(current)
                } else {
                    current.clone()
                })
            }
            MemberState::Unrevoked if self.still_owns(&current.revoking) => {
                Ok(if self.subscription_changed {
                    self.without_unsubscribed(current)
                } else {
                    current.clone()
                })
            }
            MemberState::Unknown if self.owned.is_none_or(|o| !o.is_empty()) => Err(ApiError::new(
                ResponseError::FencedMemberEpoch,
                "The consumer group member is in an unknown state. The member must abandon \
                     all its partitions and rejoin.",
            )),
            _ => Ok(self.next(current, is_owned_by_other)),
        }
    }

    /// If the member has not reported its partitions, assume that it still owns all of them.
    fn still_owns(&self, revoking: &PartitionEpochs) -> bool {
        let Some(owned) = self.owned else {
            return true;
        };
        owned.iter().any(|(topic, partitions)| {
            partitions
                .iter()
                .any(|p| contains_partition(revoking, *topic, *p))
        })
    }

    fn next(
        &self,
        current: &CurrentAssignment,
        is_owned_by_other: impl Fn(Uuid, i32) -> bool,
    ) -> CurrentAssignment {
        let in_target = |topic: &Uuid, partition: &i32| {
            self.subscribed.contains(topic)
                && self
                    .target
                    .get(topic)
                    .is_some_and(|p| p.contains(partition))
        };
        let mut kept = PartitionEpochs::new();
        let mut revoking = PartitionEpochs::new();
        for (topic, partitions) in &current.assigned {
            for (partition, epoch) in partitions {
                let side = if in_target(topic, partition) {
                    &mut kept
                } else {
                    &mut revoking
                };
                side.entry(*topic).or_default().insert(*partition, *epoch);
            }
        }
        if !revoking.is_empty() && self.still_owns(&revoking) {
            return current.revoke(kept, revoking);
        }
        let mut has_unreleased = false;
        for (topic, partitions) in self.target {
            if !self.subscribed.contains(topic) {
                continue;
            }
            for partition in partitions {
                if contains_partition(&kept, *topic, *partition) {
                    continue;
                }
                if is_owned_by_other(*topic, *partition) {
                    has_unreleased = true;
                    continue;
                }
                kept.entry(*topic)
                    .or_default()
                    .insert(*partition, self.target_epoch);
            }
        }
        current.advance(self.target_epoch, kept, has_unreleased)
    }

    /// Revokes the topics that the member no longer subscribes to.
    fn without_unsubscribed(&self, current: &CurrentAssignment) -> CurrentAssignment {
        let mut next = current.clone();
        next.assigned
            .retain(|topic, _| self.subscribed.contains(topic));
        if next.assigned.len() == current.assigned.len() {
            return next;
        }
        for (topic, partitions) in &current.assigned {
            if !self.subscribed.contains(topic) {
                next.revoking.entry(*topic).or_default().extend(partitions);
            }
        }
        if self.still_owns(&next.revoking) {
            next.state = MemberState::Unrevoked;
        } else {
            next.revoking.clear();
        }
        next
    }
}
