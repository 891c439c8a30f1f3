//! One reconciliation step of a member towards its target assignment (KIP-848).
//!
//! A member first revokes the partitions that are no longer in its target. Only when its heartbeat
//! confirms this does it advance to the target epoch and receive the partitions that are free.
//! Partitions that other members still own follow later. A member that is slow to revoke a
//! partition therefore delays only the member that waits for that partition.

use super::member::{CurrentAssignment, Member, MemberState};
use super::partitions::{Held, Partitions, holds};
use crate::api_error::Refused;
use kafka_protocol::error::ResponseError;
use std::collections::BTreeSet;
use uuid::Uuid;

/// The inputs of a reconciliation step.
pub struct Towards<'a> {
    pub target_epoch: i32,
    pub target: &'a Partitions,
    /// The existing topics that the member subscribes to.
    pub subscribed: &'a BTreeSet<Uuid>,
    /// The owned partitions, if the heartbeat reports them.
    pub owned: Option<&'a Partitions>,
    /// Whether the member's subscription has just changed.
    pub subscription_changed: bool,
}

impl Towards<'_> {
    /// Computes the member's next assignment, which is unchanged if the member cannot advance yet.
    ///
    /// # Errors
    /// `FENCED_MEMBER_EPOCH` for a member whose state was written by a newer version.
    pub fn step(
        &self,
        member: &Member,
        is_held_by_other: impl Fn(Uuid, i32) -> bool,
    ) -> Result<CurrentAssignment, Refused> {
        let current = &member.current;
        match current.state {
            MemberState::Stable if current.epoch == self.target_epoch => {
                Ok(if self.subscription_changed {
                    self.without_unsubscribed(current)
                } else {
                    current.clone()
                })
            }
            MemberState::UnrevokedPartitions if self.still_owns(&current.revoking) => {
                Ok(if self.subscription_changed {
                    self.without_unsubscribed(current)
                } else {
                    current.clone()
                })
            }
            MemberState::Unknown if self.owned.is_none_or(|o| !o.is_empty()) => Err(Refused::new(
                ResponseError::FencedMemberEpoch,
                "The consumer group member is in an unknown state. The member must abandon \
                     all its partitions and rejoin.",
            )),
            _ => Ok(self.next(current, is_held_by_other)),
        }
    }

    /// If the member has not reported its partitions, assume that it still owns all of them.
    fn still_owns(&self, revoking: &Held) -> bool {
        let Some(owned) = self.owned else {
            return true;
        };
        owned
            .iter()
            .any(|(topic, partitions)| partitions.iter().any(|p| holds(revoking, *topic, *p)))
    }

    fn next(
        &self,
        current: &CurrentAssignment,
        is_held_by_other: impl Fn(Uuid, i32) -> bool,
    ) -> CurrentAssignment {
        let wanted = |topic: &Uuid, partition: &i32| {
            self.subscribed.contains(topic)
                && self
                    .target
                    .get(topic)
                    .is_some_and(|p| p.contains(partition))
        };
        let mut kept = Held::new();
        let mut revoking = Held::new();
        for (topic, partitions) in &current.assigned {
            for (partition, epoch) in partitions {
                let side = if wanted(topic, partition) {
                    &mut kept
                } else {
                    &mut revoking
                };
                side.entry(*topic).or_default().insert(*partition, *epoch);
            }
        }
        if !revoking.is_empty() && self.still_owns(&revoking) {
            // The member stays in its epoch until it has revoked the partitions.
            return CurrentAssignment {
                epoch: current.epoch,
                previous_epoch: current.previous_epoch,
                state: MemberState::UnrevokedPartitions,
                assigned: kept,
                revoking,
            };
        }
        let mut waits = false;
        for (topic, partitions) in self.target {
            if !self.subscribed.contains(topic) {
                continue;
            }
            for partition in partitions {
                if holds(&kept, *topic, *partition) {
                    continue;
                }
                if is_held_by_other(*topic, *partition) {
                    waits = true;
                    continue;
                }
                kept.entry(*topic)
                    .or_default()
                    .insert(*partition, self.target_epoch);
            }
        }
        CurrentAssignment {
            epoch: self.target_epoch,
            // The previous epoch changes only when the epoch does, so the member may use either,
            // however many responses are lost.
            previous_epoch: if current.epoch == self.target_epoch {
                current.previous_epoch
            } else {
                current.epoch
            },
            state: if waits {
                MemberState::UnreleasedPartitions
            } else {
                MemberState::Stable
            },
            assigned: kept,
            revoking: Held::new(),
        }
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
            next.state = MemberState::UnrevokedPartitions;
        } else {
            next.revoking.clear();
        }
        next
    }
}
