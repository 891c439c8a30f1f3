//! `tidelog queue peek`: the records that will be delivered next.

use super::records::{PrintOptions, Printer};
use super::status;
use crate::group::fail_if_incomplete;
use crate::output::Target;
use anyhow::Result;
use clap::Args;
use tidelog_client::Admin;
use tidelog_ops::peek::Partitions;

#[derive(Debug, Args)]
pub struct Peek {
    group: String,
    /// Maximum number of records to print
    #[arg(long, short = 'n', value_name = "N", default_value_t = 10)]
    max_records: usize,
    #[command(flatten)]
    printing: PrintOptions,
}

impl Peek {
    /// Prints the records partition by partition, since a queue has no order across partitions.
    pub async fn run(self, admin: &Admin, target: &Target) -> Result<()> {
        let mut printer = Printer::new(&self.printing, target)?;
        let queue_state = status::find(admin, &self.group).await?;
        let mut started = queue_state
            .partitions
            .values()
            .filter(|one| one.start.is_some());
        if started.any(|one| one.queue.is_none()) {
            eprintln!(
                "tidelog: these brokers do not report which records are in flight; some of \
                 these may be in flight or already acknowledged"
            );
        }
        let clients = target.client()?.into();
        let mut partitions =
            Partitions::new(admin, &clients, &queue_state, self.max_records).await?;
        while let Some(records) = partitions.read_next().await? {
            for record in &records {
                printer.print(record).await?;
            }
        }
        fail_if_incomplete(queue_state.partition_errors.iter().map(ToString::to_string))?;
        printer.decoder.finish()
    }
}
