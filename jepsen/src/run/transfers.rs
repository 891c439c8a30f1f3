//! The `transfers` workload: transfers between accounts that are stored in a compacted topic.
//!
//! Each bank has one writer, which writes the changed balances of a transfer in a transaction. At
//! startup, and after a commit with an unknown outcome, it reads the balances back. A deposed
//! leader may serve a stale end offset, so the writer first appends a marker record to every
//! partition and reads until it finds the markers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result};
use tidelog_client::{
    Consumer, ConsumerConfig, Error, Fetched, Isolation, Producer, ProducerConfig, Record,
    StartPosition,
};
use tokio::time::{Instant, sleep, timeout};

use super::clients::Client;
use super::key_of;
use super::random::Random;
use super::writers::next_value;
use crate::history::{Kind, Op, Value};

const ACCOUNTS: i32 = 4;
const OPENING_BALANCE: i64 = 100;
/// The timeout for reading every partition to its end.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A set of accounts that money moves between.
pub struct Bank {
    name: String,
    /// The partition that holds all its accounts, or `None` if they span all partitions.
    home: Option<i32>,
}

type Balances = BTreeMap<String, (Value, i64)>;

impl Bank {
    /// Two banks that use one partition each, and two that span all partitions.
    pub fn all(partitions: i32) -> Vec<Bank> {
        let bank = |name: &str, home| Bank {
            name: name.to_owned(),
            home,
        };
        vec![
            bank("north", Some(0)),
            bank("south", Some(1 % partitions)),
            bank("east", None),
            bank("west", None),
        ]
    }

    fn account(&self, number: i32) -> String {
        format!("{}-{number}", self.name)
    }

    fn partition(&self, number: i32, partitions: i32) -> i32 {
        self.home.unwrap_or(number % partitions)
    }
}

/// The read_committed view of all partitions.
#[derive(Default)]
struct View {
    by_partition: BTreeMap<i32, Balances>,
    ended: BTreeSet<i32>,
    /// Partitions that were read to the end and have no open transaction.
    settled: BTreeSet<i32>,
}

impl View {
    /// Applies one poll. Returns whether it reached the end of its partition.
    fn apply(&mut self, fetched: &Fetched) -> Result<bool> {
        let accounts = self.by_partition.entry(fetched.partition).or_default();
        for record in &fetched.records {
            let account = record.key.as_deref().context("a record without a key")?;
            let value = record
                .value
                .as_deref()
                .context("a record without a value")?;
            let text = std::str::from_utf8(value)?;
            let (number, balance) = text
                .split_once(' ')
                .context("a value without a number and a balance")?;
            let account = String::from_utf8(account.to_vec())?;
            accounts.insert(account, (number.parse()?, balance.parse()?));
        }
        if fetched.at_end() {
            self.ended.insert(fetched.partition);
        }
        if fetched.next_offset >= fetched.high_watermark {
            self.settled.insert(fetched.partition);
        }
        Ok(fetched.at_end())
    }

    fn all(&self) -> Balances {
        self.by_partition
            .values()
            .flatten()
            .map(|(a, b)| (a.clone(), *b))
            .collect()
    }
}

async fn reader(client: &Client) -> Result<Consumer> {
    let config = ConsumerConfig::default().with_isolation(Isolation::ReadCommitted);
    let mut consumer = Consumer::new(client.config(), config).await?;
    let positions = (0..client.partitions).map(|p| (&*client.topic, p, StartPosition::Earliest));
    consumer.assign(positions).await?;
    Ok(consumer)
}

/// Reads the accounts until `ended` holds for every partition.
async fn read_until(client: &Client, ended: impl Fn(&View, i32) -> bool) -> Result<Balances> {
    let mut consumer = reader(client).await?;
    let mut view = View::default();
    let deadline = Instant::now() + READ_TIMEOUT;
    while !(0..client.partitions).all(|partition| ended(&view, partition)) {
        let left = deadline.saturating_duration_since(Instant::now());
        let fetched = timeout(left, consumer.next())
            .await
            .with_context(|| format!("timed out reading {} to its end", client.topic))?;
        match fetched {
            Ok(fetched) => {
                view.apply(&fetched)?;
            }
            Err(error) => client.recorder.error(&error),
        }
    }
    Ok(view.all())
}

/// Consumes all partitions, and records a snapshot of a partition's accounts whenever its end is
/// reached.
///
/// # Errors
/// Fails on a record that the workload did not write.
pub async fn follow(client: Client) -> Result<()> {
    let mut consumer = reader(&client).await?;
    let mut view = View::default();
    while client.is_running() {
        let began_ms = client.recorder.now_ms();
        match timeout(Duration::from_millis(500), consumer.next()).await {
            Err(_) => {}
            Ok(Ok(fetched)) => {
                let at_end = view.apply(&fetched)?;
                if at_end && !fetched.records.is_empty() {
                    let balances = view.by_partition[&fetched.partition].clone();
                    let key = Some(key_of(&client.topic, fetched.partition));
                    client.event(Kind::Ok, Op::Snapshot { key, balances });
                    client.timed("snapshot", began_ms, Kind::Ok, fetched.records.len());
                }
            }
            Ok(Err(error)) => {
                client.recorder.error(&error);
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
    Ok(())
}

/// Records the final snapshot, once all transactions have ended. An abandoned transaction is
/// aborted by its timeout.
///
/// # Errors
/// Fails if the accounts cannot be read within a minute.
pub async fn last_snapshot(client: &Client) -> Result<()> {
    let balances = read_until(client, |view, partition| view.settled.contains(&partition)).await?;
    client.event(
        Kind::Ok,
        Op::Snapshot {
            key: None,
            balances,
        },
    );
    Ok(())
}

/// Makes transfers until stopped.
pub async fn transfer(client: Client, bank: Bank) {
    let config = ProducerConfig::default()
        .with_linger(Duration::from_millis(1))
        .with_delivery_timeout(Duration::from_secs(60))
        .with_transaction_timeout(Duration::from_secs(15))
        .with_transactional_id(format!("bank-{}", bank.name));
    let mut random = Random::new(u64::from(client.process));
    let mut known: Option<(Producer, Balances)> = None;
    while client.is_running() {
        // Occasionally a new producer takes over the bank.
        if random.between(0, 50) == 0 {
            known = None;
        }
        let (producer, mut balances) = match known.take() {
            Some(known) => known,
            None => {
                let Some(producer) = client.producer(config.clone()).await else {
                    return;
                };
                match begin(&client, &bank, &producer).await {
                    Ok(balances) => (producer, balances),
                    Err(error) => {
                        client.recorder.error(&error);
                        sleep(Duration::from_millis(200)).await;
                        continue;
                    }
                }
            }
        };
        if transfer_once(&client, &bank, &producer, &mut balances, &mut random).await {
            known = Some((producer, balances));
        }
        sleep(client.pause + Duration::from_millis(random.between(5, 60))).await;
    }
}

/// Reads the balances left by all earlier producers. Their transactions have ended, so the balances
/// can no longer change.
async fn begin(client: &Client, bank: &Bank, producer: &Producer) -> Result<Balances> {
    let number = next_value();
    let mark = |partition: i32| format!("{}-mark-{partition}", bank.name);
    let transaction = producer.begin().await?;
    for partition in 0..client.partitions {
        let record = Record::new(client.topic.as_str(), format!("{number} 0"));
        let record = record.with_key(mark(partition)).with_partition(partition);
        let _ = transaction.send(record).await;
    }
    transaction.commit().await?;
    let marked = |view: &View, partition: i32| {
        let accounts = view.by_partition.get(&partition);
        let found = accounts.and_then(|accounts| accounts.get(&mark(partition)));
        found.is_some_and(|(found, _)| *found >= number)
    };
    read_until(client, marked).await
}

fn plan(bank: &Bank, known: &Balances, random: &mut Random) -> BTreeMap<i32, i64> {
    let balance = |number| {
        known
            .get(&bank.account(number))
            .map(|(_, balance)| *balance)
    };
    if (0..ACCOUNTS).any(|number| balance(number).is_none()) {
        return (0..ACCOUNTS)
            .map(|number| (number, OPENING_BALANCE))
            .collect();
    }
    let from = random.between(0, ACCOUNTS as u64) as i32;
    let to = (from + random.between(1, ACCOUNTS as u64) as i32) % ACCOUNTS;
    let amount = random.between(1, 20) as i64;
    let of = |number| balance(number).unwrap_or_default();
    BTreeMap::from([(from, of(from) - amount), (to, of(to) + amount)])
}

/// Makes one transfer. Returns false if the balances are no longer known.
async fn transfer_once(
    client: &Client,
    bank: &Bank,
    producer: &Producer,
    known: &mut Balances,
    random: &mut Random,
) -> bool {
    let began_ms = client.recorder.now_ms();
    let number = next_value();
    let changed = plan(bank, known, random);
    let balances = changed
        .iter()
        .map(|(account, b)| (bank.account(*account), *b));
    let op = Op::Transfer {
        bank: bank.name.clone(),
        home: bank.home.map(|home| key_of(&client.topic, home)),
        number,
        balances: balances.collect(),
    };
    let transaction = match producer.begin().await {
        Ok(transaction) => transaction,
        Err(error) => {
            client.recorder.error(&error);
            return false;
        }
    };
    for (account, balance) in &changed {
        let record = Record::new(client.topic.as_str(), format!("{number} {balance}"))
            .with_key(bank.account(*account))
            .with_partition(bank.partition(*account, client.partitions));
        // The commit reports any send failure.
        let _ = transaction.send(record).await;
    }
    let aborts = random.between(0, 5) == 0;
    let ended = if aborts {
        transaction.abort().await
    } else {
        client.event(Kind::Invoke, op.clone());
        transaction.commit().await
    };
    let kind = match &ended {
        Ok(()) if aborts => Kind::Fail,
        Ok(()) => Kind::Ok,
        Err(_) if aborts => Kind::Fail,
        Err(Error::TransactionFailed { .. }) => Kind::Fail,
        Err(_) => Kind::Info,
    };
    if let Err(error) = &ended {
        client.recorder.error(error);
    }
    client.event(kind, op);
    client.timed("transfer", began_ms, kind, changed.len());
    if kind == Kind::Ok {
        let new = changed
            .iter()
            .map(|(account, b)| (bank.account(*account), (number, *b)));
        known.extend(new);
    }
    ended.is_ok()
}
