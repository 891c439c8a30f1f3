//! Benchmarks back-to-back transactions from concurrent producers.

use super::latencies::Latencies;
use super::topic::LoadTopic;
use super::value;
use crate::output::Target;
use crate::units;
use anyhow::{Context, Result};
use clap::Args;
use futures_util::future::try_join_all;
use serde_json::json;
use std::io::Write;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, ClientConfig, Producer, ProducerConfig, Record};
use tokio::task::JoinSet;
use tokio::time::Instant;

#[derive(Debug, Args)]
pub struct Transactions {
    #[command(flatten)]
    topic: LoadTopic,
    /// Number of producers, each with its own transactional id
    #[arg(long, default_value = "1", value_parser = clap::value_parser!(u32).range(1..=1_000))]
    producers: u32,
    /// Records per transaction, spread over the partitions
    #[arg(long, default_value = "100", value_parser = clap::value_parser!(u32).range(1..))]
    size: u32,
    /// Size of each record value
    #[arg(long, default_value = "100", value_name = "SIZE", value_parser = units::record_bytes)]
    record_bytes: u32,
    /// Duration of the measurement
    #[arg(long, default_value = "10", value_parser = units::positive_seconds)]
    seconds: u64,
    /// Warm-up time in seconds, excluded from the results
    #[arg(long, default_value = "0", value_name = "SECONDS", value_parser = units::seconds)]
    warm_up: u64,
}

/// One producer's results in the measured period.
#[derive(Debug, Default)]
struct Results {
    transactions: u64,
    /// Time from `begin` to the response to `commit`.
    end_to_end: Latencies,
    /// Duration of `commit`, which first waits for the records to be acknowledged.
    commits: Latencies,
}

impl Transactions {
    pub async fn run(self, target: &Target, admin: &Admin) -> Result<()> {
        let client = target.client()?;
        let load = async |topic: &str| self.measure(&client, topic).await;
        let (mut results, seconds) = self.topic.with_topic(admin, load).await?;
        results.end_to_end.sort();
        results.commits.sort();
        self.print(target, &results, seconds)
    }

    async fn measure(&self, client: &ClientConfig, topic: &str) -> Result<(Results, f64)> {
        let producers = (0..self.producers).map(|number| {
            let id = format!("tidelog-bench-{}-{number}", std::process::id());
            let config = ProducerConfig::default().with_transactional_id(id);
            Producer::new(client.clone(), config)
        });
        let producers = try_join_all(producers).await.context("create producers")?;
        let from = Instant::now() + Duration::from_secs(self.warm_up);
        let until = from + Duration::from_secs(self.seconds);
        let topic: Arc<str> = topic.into();
        // The tasks are aborted with this future, because an interrupted benchmark deletes its
        // topic.
        let mut loads = JoinSet::new();
        for producer in producers {
            let load = Load {
                producer,
                topic: topic.clone(),
                size: self.size,
                record_bytes: self.record_bytes,
            };
            loads.spawn(load.run(from, until));
        }
        let mut sum = Results::default();
        while let Some(results) = loads.join_next().await {
            let results = results??;
            sum.transactions += results.transactions;
            sum.end_to_end.append(results.end_to_end);
            sum.commits.append(results.commits);
        }
        Ok((sum, from.elapsed().as_secs_f64()))
    }

    fn print(&self, target: &Target, results: &Results, seconds: f64) -> Result<()> {
        let per_second = results.transactions as f64 / seconds;
        let records_per_second = per_second * f64::from(self.size);
        let mut out = std::io::stdout().lock();
        if target.json() {
            let line = json!({
                "producers": self.producers, "size": self.size, "record_bytes": self.record_bytes,
                "seconds": seconds, "transactions": results.transactions,
                "transactions_per_second": per_second, "records_per_second": records_per_second,
                "transaction_ms": results.end_to_end.as_json(), "commit_ms": results.commits.as_json(),
            });
            writeln!(out, "{line}")?;
            return Ok(());
        }
        writeln!(
            out,
            "{} transactions of {} records in {seconds:.2} s: {per_second:.0} transactions/s, \
             {records_per_second:.0} records/s",
            results.transactions, self.size
        )?;
        writeln!(out, "commit       {}", results.commits.summary())?;
        writeln!(out, "transaction  {}", results.end_to_end.summary())?;
        Ok(())
    }
}

/// The workload of one producer.
struct Load {
    producer: Producer,
    topic: Arc<str>,
    size: u32,
    record_bytes: u32,
}

impl Load {
    async fn run(self, from: Instant, until: Instant) -> Result<Results> {
        let mut results = Results::default();
        let mut noise = 0x9e37_79b9_7f4a_7c15u64;
        loop {
            let began = Instant::now();
            if began >= until {
                return Ok(results);
            }
            let transaction = self.producer.begin().await?;
            for number in 0..self.size {
                let value = value(self.record_bytes, &mut noise);
                // Keys spread the records of every transaction over the partitions.
                let record = Record::new(self.topic.clone(), value).with_key(number.to_string());
                // `commit` reports any delivery error.
                transaction.send(record).await?;
            }
            let sent = Instant::now();
            transaction.commit().await?;
            if began >= from {
                results.transactions += 1;
                results.end_to_end.push(began.elapsed());
                results.commits.push(sent.elapsed());
            }
        }
    }
}
