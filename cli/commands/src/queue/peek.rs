//! `tidelog queue peek`: the records that will be delivered next.

use super::records::{Printer, Printing};
use super::status;
use crate::group::fail_if_incomplete;
use anyhow::Result;
use clap::Args;
use tidelog_client::{Admin, ClientConfig};
use tidelog_ops::next_records;
use tidelog_ops::reader::Reader;

#[derive(Debug, Args)]
pub struct Peek {
    group: String,
    /// Maximum number of records to print
    #[arg(long, short = 'n', value_name = "N", default_value_t = 10)]
    max_records: usize,
    #[command(flatten)]
    printing: Printing,
}

impl Peek {
    /// Prints the records partition by partition, since a queue has no order across partitions.
    pub async fn run(self, admin: &Admin, client: ClientConfig, json: bool) -> Result<()> {
        let known = status::find(admin, &self.group).await?;
        let mut begun = known.partitions.values().filter(|one| one.start.is_some());
        if begun.any(|one| one.queue.is_none()) {
            eprintln!(
                "tidelog: these brokers do not report which records are in flight; some of \
                 these may be in flight or already acknowledged"
            );
        }
        let mut reader = Reader::new(&client.into()).await?;
        let mut printer = Printer::new(&self.printing, json);
        let print = |records: Vec<_>| records.iter().try_for_each(|record| printer.print(record));
        next_records::each(admin, &mut reader, &known, self.max_records, print).await?;
        fail_if_incomplete(known.silent.iter().map(ToString::to_string))
    }
}
