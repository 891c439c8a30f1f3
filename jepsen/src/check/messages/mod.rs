//! Checks the messages of the `amqp` workload: each confirmed one arrives in its queues and in no
//! other, none arrives early, none returns after its settlement, dead letters are complete, and a
//! transaction reaches all its queues or none.
//!
//! A delivery may wait in a socket while the broker takes it back and another consumer settles the
//! message. It therefore counts as a return only if its consumer asked for it after the settlement,
//! or made that settlement. Any other return shows when the message is settled a second time.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};

use super::Anomaly;
use crate::history::{AckType, History, Kind, Op, ProcessId, QueueRules, Value};

/// The clients and the brokers round their clocks down to milliseconds.
const CLOCK_ERROR_MS: u64 = 2;

/// A position in the history.
type Index = usize;

struct Published<'a> {
    /// Empty if the broker returned the message.
    queues: &'a [String],
    not_before_ms: u64,
    confirmed_at: Option<Index>,
}

/// What happened to a message in one queue.
#[derive(Default)]
struct Fate {
    /// The deliveries that were not marked as redelivered.
    first_deliveries: usize,
    is_delivered: bool,
    /// Whether a consumer sent such a settlement, which may or may not have taken effect.
    may_be_accepted: bool,
    may_be_rejected: bool,
    /// The acceptances and rejections that are known to be committed.
    settled: Vec<(Index, ProcessId, AckType)>,
}

impl Fate {
    fn is_settled_by(&self, outcome: AckType) -> bool {
        self.settled.iter().any(|(_, _, by)| *by == outcome)
    }
}

#[derive(Default)]
struct Ledger<'a> {
    rules: BTreeMap<&'a str, &'a QueueRules>,
    published: BTreeMap<Value, Published<'a>>,
    fates: BTreeMap<(&'a str, Value), Fate>,
    /// The messages that were confirmed before this index have left the queue.
    emptied: BTreeMap<&'a str, Index>,
    anomalies: Vec<Anomaly>,
}

impl<'a> Ledger<'a> {
    fn of(history: &'a History) -> Self {
        let mut ledger = Ledger::default();
        for (index, event) in history.events.iter().enumerate() {
            ledger.note_intent(index, event.kind, &event.op);
        }
        let mut asked_at: HashMap<ProcessId, Index> = HashMap::new();
        let mut emptying: HashMap<&str, Index> = HashMap::new();
        for (index, event) in history.events.iter().enumerate() {
            let process = event.process;
            match (&event.op, event.kind) {
                (Op::Consume { .. }, _) => drop(asked_at.insert(process, index)),
                (op @ Op::Deliver { .. }, _) => {
                    let asked_at = asked_at.get(&process).copied().unwrap_or(0);
                    ledger.deliver(process, asked_at, op);
                }
                (op @ Op::Finish { .. }, kind) => ledger.finish(index, process, kind, op),
                (Op::Empty { queue }, Kind::Invoke) => drop(emptying.insert(queue, index)),
                (Op::Empty { queue }, Kind::Ok) => {
                    let began = emptying.get(&**queue).copied().unwrap_or(0);
                    ledger.emptied.insert(queue, began);
                }
                _ => {}
            }
        }
        ledger
    }

    fn note_intent(&mut self, index: Index, kind: Kind, op: &'a Op) {
        match op {
            Op::Declare { queue, rules } => drop(self.rules.insert(queue, rules)),
            Op::Publish {
                queues,
                value,
                not_before_ms,
            } => {
                let published = Published {
                    queues: if kind == Kind::Fail { &[] } else { queues },
                    not_before_ms: *not_before_ms,
                    confirmed_at: (kind == Kind::Ok).then_some(index),
                };
                self.published.insert(*value, published);
            }
            _ => {}
        }
    }

    fn has_duplicates(&self, queue: &str) -> bool {
        self.rules.get(queue).is_some_and(|r| r.has_duplicates)
    }

    fn dead_letters_of(&self, queue: &str) -> Option<&'a str> {
        self.rules.get(queue).copied()?.dead_letters.as_deref()
    }

    fn deliver(&mut self, process: ProcessId, asked_at: Index, op: &'a Op) {
        let &Op::Deliver {
            queue: ref name,
            value,
            at_ms,
            is_redelivered,
        } = op
        else {
            return;
        };
        let published = self.published.get(&value);
        let leads_here = |to: &String| to == name || self.dead_letters_of(to) == Some(&**name);
        if !published.is_some_and(|published| published.queues.iter().any(leads_here)) {
            let queue = name.clone();
            self.anomalies.push(Anomaly::LeakedMessage { queue, value });
        }
        let early_ms = published.map_or(0, |p| p.not_before_ms.saturating_sub(at_ms));
        if early_ms > CLOCK_ERROR_MS {
            self.anomalies.push(Anomaly::EarlyMessage {
                queue: name.clone(),
                value,
                early_ms,
            });
        }
        let has_duplicates = self.has_duplicates(name);
        let fate = self.fates.entry((name.as_str(), value)).or_default();
        fate.is_delivered = true;
        fate.first_deliveries += usize::from(!is_redelivered);
        let precedes = |(at, by, _): &(Index, ProcessId, AckType)| *at < asked_at || *by == process;
        if !has_duplicates && fate.settled.iter().any(precedes) {
            self.anomalies.push(Anomaly::SettledMessageReturned {
                queue: name.clone(),
                value,
                process,
            });
        }
    }

    fn finish(&mut self, index: Index, process: ProcessId, kind: Kind, op: &'a Op) {
        let Op::Finish {
            queue,
            value,
            outcome: outcome @ (AckType::Accept | AckType::Reject),
        } = op
        else {
            return;
        };
        let fate = self.fates.entry((queue.as_str(), *value)).or_default();
        fate.may_be_accepted |= *outcome == AckType::Accept;
        fate.may_be_rejected |= *outcome == AckType::Reject;
        if kind == Kind::Ok {
            fate.settled.push((index, process, *outcome));
        }
    }

    fn fate(&self, queue: &'a str, value: Value) -> Option<&Fate> {
        self.fates.get(&(queue, value))
    }

    /// Messages that were delivered as new, or settled, more than once.
    fn repeated(&self) -> Vec<Anomaly> {
        let mut found = Vec::new();
        for (&(name, value), fate) in &self.fates {
            if self.has_duplicates(name) {
                continue;
            }
            if fate.first_deliveries > 1 {
                let queue = name.to_owned();
                found.push(Anomaly::DuplicateMessage { queue, value });
            }
            if let [(_, first, _), (_, second, _), ..] = fate.settled[..] {
                found.push(Anomaly::SettledTwice {
                    queue: name.to_owned(),
                    value,
                    processes: [first, second],
                });
            }
        }
        found
    }

    /// Dead letters without a cause, or of messages that were accepted.
    fn unjustified(&self) -> Vec<Anomaly> {
        let mut found = Vec::new();
        for (&value, published) in &self.published {
            for name in published.queues {
                let letter = self
                    .dead_letters_of(name)
                    .and_then(|to| self.fate(to, value));
                if !letter.is_some_and(|letter| letter.is_delivered) {
                    continue;
                }
                let fate = self.fate(name, value);
                let has_cause = self.rules[&**name].drops_messages
                    || fate.is_some_and(|fate| fate.may_be_rejected);
                if !has_cause || fate.is_some_and(|fate| fate.is_settled_by(AckType::Accept)) {
                    let queue = name.clone();
                    found.push(Anomaly::UnjustifiedDeadLetter { queue, value });
                }
            }
        }
        found
    }

    /// The transactions of which only one queue has its message.
    fn torn(&self) -> Vec<Anomaly> {
        let mut found = Vec::new();
        for (&(name, value), fate) in &self.fates {
            if let Some(twin) = self.rules.get(name).and_then(|rules| rules.twin.as_deref())
                && fate.is_delivered
                && self.emptied.contains_key(twin)
                && !self.fate(twin, value).is_some_and(|fate| fate.is_delivered)
            {
                let queue = twin.to_owned();
                found.push(Anomaly::LostMessage { queue, value });
            }
        }
        found
    }

    /// The messages that have left a queue without an outcome. `emptied` is as the field.
    fn missing(&self, emptied: &BTreeMap<&'a str, Index>) -> Vec<Anomaly> {
        let mut found = Vec::new();
        for (&value, published) in &self.published {
            for name in published.queues {
                let Some(&until) = emptied.get(&**name) else {
                    continue;
                };
                let unseen = Fate::default();
                let fate = self.fate(name, value).unwrap_or(&unseen);
                // An unconfirmed message that a durable queue has delivered is stored as well.
                let is_stored = published.confirmed_at.is_some_and(|at| at < until)
                    || (fate.is_delivered && self.rules.contains_key(&**name));
                let is_rejected = fate.is_settled_by(AckType::Reject);
                if !is_stored || (fate.may_be_accepted && !is_rejected) {
                    continue;
                }
                let is_finished = |fate: &Fate| fate.may_be_accepted || fate.may_be_rejected;
                let queue = name.clone();
                match self.dead_letters_of(name) {
                    None if fate.may_be_rejected => {}
                    Some(to) if !emptied.contains_key(to) => {}
                    Some(to) if self.fate(to, value).is_some_and(is_finished) => {}
                    Some(_) if fate.may_be_rejected || self.rules[&**name].drops_messages => {
                        found.push(Anomaly::LostDeadLetter { queue, value });
                    }
                    _ => found.push(Anomaly::LostMessage { queue, value }),
                }
            }
        }
        found
    }
}

/// All anomalies of published messages.
#[must_use]
pub fn messages(history: &History) -> Vec<Anomaly> {
    let mut ledger = Ledger::of(history);
    let mut found = std::mem::take(&mut ledger.anomalies);
    found.extend(ledger.repeated());
    found.extend(ledger.unjustified());
    found.extend(ledger.torn());
    found.extend(ledger.missing(&ledger.emptied));
    found
}

/// The number of messages that would be lost if the declared queues were empty now.
#[must_use]
pub fn missing_messages(history: &History) -> usize {
    let mut ledger = Ledger::of(history);
    let lasting = ledger.rules.iter().filter(|(_, rules)| !rules.is_temporary);
    (ledger.emptied).extend(lasting.map(|(queue, _)| (*queue, Index::MAX)));
    ledger.missing(&ledger.emptied).len() + ledger.torn().len()
}

/// The number of dead letters and delayed messages that the brokers forwarded more than once.
#[must_use]
pub fn forwarded_again(history: &History) -> usize {
    let ledger = Ledger::of(history);
    let is_repeated = |((queue, _), fate): &(&(&str, Value), &Fate)| {
        ledger.has_duplicates(queue) && fate.first_deliveries > 1
    };
    ledger.fates.iter().filter(is_repeated).count()
}
