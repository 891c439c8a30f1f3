//! Records the responses that clients received and the state that brokers exposed, and reports
//! invariant violations as they occur.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;
use tidelog_replication::{BrokerId, GroupId, Halt, Node};

/// The outcome of a value that a client sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The value may or may not be in the log.
    Unknown,
    /// The value was never appended to the log.
    Rejected,
    Acknowledged {
        offset: i64,
    },
}

/// One batch of a replica's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct StoredBatch {
    pub value: u64,
    pub epoch: i32,
    pub records: i32,
    /// Checksum of the batch, header included.
    pub checksum: u32,
}

#[derive(Default)]
pub struct GroupHistory {
    pub sent: BTreeMap<u64, Outcome>,
    /// The batch observed at each offset, on any replica.
    pub seen: BTreeMap<i64, StoredBatch>,
    leaders: BTreeMap<i32, BrokerId>,
    /// The end of each running replica's log.
    ends: BTreeMap<BrokerId, i64>,
}

/// What brokers may report about copies of data directories.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reports {
    /// No crash, power loss, lost journal or wipe may be taken for a copy.
    Nothing,
    /// This broker is an older copy, and no histories conflict.
    OlderCopy(BrokerId),
    /// Acknowledged writes may be lost.
    Conflicts,
}

/// The history of one run.
pub struct History {
    pub groups: BTreeMap<GroupId, GroupHistory>,
    /// Acknowledged metadata commands.
    pub metadata: Vec<u64>,
    pub violations: Vec<String>,
    pub acknowledged: u64,
    pub allowed_reports: Reports,
    next_value: u64,
    now: Duration,
    trace: DefaultHasher,
    show: bool,
}

impl History {
    /// With `show`, every event is printed.
    pub fn new(show: bool) -> History {
        History {
            groups: BTreeMap::new(),
            metadata: Vec::new(),
            violations: Vec::new(),
            acknowledged: 0,
            allowed_reports: Reports::Nothing,
            next_value: 1,
            now: Duration::ZERO,
            trace: DefaultHasher::new(),
            show,
        }
    }

    pub fn set_now(&mut self, now: Duration) {
        self.now = now;
    }

    /// A hash of the trace. Two runs are identical exactly when their fingerprints are equal.
    pub fn fingerprint(&self) -> u64 {
        self.trace.finish()
    }

    /// Adds an event to the trace.
    pub fn note(&mut self, event: &str) {
        (self.now, event).hash(&mut self.trace);
        if self.show {
            println!("{:9.3} {event}", self.now.as_secs_f64());
        }
    }

    fn violated(&mut self, message: String) {
        self.note(&format!("VIOLATED: {message}"));
        self.violations.push(message);
    }

    pub fn group(&mut self, group: GroupId) -> &mut GroupHistory {
        self.groups.entry(group).or_default()
    }

    /// Registers and returns a new, unique value.
    pub fn send(&mut self, group: GroupId) -> u64 {
        let value = self.next_value;
        self.next_value += 1;
        self.group(group).sent.insert(value, Outcome::Unknown);
        value
    }

    /// Records the outcome of a value. A retry of an acknowledged value may have any outcome.
    pub fn record_outcome(&mut self, group: GroupId, value: u64, outcome: Outcome) {
        let before = self.group(group).sent.insert(value, outcome);
        self.note(&format!("{}: {value} {outcome:?}", group.0));
        let Outcome::Acknowledged { offset } = outcome else {
            return;
        };
        self.acknowledged += 1;
        if let Some(Outcome::Acknowledged { offset: first }) = before
            && first != offset
        {
            self.violated(format!(
                "{}: {value} was acknowledged at {first} and again at {offset}",
                group.0
            ));
        }
        let stored = self.group(group).seen.get(&offset).copied();
        if stored.is_some_and(|s| s.value != value) {
            self.violated(format!(
                "{}: {value} was acknowledged at {offset}, where the log has {stored:?}",
                group.0
            ));
        }
    }

    pub fn metadata_acknowledged(&mut self, command: u64) {
        self.note(&format!("metadata: {command} acknowledged"));
        self.metadata.push(command);
        self.acknowledged += 1;
    }

    /// Records that `broker` claims leadership in `epoch`.
    pub fn record_leader(&mut self, group: GroupId, epoch: i32, broker: BrokerId) {
        match self.group(group).leaders.insert(epoch, broker) {
            None => self.note(&format!("{}: {broker} leads in {epoch}", group.0)),
            Some(other) if other != broker => self.violated(format!(
                "{}: {broker} and {other} both lead in epoch {epoch}",
                group.0
            )),
            Some(_) => {}
        }
    }

    /// Records the end offset of a replica's log. Returns the newly visible range, if any.
    pub fn record_log_end(
        &mut self,
        group: GroupId,
        broker: BrokerId,
        end: i64,
    ) -> Option<(i64, i64)> {
        let before = self.group(group).ends.insert(broker, end);
        let before = before.unwrap_or(0);
        if end < before {
            self.violated(format!(
                "{}: the high watermark of {broker} went back from {before} to {end}",
                group.0
            ));
        }
        (before < end).then_some((before, end))
    }

    /// Checks what a broker reports about copies and conflicts.
    pub fn check_reports(&mut self, node: &Node) {
        let copy = match self.allowed_reports {
            Reports::Nothing => None,
            Reports::OlderCopy(broker) => Some(broker),
            Reports::Conflicts => return,
        };
        let (broker, diverged) = (node.broker(), node.diverged_groups());
        let is_expected = |halt: &Halt| *halt == Halt::OlderCopy && copy == Some(broker);
        let halt = node.halt_cause().filter(|halt| !is_expected(halt));
        let mut conflicts = node.conflicts();
        conflicts.retain(|conflict| Some(conflict.broker) != copy);
        if halt.is_some() || !conflicts.is_empty() || !diverged.is_empty() {
            self.violated(format!(
                "{broker} reports a copy or a conflict without cause: halt {halt:?}, \
                 {conflicts:?}, diverged {diverged:?}"
            ));
        }
    }

    /// Records a broker crash. The broker's logs may be shorter after the restart.
    pub fn record_crash(&mut self, broker: BrokerId) {
        for group in self.groups.values_mut() {
            group.ends.remove(&broker);
        }
    }

    /// Records the removal of the broker's replica. The broker may get a new one later.
    pub fn record_removal(&mut self, group: GroupId, broker: BrokerId) {
        self.note(&format!("{}: removed from {broker}", group.0));
        self.group(group).ends.remove(&broker);
    }

    /// Records the removal of each replica that was observed on the node, and is no longer open.
    pub fn record_removals(&mut self, node: &Node) {
        let groups = self.groups.iter();
        let observed = groups.filter(|(_, history)| history.ends.contains_key(&node.broker()));
        let removed = observed.filter(|(group, _)| node.partition(**group).is_none());
        for group in Vec::from_iter(removed.map(|(group, _)| *group)) {
            self.record_removal(group, node.broker());
        }
    }

    /// Records a batch observed on a replica of the group.
    pub fn record_batch(
        &mut self,
        group: GroupId,
        broker: BrokerId,
        offset: i64,
        stored: StoredBatch,
    ) {
        (group.0, broker.0, offset, stored).hash(&mut self.trace);
        let seen = self.group(group).seen.entry(offset).or_insert(stored);
        if *seen != stored {
            let seen = *seen;
            self.violated(format!(
                "{}: {broker} has {stored:?} at offset {offset}, where {seen:?} was seen",
                group.0
            ));
        }
    }

    /// Checks the invariants at the end of a run. `logs` are the complete logs of the group's
    /// replicas.
    pub fn check_logs(
        &mut self,
        group: GroupId,
        logs: &BTreeMap<BrokerId, Vec<(i64, StoredBatch)>>,
    ) {
        let Some((first, log)) = logs.first_key_value() else {
            return self.violated(format!("{}: no replica is left", group.0));
        };
        for (broker, other) in logs {
            if other != log {
                self.violated(format!(
                    "{}: the logs of {first} and {broker} differ",
                    group.0
                ));
            }
        }
        let mut offsets_by_value: BTreeMap<u64, Vec<i64>> = BTreeMap::new();
        let mut next = 0;
        let mut epoch = 0;
        for (offset, stored) in log {
            offsets_by_value
                .entry(stored.value)
                .or_default()
                .push(*offset);
            if *offset != next || stored.epoch < epoch {
                self.violated(format!(
                    "{}: {stored:?} at {offset}, after epoch {epoch} and offset {next}",
                    group.0
                ));
            }
            next = *offset + i64::from(stored.records);
            epoch = stored.epoch;
        }
        let sent = std::mem::take(&mut self.group(group).sent);
        for value in offsets_by_value.keys().filter(|v| !sent.contains_key(v)) {
            self.violated(format!("{}: no client sent {value}", group.0));
        }
        for (value, outcome) in &sent {
            let at = offsets_by_value.get(value).map_or(&[][..], |at| at);
            let holds = match outcome {
                Outcome::Acknowledged { offset } => at == [*offset],
                Outcome::Rejected => at.is_empty(),
                Outcome::Unknown => at.len() <= 1,
            };
            if !holds {
                self.violated(format!("{}: {value}, {outcome:?}, is at {at:?}", group.0));
            }
        }
        self.group(group).sent = sent;
    }

    /// Checks that all brokers applied the same metadata commands in the same order, and that none
    /// was repeated or lost.
    pub fn check_metadata(&mut self, applied: &BTreeMap<BrokerId, Vec<u64>>) {
        let Some((first, commands)) = applied.first_key_value() else {
            return;
        };
        for (broker, other) in applied {
            if other != commands {
                self.violated(format!("the metadata of {first} and {broker} differ"));
            }
        }
        let mut seen = BTreeSet::new();
        for repeated in commands.iter().filter(|command| !seen.insert(**command)) {
            self.violated(format!("metadata command {repeated} was applied twice"));
        }
        for lost in self.metadata.clone() {
            if !commands.contains(&lost) {
                self.violated(format!(
                    "metadata command {lost} was acknowledged but is missing"
                ));
            }
        }
    }

    pub fn fail(&mut self, message: String) {
        self.violated(message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(1000);

    fn stored(value: u64) -> StoredBatch {
        StoredBatch {
            value,
            epoch: 1,
            records: 1,
            checksum: value as u32,
        }
    }

    /// Three values, all in the log. The outcome of the second is unknown.
    fn history() -> (History, Vec<(i64, StoredBatch)>) {
        let mut history = History::new(false);
        let mut log = Vec::new();
        for offset in 0..3 {
            let value = history.send(GROUP);
            log.push((offset, stored(value)));
            if value != 2 {
                history.record_outcome(GROUP, value, Outcome::Acknowledged { offset });
            }
        }
        (history, log)
    }

    fn check(history: &mut History, logs: &[Vec<(i64, StoredBatch)>]) -> String {
        let logs = (1..).map(BrokerId).zip(logs.iter().cloned()).collect();
        history.check_logs(GROUP, &logs);
        history.violations.join("\n")
    }

    #[test]
    fn a_correct_history_has_no_violations() {
        let (mut history, log) = history();
        assert_eq!(check(&mut history, &[log.clone(), log]), "");
    }

    #[test]
    fn corrupt_histories_are_detected() {
        // Each case corrupts the log of all replicas and names the expected violation.
        type Corruption = fn(&mut Vec<(i64, StoredBatch)>);
        let cases: [(Corruption, &str); 6] = [
            (
                |log| log.truncate(2),
                "3, Acknowledged { offset: 2 }, is at []",
            ),
            (
                |log| log.push((3, stored(1))),
                "1, Acknowledged { offset: 0 }, is at [0, 3]",
            ),
            (|log| log.push((3, stored(2))), "2, Unknown, is at [1, 3]"),
            (|log| log.push((3, stored(9))), "no client sent 9"),
            (|log| log[2].1.epoch = 0, "after epoch 1"),
            (|log| log[2].0 = 3, "after epoch 1 and offset 2"),
        ];
        for (corrupt, expected) in cases {
            let (mut history, mut log) = history();
            corrupt(&mut log);
            let found = check(&mut history, &[log.clone(), log]);
            assert!(found.contains(expected), "{expected:?} not in {found:?}");
        }
        let (mut history, log) = history();
        let mut other = log.clone();
        other[1].1.checksum += 1;
        let found = check(&mut history, &[log, other]);
        assert!(found.contains("the logs of 1 and 2 differ"), "{found}");
    }

    #[test]
    fn violations_are_detected_during_the_run() {
        let (mut history, _) = history();
        let one = BrokerId(1);
        history.record_leader(GROUP, 1, one);
        history.record_leader(GROUP, 1, one);
        assert_eq!(history.record_log_end(GROUP, one, 3), Some((0, 3)));
        history.record_batch(GROUP, one, 0, stored(1));
        history.record_batch(GROUP, BrokerId(2), 0, stored(1));
        history.record_outcome(GROUP, 1, Outcome::Acknowledged { offset: 0 });
        history.record_crash(one);
        assert_eq!(history.record_log_end(GROUP, one, 1), Some((0, 1)));
        history.check_metadata(&BTreeMap::from([(one, vec![7]), (BrokerId(2), vec![7])]));
        assert!(history.violations.is_empty(), "{:?}", history.violations);

        history.record_leader(GROUP, 1, BrokerId(2));
        history.record_log_end(GROUP, one, 0);
        history.record_batch(GROUP, one, 0, stored(2));
        history.record_outcome(GROUP, 1, Outcome::Acknowledged { offset: 1 });
        history.record_outcome(GROUP, 9, Outcome::Acknowledged { offset: 0 });
        history.metadata_acknowledged(8);
        history.check_metadata(&BTreeMap::from([(one, vec![7, 7]), (BrokerId(2), vec![])]));
        let found = history.violations.join("\n");
        for expected in [
            "2 and 1 both lead in epoch 1",
            "went back from 1 to 0",
            "where StoredBatch { value: 1",
            "acknowledged at 0 and again at 1",
            "9 was acknowledged at 0, where",
            "the metadata of 1 and 2 differ",
            "metadata command 7 was applied twice",
            "metadata command 8 was acknowledged but is missing",
        ] {
            assert!(found.contains(expected), "{expected:?} not in {found}");
        }
    }
}
