//! `tidelog txn`: lists, describes and aborts transactions.

use crate::dry_run::{DryRun, would};
use crate::output::{Table, Target};
use crate::units;
use anyhow::{Context, Result, bail, ensure};
use clap::{Args, Subcommand};
use serde_json::json;
use std::io::Write;
use std::time::Duration;
use tidelog_client::{Admin, TopicPartition, TransactionFilters};
use tidelog_ops::open_transactions::{self, Coordination};

#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tidelog txn list\n  tidelog txn describe transfers")]
pub struct Txn {
    #[command(flatten)]
    target: Target,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List transactional ids, optionally only those that match all filters
    #[command(after_help = "Examples:\n  tidelog txn list --output json\n  \
                            tidelog txn list --state Ongoing --longer-than 1m")]
    List(Filters),
    /// Show the current or last transaction of a transactional id
    #[command(after_help = "Example:\n  tidelog txn describe transfers")]
    Describe {
        /// Transactional id of the producer
        transactional_id: String,
    },
    /// Show the producers of a partition and the start offsets of their open transactions
    #[command(after_help = "Example:\n  tidelog txn producers --topic orders --partition 0")]
    Producers {
        #[arg(long)]
        topic: String,
        /// Partition number, from 0
        #[arg(long, short, value_parser = clap::value_parser!(i32).range(0..))]
        partition: i32,
    },
    /// Abort a transaction
    ///
    /// Given a transactional id, this also fences its producer. Given a topic, partition and start
    /// offset, it aborts a hanging transaction, which no coordinator knows and which blocks
    /// read_committed consumers; `tidelog txn producers` shows the start offset.
    #[command(after_help = "Examples:\n  tidelog txn abort transfers\n  \
                            tidelog txn abort --topic orders --partition 0 --start-offset 1234")]
    Abort(Abort),
}

#[derive(Debug, Args)]
struct Filters {
    /// Only this state: Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit or
    /// CompleteAbort. Can be repeated
    #[arg(long, value_name = "STATE")]
    state: Vec<String>,
    /// Only this producer id. Can be repeated
    #[arg(long, value_name = "ID")]
    producer: Vec<i64>,
    /// Only transactions open for longer than this, such as 90s or 5m; a plain number is in
    /// milliseconds
    #[arg(long = "longer-than", value_name = "DURATION")]
    #[arg(value_parser = units::milliseconds)]
    longer_than_ms: Option<u64>,
    /// Regular expression that must match the whole transactional id
    #[arg(long, value_name = "REGEX")]
    pattern: Option<String>,
}

impl Filters {
    fn for_client(self) -> TransactionFilters {
        let mut filters = TransactionFilters::default();
        filters.states = self.state;
        filters.producer_ids = self.producer;
        filters.longer_than = self.longer_than_ms.map(Duration::from_millis);
        filters.pattern = self.pattern;
        filters
    }
}

#[derive(Debug, Args)]
struct Abort {
    /// Transactional id of the producer
    #[arg(required_unless_present = "topic", conflicts_with = "topic")]
    transactional_id: Option<String>,
    #[arg(long, requires = "partition")]
    topic: Option<String>,
    /// Partition number, from 0
    #[arg(long, short, requires = "start_offset", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Start offset of the transaction, as shown by `txn producers`
    #[arg(long, requires = "topic", value_parser = clap::value_parser!(i64).range(0..))]
    start_offset: Option<i64>,
    /// Abort in this partition without asking the coordinators. A transaction that is still running
    /// can then commit its other records
    #[arg(long, requires = "topic")]
    force: bool,
    #[command(flatten)]
    dry_run: DryRun,
}

impl Txn {
    pub fn run(self) -> Result<()> {
        self.target
            .administer(async |admin, json| match self.command {
                Command::List(filters) => list(admin, filters, json).await,
                Command::Describe { transactional_id } => {
                    describe(admin, &transactional_id, json).await
                }
                Command::Producers { topic, partition } => {
                    let partition = TopicPartition::new(topic.as_str(), partition);
                    producers(admin, &partition, json).await
                }
                Command::Abort(abort) => abort.run(admin, json).await,
            })
    }
}

impl Abort {
    async fn run(self, admin: &Admin, json: bool) -> Result<()> {
        let mut out = std::io::stdout().lock();
        if let Some(id) = self.transactional_id {
            let open = admin.describe_transaction(&id).await?.state == "Ongoing";
            if self.dry_run.is_on() {
                let abort = if open {
                    ", and abort its transaction"
                } else {
                    ""
                };
                return would(json, &format!("fence the producer of {id}{abort}"));
            }
            admin.fence_producer(&id).await?;
            if json {
                writeln!(
                    out,
                    "{}",
                    json!({ "transactional_id": id, "aborted": open })
                )?;
            } else if open {
                writeln!(out, "aborted the transaction of {id}")?;
            } else {
                writeln!(out, "{id} had no open transaction; its producer is fenced")?;
            }
            return Ok(());
        }
        let (Some(topic), Some(partition), Some(start)) =
            (self.topic, self.partition, self.start_offset)
        else {
            bail!("specify a transactional id, or --topic, --partition and --start-offset");
        };
        let partition = TopicPartition::new(topic.as_str(), partition);
        let producers = admin.describe_producers(&partition).await?;
        let Some(open) = producers
            .iter()
            .find(|it| it.transaction_start == Some(start))
        else {
            bail!("no open transaction of {partition} begins at offset {start}");
        };
        let producer = open.producer_id;
        if !self.force {
            check_hanging(admin, &partition, producer).await?;
        }
        if self.dry_run.is_on() {
            return would(
                json,
                &format!("abort the transaction of producer {producer} in {partition}"),
            );
        }
        let aborted = admin.abort_hanging(&partition, start).await;
        let producer = aborted.with_context(|| format!("abort a transaction in {partition}"))?;
        if json {
            let line = json!({
                "topic": topic, "partition": partition.partition, "start_offset": start,
                "producer_id": producer, "aborted": true,
            });
            writeln!(out, "{line}")?;
        } else {
            writeln!(
                out,
                "aborted the transaction of producer {producer} in {partition}"
            )?;
        }
        Ok(())
    }
}

/// Fails unless it is certain that no coordinator will end the producer's transaction.
async fn check_hanging(admin: &Admin, partition: &TopicPartition, producer: i64) -> Result<()> {
    const UNKNOWN: &str = "nothing was aborted, because the transaction may be running";
    let found = open_transactions::coordination(admin, partition, producer).await;
    match found.with_context(|| format!("{UNKNOWN} (--force skips this check)"))? {
        Coordination::Running(id) => bail!(
            "nothing was aborted, because the transaction of {id:?} is running, and could still \
             commit its other records; `tidelog txn abort {id}` aborts all of it"
        ),
        Coordination::Uncertain => bail!(
            "{UNKNOWN}: a partition of __transaction_state has no steady leader, or you may not \
             describe that topic; try again, or add --force"
        ),
        Coordination::MayBeHidden => bail!(
            "{UNKNOWN} under a transactional id that ACLs hide from you; run the command as a user \
             who may describe all of them, or add --force"
        ),
        Coordination::Hanging => Ok(()),
    }
}

async fn list(admin: &Admin, filters: Filters, json: bool) -> Result<()> {
    let (transactions, is_complete) = open_transactions::list(admin, &filters.for_client()).await?;
    let mut out = std::io::stdout().lock();
    let mut table = Table::new(["TRANSACTIONAL ID", "PRODUCER", "STATE"]);
    for t in transactions {
        if json {
            let line = json!({
                "transactional_id": t.transactional_id, "producer_id": t.producer_id,
                "state": t.state,
            });
            writeln!(out, "{line}")?;
        } else {
            table.row([t.transactional_id, t.producer_id.to_string(), t.state]);
        }
    }
    if !json {
        table.print(&mut out)?;
    }
    ensure!(
        is_complete != Some(false),
        "transactions may be missing, because a partition of __transaction_state has no steady leader"
    );
    Ok(())
}

async fn describe(admin: &Admin, id: &str, json: bool) -> Result<()> {
    let t = admin.describe_transaction(id).await?;
    let partitions: Vec<_> = t.partitions.iter().map(ToString::to_string).collect();
    let mut out = std::io::stdout().lock();
    if json {
        let line = json!({
            "transactional_id": t.transactional_id, "state": t.state,
            "producer_id": t.producer_id, "producer_epoch": t.producer_epoch,
            "timeout_ms": t.timeout_ms, "started_ms": t.started_ms, "partitions": partitions,
        });
        writeln!(out, "{line}")?;
        return Ok(());
    }
    let started = t.started_ms.map_or("-".to_owned(), |at| at.to_string());
    writeln!(out, "transactional id  {}", t.transactional_id)?;
    writeln!(out, "state             {}", t.state)?;
    writeln!(
        out,
        "producer          {} epoch {}",
        t.producer_id, t.producer_epoch
    )?;
    writeln!(out, "timeout           {} ms", t.timeout_ms)?;
    writeln!(out, "started           {started}")?;
    let partitions = if partitions.is_empty() {
        "-".to_owned()
    } else {
        partitions.join(", ")
    };
    writeln!(out, "partitions        {partitions}")?;
    Ok(())
}

async fn producers(admin: &Admin, partition: &TopicPartition, json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let mut table = Table::new([
        "PRODUCER",
        "EPOCH",
        "LAST SEQUENCE",
        "LAST WRITE",
        "TRANSACTION START",
    ]);
    for p in admin.describe_producers(partition).await? {
        if json {
            let line = json!({
                "producer_id": p.producer_id, "producer_epoch": p.producer_epoch,
                "last_sequence": p.last_sequence, "last_timestamp_ms": p.last_timestamp_ms,
                "transaction_start": p.transaction_start,
            });
            writeln!(out, "{line}")?;
        } else {
            let or_dash = |n: Option<i64>| n.map_or("-".to_owned(), |n| n.to_string());
            table.row([
                p.producer_id.to_string(),
                p.producer_epoch.to_string(),
                or_dash(p.last_sequence.map(i64::from)),
                or_dash(p.last_timestamp_ms),
                or_dash(p.transaction_start),
            ]);
        }
    }
    if !json {
        table.print(&mut out)?;
    }
    Ok(())
}
