//! `tidelog cluster balance`: the load of the brokers, and what the balancer does about it.

use crate::output::{Table, ids};
use crate::units::size;
use anyhow::Result;
use clap::Args;
use serde_json::{Value, json};
use std::io::Write;
use tidelog_client::{Admin, BalanceMove, BrokerBalance, ClusterBalance};

/// The text output has at most this many moves in each list.
const MOVES_SHOWN: usize = 50;

#[derive(Debug, Args)]
pub struct Balance {
    /// Also print the moves that would start if the balancer were not paused and did not wait
    #[arg(long)]
    dry_run: bool,
}

impl Balance {
    pub async fn run(&self, admin: &Admin, json: bool) -> Result<()> {
        let balance = admin.describe_balance().await?;
        let mut out = std::io::stdout().lock();
        match json {
            true => Ok(writeln!(out, "{}", self.to_json(&balance))?),
            false => self.print_text(&balance, &mut out),
        }
    }

    fn to_json(&self, balance: &ClusterBalance) -> Value {
        let broker = |broker: &BrokerBalance| {
            json!({
                "broker": broker.id, "rack": broker.rack, "state": broker.state,
                "disk_total_bytes": broker.disk_total_bytes,
                "disk_used_bytes": broker.disk_used_bytes,
                "replicas": broker.replicas, "replica_bytes": broker.replica_bytes,
                "preferred_leaders": broker.preferred_leaders,
                "led_bytes_per_second": broker.led_bytes_per_second,
            })
        };
        let change = |change: &BalanceMove| {
            json!({
                "topic": change.topic, "partition": change.partition, "from": change.original,
                "to": change.target, "bytes": change.bytes, "reason": change.reason,
            })
        };
        let mut report = json!({
            "disk_max_percent": balance.disk_max_percent,
            "brokers": Vec::from_iter(balance.brokers.iter().map(broker)),
            "moves": Vec::from_iter(balance.moves.iter().map(change)),
            "obstacles": balance.obstacles,
        });
        if self.dry_run {
            report["planned"] = balance.planned.iter().map(change).collect();
        }
        report
    }

    fn print_text(&self, balance: &ClusterBalance, out: &mut impl Write) -> Result<()> {
        let mut table = Table::new([
            "BROKER", "RACK", "STATE", "DISK", "USED", "REPLICAS", "SIZE", "LEADERS", "WRITES",
        ]);
        for broker in &balance.brokers {
            let disk = broker.disk_used_bytes.zip(broker.disk_total_bytes);
            let percent = |(used, total)| format!("{:.1}%", used as f64 * 100.0 / total as f64);
            let cells = [
                broker.rack.clone(),
                broker.disk_total_bytes.map(size),
                disk.map(percent),
            ];
            let [rack, total, used] = cells.map(|cell| cell.unwrap_or_else(|| "-".to_owned()));
            table.row([
                broker.id.to_string(),
                rack,
                broker.state.clone(),
                total,
                used,
                broker.replicas.to_string(),
                size(broker.replica_bytes),
                broker.preferred_leaders.to_string(),
                format!("{}/s", size(broker.led_bytes_per_second)),
            ]);
        }
        table.print(out)?;
        writeln!(
            out,
            "\ndisks are relieved above {}%",
            balance.disk_max_percent
        )?;
        print_moves("moves in progress", &balance.moves, out)?;
        if self.dry_run {
            print_moves("next moves", &balance.planned, out)?;
        }
        for obstacle in &balance.obstacles {
            writeln!(out, "{obstacle}")?;
        }
        Ok(())
    }
}

fn print_moves(title: &str, moves: &[BalanceMove], out: &mut impl Write) -> Result<()> {
    if moves.is_empty() {
        return Ok(writeln!(out, "{title}: none")?);
    }
    writeln!(out, "{title}:")?;
    let mut table = Table::new(["PARTITION", "FROM", "TO", "SIZE", "REASON"]);
    for change in moves.iter().take(MOVES_SHOWN) {
        let topic = change.topic.as_deref().unwrap_or("(hidden)");
        table.row([
            format!("{topic}-{}", change.partition),
            ids(&change.original),
            ids(&change.target),
            size(change.bytes),
            change.reason.clone(),
        ]);
    }
    table.print(out)?;
    if let Some(more @ 1..) = moves.len().checked_sub(MOVES_SHOWN) {
        writeln!(out, "and {more} more that --output json lists")?;
    }
    Ok(writeln!(out)?)
}
