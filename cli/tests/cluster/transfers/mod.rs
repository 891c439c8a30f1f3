//! Bank transfer test. Transactions move amounts between accounts in a compacted topic and commit
//! offsets, while brokers are alternately killed and paused. Readers must see only whole transfers,
//! and the total must never change.
//!
//! Each worker's next order number is its group's committed offset, and `ledger` derives the
//! transfer from that number. One transaction writes both accounts and commits the offset. A worker
//! periodically discards its state and rereads its balances from the log. `TRANSFER_SECONDS` sets
//! the duration (default 8).

mod ledger;

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use ledger::{Entry, Ledger, PARTITIONS, PartitionRead, Reader, WORKERS, order, partition_of};
use tidelog_tests::batch::Batch;
use tidelog_tests::txn::{TxnProducer, read_committed};
use tidelog_tests::txn_offsets::stable_offset;
use tidelog_tests::{Cluster, ClusterOptions, topics, wait};
use tokio::sync::RwLock;

use super::RECOVERY_TIMEOUT;

const TOPIC: &str = "accounts";
/// The order topic, with one partition per worker. Only its committed offsets are used.
const ORDERS: &str = "orders";
const GROUP: &str = "bank";
const TIMEOUT_MS: i32 = 60_000;
/// Number of transfers that the workers must commit in total before a fault ends.
const STEP: u64 = 10;
const PAUSE: Duration = Duration::from_secs(3);

/// Small segments that are compacted immediately.
fn options() -> ClusterOptions {
    let setting = |name: &str, value: &str| (name.to_owned(), value.to_owned());
    ClusterOptions {
        settings: vec![
            setting("log.cleanup.policy", "\"compact\""),
            setting("log.roll.ms", "500"),
            setting("log.retention.check.interval.ms", "200"),
            setting("log.cleaner.backoff.ms", "100"),
            setting("log.cleaner.min.cleanable.ratio", "0.01"),
            // Compaction also removes markers and tombstones.
            setting("log.cleaner.delete.retention.ms", "1000"),
        ],
        ..ClusterOptions::default()
    }
}

struct Bank {
    /// Workers take the read lock for each step. Restarting a broker takes the write lock.
    cluster: RwLock<Cluster>,
    /// Per partition: the highest end offset that any response has confirmed.
    known_ends: Vec<AtomicI64>,
    /// Per worker: the number of orders that it knows to be committed.
    committed_orders: Vec<AtomicU64>,
    committed: AtomicU64,
    aborted: AtomicU64,
    closed: AtomicBool,
}

impl Bank {
    fn new(cluster: Cluster) -> Bank {
        Bank {
            cluster: RwLock::new(cluster),
            known_ends: (0..PARTITIONS).map(|_| AtomicI64::new(0)).collect(),
            committed_orders: (0..WORKERS).map(|_| AtomicU64::new(0)).collect(),
            committed: AtomicU64::new(0),
            aborted: AtomicU64::new(0),
            closed: AtomicBool::new(false),
        }
    }

    fn is_open(&self) -> bool {
        !self.closed.load(Ordering::Relaxed)
    }

    /// Reads all committed entries of a partition. A deposed leader may not know yet that it was
    /// replaced, so a result that ends below a known end offset is discarded.
    async fn read(&self, partition: i32) -> Result<PartitionRead> {
        let known = &self.known_ends[partition as usize];
        let least = known.load(Ordering::Acquire);
        wait::until("an up-to-date read", RECOVERY_TIMEOUT, async || {
            let cluster = self.cluster.read().await;
            let leader = topics::leader_of(&cluster, TOPIC, partition).await?;
            let read = read_committed(cluster.broker(leader), TOPIC, partition).await?;
            if read.high_watermark < least {
                return Ok(None);
            }
            known.fetch_max(read.high_watermark, Ordering::AcqRel);
            let entries = read.values.iter().map(|text| Entry::parse(text));
            Ok(Some(PartitionRead {
                entries: entries.collect::<Result<_>>()?,
                last_stable_offset: read.last_stable_offset,
                high_watermark: read.high_watermark,
            }))
        })
        .await
    }

    /// Reads a partition once all transactions below its current high watermark are decided.
    async fn read_decided(&self, partition: i32) -> Result<PartitionRead> {
        let mut until = None;
        wait::until(
            "all transactions to be decided",
            RECOVERY_TIMEOUT,
            async || {
                let seen = self.read(partition).await?;
                let until = *until.get_or_insert(seen.high_watermark);
                Ok((seen.last_stable_offset >= until).then_some(seen))
            },
        )
        .await
    }

    /// Returns the number of committed orders of a worker, once its offset is stable.
    async fn orders(&self, worker: i32) -> Result<u64> {
        let cluster = self.cluster.read().await;
        let offset = stable_offset(&cluster, GROUP, (ORDERS, worker)).await?;
        Ok(offset.unsigned_abs())
    }
}

/// How a worker's session with one producer epoch ended.
enum SessionEnd {
    Closed,
    /// The worker discards its state and restarts, as after a crash.
    Restart,
}

/// Runs transfers until the bank closes. After any failure the worker restarts, and its next
/// producer epoch completes or aborts the open transaction.
async fn work(bank: &Bank, worker: i32) -> Result<()> {
    let mut last_error = None;
    let mut failed_since = None;
    let mut before = 0;
    let mut sessions = 0;
    while bank.is_open() {
        sessions += 1;
        match run_session(bank, worker, sessions).await {
            Ok(SessionEnd::Closed) => break,
            Ok(SessionEnd::Restart) => failed_since = None,
            // An invariant violation is permanent, so do not retry.
            Err(error) if error.is::<InvariantViolation>() => return Err(error),
            Err(error) => last_error = Some(error),
        }
        let done = bank.committed_orders[worker as usize].load(Ordering::Relaxed);
        if done > before {
            (failed_since, before) = (None, done);
        }
        let since = *failed_since.get_or_insert_with(Instant::now);
        if since.elapsed() > RECOVERY_TIMEOUT * 2 {
            let error = last_error.unwrap_or_else(|| anyhow::anyhow!("no error"));
            return Err(error.context(format!("worker {worker} makes no progress")));
        }
    }
    // Abort any open transaction.
    let cluster = bank.cluster.read().await;
    TxnProducer::init(&cluster, &format!("worker-{worker}"), TIMEOUT_MS, false).await?;
    Ok(())
}

/// A worker read a state that violates the invariants.
#[derive(Debug)]
struct InvariantViolation(String);

impl std::fmt::Display for InvariantViolation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for InvariantViolation {}

/// Checks that a worker's balances in the log equal those expected after its committed orders.
async fn check_balances(bank: &Bank, worker: i32, ledger: &mut Ledger, orders: u64) -> Result<()> {
    let mut found = ledger.after(0).to_vec();
    for partition in 0..PARTITIONS {
        for entry in bank.read_decided(partition).await?.entries {
            if entry.worker() == worker {
                found[(entry.account % ledger::ACCOUNTS_PER_WORKER) as usize] = entry;
            }
        }
    }
    let expected = ledger.after(orders);
    if found != expected {
        let text =
            format!("worker {worker} read {found:?} after {orders} orders, expected {expected:?}");
        return Err(InvariantViolation(text).into());
    }
    Ok(())
}

async fn run_session(bank: &Bank, worker: i32, number: u64) -> Result<SessionEnd> {
    let id = format!("worker-{worker}");
    // One worker uses the protocol from before transaction version 2.
    let old = worker == 0;
    let mut producer = {
        let cluster = bank.cluster.read().await;
        TxnProducer::init(&cluster, &id, TIMEOUT_MS, old).await?
    };
    let mut orders = bank.orders(worker).await?;
    let known = bank.committed_orders[worker as usize].load(Ordering::Relaxed);
    if orders < known {
        let text = format!(
            "worker {worker} committed {known} orders, but the coordinator reports {orders}"
        );
        return Err(InvariantViolation(text).into());
    }
    let mut ledger = Ledger::of(worker);
    check_balances(bank, worker, &mut ledger, orders).await?;
    let mut attempt = number;
    while bank.is_open() {
        attempt += 1;
        let after = ledger.after(orders + 1).to_vec();
        for (account, _) in order(worker, orders) {
            let entry = after[(account % ledger::ACCOUNTS_PER_WORKER) as usize];
            let partition = partition_of(account);
            let key = account.to_string();
            let value = entry.to_text();
            let batch = Batch::keyed(&[(Some(key.as_bytes()), value.as_bytes())]);
            let cluster = bank.cluster.read().await;
            let (code, base) = producer
                .produce_batch(&cluster, TOPIC, partition, batch)
                .await?;
            ensure!(code == 0, "order {orders}: error {code}");
            bank.known_ends[partition as usize].fetch_max(base + 1, Ordering::AcqRel);
            if attempt % 11 == 5 {
                bank.aborted.fetch_add(1, Ordering::Relaxed);
                return Ok(SessionEnd::Restart);
            }
        }
        let commit = attempt % 7 != 3;
        let cluster = bank.cluster.read().await;
        let next = orders as i64 + 1;
        let code = producer
            .commit_offset(&cluster, GROUP, (ORDERS, worker), next)
            .await?;
        ensure!(code == 0, "offset of order {orders}: error {code}");
        let code = producer.end(&cluster, commit).await?;
        ensure!(code == 0, "end of order {orders}: error {code}");
        if commit {
            orders += 1;
            bank.committed_orders[worker as usize].store(orders, Ordering::Relaxed);
            bank.committed.fetch_add(1, Ordering::Relaxed);
        } else {
            bank.aborted.fetch_add(1, Ordering::Relaxed);
        }
    }
    Ok(SessionEnd::Closed)
}

/// Reads and checks all partitions until the bank closes.
async fn watch(bank: &Bank) -> Result<Reader> {
    let mut reader = Reader::new();
    while bank.is_open() {
        for partition in 0..PARTITIONS {
            let seen = bank.read(partition).await?;
            reader.observe(partition, &seen)?;
        }
        reader.end_round()?;
    }
    Ok(reader)
}

/// Waits until the workers have committed `STEP` more transfers.
async fn progress(bank: &Bank) -> Result<()> {
    let goal = bank.committed.load(Ordering::Relaxed) + STEP;
    wait::until("further transfers", RECOVERY_TIMEOUT, async || {
        let done = bank.committed.load(Ordering::Relaxed) >= goal;
        Ok(done.then_some(()))
    })
    .await
}

/// Alternately kills and pauses brokers until `end`, at least once each, then closes the bank even
/// on failure. Returns the number of faults injected.
async fn inject_faults(bank: &Bank, end: Instant) -> Result<u64> {
    let mut faults = 0;
    let result = inject_faults_until(bank, end, &mut faults).await;
    bank.closed.store(true, Ordering::Relaxed);
    result.map(|()| faults)
}

async fn inject_faults_until(bank: &Bank, end: Instant, faults: &mut u64) -> Result<()> {
    while *faults < 2 || Instant::now() < end {
        progress(bank).await?;
        let victim = (*faults % 3) as i32 + 1;
        if faults.is_multiple_of(2) {
            bank.cluster.read().await.broker(victim).send_sigkill()?;
            progress(bank).await?;
            let mut cluster = bank.cluster.write().await;
            wait::until("the broker to exit", RECOVERY_TIMEOUT, async || {
                Ok(cluster.broker_mut(victim).take_exit_status()?.map(drop))
            })
            .await?;
            cluster.restart(victim).await?;
        } else {
            bank.cluster.read().await.broker(victim).pause()?;
            // This sleep is the duration of the fault, not a wait for a condition.
            tokio::time::sleep(PAUSE).await;
            bank.cluster.read().await.broker(victim).resume()?;
        }
        *faults += 1;
    }
    progress(bank).await
}

/// Final check, once all transactions are decided: each order was applied exactly once, and
/// compaction has removed entries.
async fn check_end(bank: &Bank, reader: &mut Reader) -> Result<usize> {
    let mut orders = Vec::new();
    for (worker, done) in (0..).zip(&bank.committed_orders) {
        let committed = bank.orders(worker).await?;
        let done = done.load(Ordering::Relaxed);
        ensure!(
            committed >= done,
            "only {committed} of {done} orders are committed"
        );
        orders.push(committed);
    }
    let mut left = 0;
    for partition in 0..PARTITIONS {
        let written = ledger::committed_entries(partition, &orders);
        let seen = wait::until("the log to be compacted", RECOVERY_TIMEOUT, async || {
            let seen = bank.read_decided(partition).await?;
            Ok((seen.entries.len() < written).then_some(seen))
        })
        .await?;
        left += seen.entries.len();
        reader.observe(partition, &seen)?;
    }
    reader.check_end(&orders)?;
    Ok(left)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn transfers_are_atomic_while_brokers_are_killed_and_paused() -> Result<()> {
    let seconds = std::env::var("TRANSFER_SECONDS").unwrap_or_else(|_| "8".to_owned());
    let cluster = Cluster::start_with(options()).await?;
    topics::create(&cluster, TOPIC, PARTITIONS, 3).await?;
    topics::create(&cluster, ORDERS, WORKERS, 3).await?;
    let bank = Bank::new(cluster);
    let end = Instant::now() + Duration::from_secs(seconds.parse()?);
    let (a, b, c, reader, faults) = tokio::join!(
        work(&bank, 0),
        work(&bank, 1),
        work(&bank, WORKERS - 1),
        watch(&bank),
        inject_faults(&bank, end),
    );
    a.and(b).and(c).context("a worker")?;
    let (mut reader, faults) = (reader.context("the reader")?, faults.context("faults")?);
    let left = check_end(&bank, &mut reader).await?;
    println!(
        "{} transfers committed, {} aborted, {faults} faults; {} settled partition reads, {} \
         consistent rounds; {left} entries remain",
        bank.committed.load(Ordering::Relaxed),
        bank.aborted.load(Ordering::Relaxed),
        reader.settled_reads,
        reader.consistent_rounds,
    );
    ensure!(faults > 0 && reader.settled_reads > 0);
    Ok(())
}
