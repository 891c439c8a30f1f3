//! One reconciliation step of a member towards its target assignment (KIP-1071).
//!
//! As in consumer groups, a member first revokes the tasks that are no longer in its target, and
//! receives the free tasks once its heartbeat confirms this. There are two differences. All members
//! of a process share a state directory, so two of them never own the same task, in any role. And a
//! member keeps a task's state when the task changes role: an active task becomes a standby
//! immediately, and a standby stays with the member until it can become active.

use super::member::{CurrentAssignment, Member};
use super::tasks::{Assignment, OwnedTasks, TaskId};
use crate::group::modern::state::MemberState;

/// The other members of the group, each with whether it is in the same process.
pub struct OtherMembers<'a> {
    members: Vec<(&'a Member, bool)>,
}

impl<'a> OtherMembers<'a> {
    /// The members of `all` other than `member`.
    pub fn of(member: &str, all: impl Iterator<Item = (&'a String, &'a Member)> + Clone) -> Self {
        let me = all.clone().find(|(id, _)| *id == member);
        let process = me.map(|(_, me)| me.metadata.process_id.as_str());
        let others = all.filter(|(id, _)| *id != member);
        OtherMembers {
            members: others
                .map(|(_, other)| (other, Some(other.metadata.process_id.as_str()) == process))
                .collect(),
        }
    }

    /// Whether another member of the same process owns the task or has yet to revoke it.
    fn owns_in_same_process(&self, task: &TaskId) -> bool {
        let mut same_process = self
            .members
            .iter()
            .filter(|(_, same_process)| *same_process);
        same_process
            .any(|(m, _)| m.current.assigned.contains(task) || m.current.revoking.contains(task))
    }

    /// Whether another member runs the task as active or has yet to revoke it.
    fn runs_active(&self, task: &TaskId) -> bool {
        self.members.iter().any(|(m, _)| {
            m.current.assigned.active.contains_key(task)
                || m.current.revoking.active.contains_key(task)
        })
    }
}

/// The inputs of a reconciliation step.
pub struct Reconciler<'a> {
    pub target_epoch: i32,
    pub target: &'a Assignment,
    /// The owned tasks, if the heartbeat reports them.
    pub owned: Option<&'a Assignment>,
    pub others: OtherMembers<'a>,
}

impl Reconciler<'_> {
    /// Computes the member's next assignment, which is unchanged if the member cannot advance yet.
    pub fn step(&self, current: &CurrentAssignment) -> CurrentAssignment {
        match current.state {
            MemberState::Stable if current.epoch == self.target_epoch => current.clone(),
            MemberState::Unrevoked if self.still_owns(&current.revoking) => current.clone(),
            _ => self.next(current),
        }
    }

    /// If the member has not reported its tasks, assume that it still owns all of them.
    fn still_owns(&self, revoking: &OwnedTasks) -> bool {
        self.owned.is_none_or(|owned| revoking.overlaps(owned))
    }

    fn next(&self, current: &CurrentAssignment) -> CurrentAssignment {
        let (kept, revoking) = self.split(&current.assigned);
        if !revoking.is_empty() && self.still_owns(&revoking) {
            return current.revoke(kept, revoking);
        }
        let (assigned, has_unreleased) = self.fill(kept);
        current.advance(self.target_epoch, assigned, has_unreleased)
    }

    /// Splits the tasks into those that the member keeps for now, possibly in another role, and
    /// those that it must revoke.
    fn split(&self, tasks: &OwnedTasks) -> (OwnedTasks, OwnedTasks) {
        let (mut kept, mut revoking) = (OwnedTasks::default(), OwnedTasks::default());
        let target = self.target;
        for (task, epoch) in &tasks.active {
            if target.active.contains(task) {
                kept.active.insert(task.clone(), *epoch);
                continue;
            }
            revoking.active.insert(task.clone(), *epoch);
            if self.others.owns_in_same_process(task) {
                continue;
            }
            if target.standby.contains(task) {
                kept.standby.insert(task.clone());
            } else if target.warmup.contains(task) {
                kept.warmup.insert(task.clone());
            }
        }
        let standby = tasks.standby.iter().map(|task| (task, false));
        let warmup = tasks.warmup.iter().map(|task| (task, true));
        for (task, is_warmup) in standby.chain(warmup) {
            let (kept_role, revoking_role) = if is_warmup {
                (&mut kept.warmup, &mut revoking.warmup)
            } else {
                (&mut kept.standby, &mut revoking.standby)
            };
            if target.standby.contains(task) {
                kept.standby.insert(task.clone());
            } else if target.warmup.contains(task) {
                kept.warmup.insert(task.clone());
            } else if target.active.contains(task) {
                kept_role.insert(task.clone());
            } else {
                revoking_role.insert(task.clone());
            }
        }
        (kept, revoking)
    }

    /// Adds the target tasks that are free, and returns whether any are not.
    fn fill(&self, mut tasks: OwnedTasks) -> (OwnedTasks, bool) {
        let mut has_unreleased = false;
        for task in &self.target.active {
            if tasks.active.contains_key(task) {
                continue;
            }
            if self.others.runs_active(task) || self.others.owns_in_same_process(task) {
                has_unreleased = true;
                continue;
            }
            tasks.standby.remove(task);
            tasks.warmup.remove(task);
            tasks.active.insert(task.clone(), self.target_epoch);
        }
        let standby = self.target.standby.iter().map(|task| (task, false));
        let warmup = self.target.warmup.iter().map(|task| (task, true));
        for (task, is_warmup) in standby.chain(warmup) {
            if tasks.contains(task) {
                continue;
            }
            if self.others.owns_in_same_process(task) {
                has_unreleased = true;
            } else if is_warmup {
                tasks.warmup.insert(task.clone());
            } else {
                tasks.standby.insert(task.clone());
            }
        }
        (tasks, has_unreleased)
    }
}
