//! A model of the account balances, and checks of the states that a reader may observe.
//!
//! Each worker owns some accounts. Its orders are numbered, and each transfer is derived from the
//! order number, so the balances after any number of orders are known. The log must never show any
//! other state.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail, ensure};

pub const PARTITIONS: i32 = 3;
pub const WORKERS: i32 = 3;
/// Accounts per worker. A worker's first and last account share a partition.
pub const ACCOUNTS_PER_WORKER: i32 = 4;
pub const OPENING_BALANCE: i64 = 1_000;

pub fn partition_of(account: i32) -> i32 {
    account % PARTITIONS
}

pub fn accounts_of(worker: i32) -> std::ops::Range<i32> {
    worker * ACCOUNTS_PER_WORKER..(worker + 1) * ACCOUNTS_PER_WORKER
}

/// The state of one account after an order. It is written to the log with the account as key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    pub account: i32,
    /// Number of the worker's orders up to and including the last one that changed this account, or
    /// 0 if none has.
    pub version: u64,
    pub balance: i64,
}

impl Entry {
    pub fn to_text(self) -> String {
        let Entry {
            account,
            version,
            balance,
        } = self;
        format!("{account} {version} {balance}")
    }

    pub fn parse(text: &str) -> Result<Entry> {
        let fields: Vec<&str> = text.split(' ').collect();
        let [account, version, balance] = fields[..] else {
            bail!("not an entry: {text}");
        };
        Ok(Entry {
            account: account.parse()?,
            version: version.parse()?,
            balance: balance.parse()?,
        })
    }

    pub fn worker(self) -> i32 {
        self.account / ACCOUNTS_PER_WORKER
    }
}

/// Returns the accounts that order `number` of a worker changes, and the amounts.
pub fn order(worker: i32, number: u64) -> [(i32, i64); 2] {
    let first = accounts_of(worker).start;
    let from = first + (number % 4) as i32;
    let to = first + ((number + 1 + number / 4 % 3) % 4) as i32;
    let amount = (number % 17) as i64 + 1;
    [(from, -amount), (to, amount)]
}

/// One worker's account balances after each of its orders.
#[derive(Debug, Clone)]
pub struct Ledger {
    worker: i32,
    /// `states[n]` is the state after `n` orders.
    states: Vec<Vec<Entry>>,
}

impl Ledger {
    pub fn of(worker: i32) -> Ledger {
        let opening = accounts_of(worker).map(|account| Entry {
            account,
            version: 0,
            balance: OPENING_BALANCE,
        });
        Ledger {
            worker,
            states: vec![opening.collect()],
        }
    }

    /// Returns the accounts after `orders` orders.
    pub fn after(&mut self, orders: u64) -> &[Entry] {
        while self.states.len() as u64 <= orders {
            let number = self.states.len() as u64 - 1;
            let mut state = self.states[number as usize].clone();
            for (account, delta) in order(self.worker, number) {
                let entry = &mut state[(account % ACCOUNTS_PER_WORKER) as usize];
                entry.version = number + 1;
                entry.balance += delta;
            }
            self.states.push(state);
        }
        &self.states[orders as usize]
    }

    /// Returns one account after `orders` orders.
    pub fn entry(&mut self, account: i32, orders: u64) -> Entry {
        self.after(orders)[(account % ACCOUNTS_PER_WORKER) as usize]
    }
}

/// The result of one complete read of a partition.
#[derive(Debug, Default)]
pub struct PartitionRead {
    pub entries: Vec<Entry>,
    /// Last stable offset and high watermark.
    pub last_stable_offset: i64,
    pub high_watermark: i64,
}

impl PartitionRead {
    /// Whether no transaction was open.
    fn is_settled(&self) -> bool {
        self.last_stable_offset == self.high_watermark
    }
}

/// What a reader has seen so far.
pub struct Reader {
    ledgers: Vec<Ledger>,
    /// The last entry seen for each account.
    latest: BTreeMap<i32, Entry>,
    /// Per worker: the number of orders seen, including a last one that was only partly seen.
    orders: Vec<u64>,
    /// Number of rounds in which the accounts of every worker formed a consistent state.
    pub consistent_rounds: u64,
    /// Number of partition reads without an open transaction, which were checked for partial
    /// transfers.
    pub settled_reads: u64,
}

impl Reader {
    pub fn new() -> Reader {
        Reader {
            ledgers: (0..WORKERS).map(Ledger::of).collect(),
            latest: BTreeMap::new(),
            orders: vec![0; WORKERS as usize],
            consistent_rounds: 0,
            settled_reads: 0,
        }
    }

    fn ledger(&mut self, worker: i32) -> Result<&mut Ledger> {
        let ledger = self.ledgers.get_mut(worker as usize);
        ledger.context("the account belongs to no worker")
    }

    /// Checks and records a read of a partition. Fails on anything that a sequence of atomic
    /// transfers cannot produce:
    /// - an entry that differs from the account's state after that order, or is older than the
    ///   preceding entry;
    /// - an account for which a newer entry was seen earlier;
    /// - with no transaction open, an account that lacks an order seen in this partition, or an
    ///   order preceding one seen earlier in any partition. A worker begins an order only after the
    ///   previous one is committed everywhere.
    ///
    /// Compaction may remove any entry except the last one of an account.
    pub fn observe(&mut self, partition: i32, seen: &PartitionRead) -> Result<()> {
        let before = self.orders.clone();
        let mut here: BTreeMap<i32, Entry> = BTreeMap::new();
        for entry in &seen.entries {
            let expected = self
                .ledger(entry.worker())?
                .entry(entry.account, entry.version);
            ensure!(*entry == expected, "found {entry:?}, expected {expected:?}");
            ensure!(partition_of(entry.account) == partition, "{entry:?}");
            if let Some(older) = here.insert(entry.account, *entry) {
                ensure!(older.version < entry.version, "{entry:?} after {older:?}");
            }
        }
        for entry in here.values() {
            let orders = &mut self.orders[entry.worker() as usize];
            *orders = (*orders).max(entry.version);
        }
        for worker in 0..WORKERS {
            let own = here.values().filter(|e| e.worker() == worker);
            let seen_here = own.map(|e| e.version).max().unwrap_or(0);
            // The last order seen in another partition may not have its marker here yet.
            let certain = seen_here.max(before[worker as usize].saturating_sub(1));
            let accounts = accounts_of(worker).filter(|a| partition_of(*a) == partition);
            for account in accounts {
                let expected = self.ledger(worker)?.entry(account, certain);
                let opening = self.ledger(worker)?.entry(account, 0);
                let last = here.get(&account).copied().unwrap_or(opening);
                ensure!(
                    !seen.is_settled() || last.version >= expected.version,
                    "a part of a transfer in partition {partition}: found {last:?}, but \
                     {expected:?} is committed"
                );
                let known = self.latest.insert(account, last).unwrap_or(opening);
                ensure!(last.version >= known.version, "{last:?} after {known:?}");
            }
        }
        self.settled_reads += u64::from(seen.is_settled());
        Ok(())
    }

    /// Ends a round in which the partitions were read in sequence. If a worker's latest entries
    /// form a consistent state, their sum must equal the opening sum.
    pub fn end_round(&mut self) -> Result<()> {
        let mut is_consistent = true;
        for worker in 0..WORKERS {
            let own = accounts_of(worker).filter_map(|a| self.latest.get(&a).copied());
            let own: Vec<Entry> = own.collect();
            let orders = own.iter().map(|e| e.version).max().unwrap_or(0);
            let after = self.ledger(worker)?.after(orders);
            if own != after {
                is_consistent = false;
                continue;
            }
            let sum: i64 = own.iter().map(|e| e.balance).sum();
            ensure!(
                sum == OPENING_BALANCE * i64::from(ACCOUNTS_PER_WORKER),
                "{sum}: {own:?}"
            );
        }
        self.consistent_rounds += u64::from(is_consistent);
        Ok(())
    }

    /// Final check: the accounts of each worker reflect exactly its number of `orders`.
    pub fn check_end(&mut self, orders: &[u64]) -> Result<()> {
        for (worker, &orders) in (0..).zip(orders) {
            let own = accounts_of(worker).filter_map(|a| self.latest.get(&a).copied());
            let own: Vec<Entry> = own.collect();
            let expected = self.ledger(worker)?.after(orders);
            ensure!(
                own == expected,
                "worker {worker}: found {own:?}, expected {expected:?}"
            );
        }
        Ok(())
    }
}

/// Returns the number of entries committed to a partition, given each worker's number of orders.
pub fn committed_entries(partition: i32, orders: &[u64]) -> usize {
    let mut count = 0;
    for (worker, &orders) in (0..).zip(orders) {
        for number in 0..orders {
            let accounts: BTreeSet<i32> = order(worker, number).iter().map(|o| o.0).collect();
            count += accounts
                .into_iter()
                .filter(|a| partition_of(*a) == partition)
                .count();
        }
    }
    count
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns all entries of a partition for the given orders of worker 0, uncompacted.
    fn seen(partition: i32, orders: std::ops::Range<u64>) -> PartitionRead {
        let mut ledger = Ledger::of(0);
        let mut entries = Vec::new();
        for number in orders {
            for (account, _) in order(0, number) {
                if partition_of(account) == partition {
                    entries.push(ledger.entry(account, number + 1));
                }
            }
        }
        PartitionRead {
            entries,
            last_stable_offset: 100,
            high_watermark: 100,
        }
    }

    #[test]
    fn orders_conserve_the_sum_and_reach_all_partitions() {
        let mut ledger = Ledger::of(1);
        for n in 0..100 {
            let sum: i64 = ledger.after(n).iter().map(|e| e.balance).sum();
            assert_eq!(sum, OPENING_BALANCE * i64::from(ACCOUNTS_PER_WORKER));
            let [(from, _), (to, _)] = order(1, n);
            assert_ne!(from, to);
        }
        let both = (0..100).filter(|n| {
            let [(from, _), (to, _)] = order(1, *n);
            partition_of(from) == partition_of(to)
        });
        assert!(both.count() > 5, "too few transfers within one partition");
    }

    #[test]
    fn whole_transfers_are_accepted_compacted_or_not() {
        let mut reader = Reader::new();
        for until in [5, 20] {
            for partition in 0..PARTITIONS {
                reader
                    .observe(partition, &seen(partition, 0..until))
                    .expect("whole transfers are accepted");
            }
            reader.end_round().expect("the sum is conserved");
        }
        for partition in 0..PARTITIONS {
            let mut compacted = seen(partition, 0..20);
            let keep = |e: &Entry| e.version > 12;
            compacted.entries.retain(keep);
            reader
                .observe(partition, &compacted)
                .expect("compacted transfers are accepted");
        }
        assert_eq!((reader.consistent_rounds, reader.settled_reads), (2, 9));
        assert!(reader.check_end(&[20, 0, 0]).is_ok());
        assert!(reader.check_end(&[19, 0, 0]).is_err());
    }

    #[test]
    fn partial_transfers_are_detected() {
        // Within a partition: accounts 0 and 3 share one.
        let within = (0..).find(|n| order(0, *n).iter().all(|o| partition_of(o.0) == 0));
        let within = within.expect("some transfer stays within a partition");
        let mut half = seen(0, 0..within + 1);
        half.entries.pop();
        let error = Reader::new()
            .observe(0, &half)
            .expect_err("a partial transfer is rejected");
        assert!(error.to_string().contains("a part of"), "{error}");
        half.last_stable_offset = 99;
        Reader::new()
            .observe(0, &half)
            .expect("an open transaction may hide part of a transfer");

        // Across partitions: every order preceding the last one seen anywhere must be present.
        let missing = (1..).find(|n| order(0, *n - 1).iter().any(|o| partition_of(o.0) == 1));
        let missing = missing.expect("some order touches partition 1");
        let from = (missing..).find(|n| order(0, *n).iter().any(|o| partition_of(o.0) == 0));
        let until = from.expect("some order touches partition 0") + 1;
        let mut reader = Reader::new();
        reader
            .observe(0, &seen(0, 0..until))
            .expect("whole transfers are accepted");
        let mut lost = seen(1, 0..missing);
        let newest = lost.entries.iter().map(|e| e.version).max();
        lost.entries.retain(|e| Some(e.version) < newest);
        assert!(reader.observe(1, &lost).is_err());
    }

    #[test]
    fn uncommitted_duplicate_and_regressed_entries_are_detected() {
        let mut wrong = seen(1, 0..9);
        wrong.entries[0].balance += 1;
        assert!(Reader::new().observe(1, &wrong).is_err());
        let mut again = seen(1, 0..9);
        again.entries.push(again.entries[0]);
        assert!(Reader::new().observe(1, &again).is_err());
        let mut reader = Reader::new();
        reader
            .observe(1, &seen(1, 0..9))
            .expect("whole transfers are accepted");
        let mut back = seen(1, 0..5);
        back.last_stable_offset = 99;
        assert!(reader.observe(1, &back).is_err());
    }
}
