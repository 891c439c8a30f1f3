//! The one sequence of commands that all replicas must apply, checked at every step.

use std::collections::BTreeSet;

#[derive(Default)]
pub struct Commands {
    /// The longest sequence that a replica has applied.
    pub applied: Vec<u64>,
    /// The length of the prefix that a linearizable read must see.
    pub acknowledged_len: usize,
    /// Commands whose proposers were told that they never entered the log.
    rejected: BTreeSet<u64>,
    /// Snapshots that running replicas have installed.
    pub snapshots: u64,
}

impl Commands {
    /// Checks a replica that applies `command` after `position` others.
    pub fn apply(&mut self, position: usize, command: u64) -> Result<(), String> {
        match self.applied.get(position) {
            Some(other) if *other == command => Ok(()),
            Some(other) => Err(format!("{command} and {other} are both at {position}")),
            None if self.applied.contains(&command) => Err(format!("{command} is applied twice")),
            None if self.rejected.contains(&command) => Err(rejected_but_applied(command)),
            None => {
                self.applied.push(command);
                Ok(())
            }
        }
    }

    /// Checks a replica that restores a checkpoint or installs a snapshot.
    pub fn restore(&self, state: &[u64]) -> Result<(), String> {
        match self.applied.starts_with(state) {
            true => Ok(()),
            false => Err(format!("{state:?} was restored but never applied")),
        }
    }

    pub fn acknowledge(&mut self, command: u64) -> Result<(), String> {
        let position = self.applied.iter().position(|c| *c == command);
        let position = position.ok_or(format!("{command} is acknowledged but not applied"))?;
        self.acknowledged_len = self.acknowledged_len.max(position + 1);
        Ok(())
    }

    pub fn reject(&mut self, command: u64) -> Result<(), String> {
        self.rejected.insert(command);
        match self.applied.contains(&command) {
            true => Err(rejected_but_applied(command)),
            false => Ok(()),
        }
    }
}

fn rejected_but_applied(command: u64) -> String {
    format!("{command} is applied although it was rejected")
}
