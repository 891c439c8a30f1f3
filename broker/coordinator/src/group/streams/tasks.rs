//! Tasks, and the roles in which members own them.

use std::collections::{BTreeMap, BTreeSet};

/// One subtopology for one partition of its sources.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskId {
    pub subtopology: String,
    pub partition: i32,
}

pub type Tasks = BTreeSet<TaskId>;

/// Partitions by subtopology, which is how Kafka's messages and records represent tasks.
pub type BySubtopology = BTreeMap<String, Vec<i32>>;

pub fn by_subtopology<'a>(tasks: impl IntoIterator<Item = &'a TaskId>) -> BySubtopology {
    let mut all = BySubtopology::new();
    for task in tasks {
        match all.get_mut(&task.subtopology) {
            Some(partitions) => partitions.push(task.partition),
            None => {
                all.insert(task.subtopology.clone(), vec![task.partition]);
            }
        }
    }
    all
}

/// Tasks of one subtopology.
pub fn of_subtopology(
    subtopology: &str,
    partitions: impl IntoIterator<Item = i32>,
) -> impl Iterator<Item = TaskId> {
    partitions.into_iter().map(move |partition| TaskId {
        subtopology: subtopology.to_owned(),
        partition,
    })
}

/// Tasks by role: a member's target, or the tasks that it reports as owned.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Assignment {
    pub active: Tasks,
    /// Copies of the state of tasks that are active elsewhere.
    pub standby: Tasks,
    /// Like a standby, for a task that is to become active on this member. Like Kafka 4.4, this
    /// coordinator moves tasks without warm-up tasks.
    pub warmup: Tasks,
}

impl Assignment {
    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty() && self.warmup.is_empty()
    }
}

/// The tasks that a member owns.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnedTasks {
    /// Each with the epoch at which it was assigned to the member (KIP-1251).
    pub active: BTreeMap<TaskId, i32>,
    pub standby: Tasks,
    pub warmup: Tasks,
}

impl OwnedTasks {
    pub fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty() && self.warmup.is_empty()
    }

    /// Whether the task is included in any role.
    pub fn contains(&self, task: &TaskId) -> bool {
        self.active.contains_key(task) || self.standby.contains(task) || self.warmup.contains(task)
    }

    /// Whether all tasks of `owned` are included, in the same roles.
    pub fn covers(&self, owned: &Assignment) -> bool {
        owned.active.iter().all(|t| self.active.contains_key(t))
            && owned.standby.is_subset(&self.standby)
            && owned.warmup.is_subset(&self.warmup)
    }

    /// Whether any task of `owned` is included, in the same role.
    pub fn overlaps(&self, owned: &Assignment) -> bool {
        owned.active.iter().any(|t| self.active.contains_key(t))
            || !owned.standby.is_disjoint(&self.standby)
            || !owned.warmup.is_disjoint(&self.warmup)
    }

    pub fn assignment(&self) -> Assignment {
        Assignment {
            active: self.active.keys().cloned().collect(),
            standby: self.standby.clone(),
            warmup: self.warmup.clone(),
        }
    }
}
