//! The part of `tidelog topic describe` that only tiered topics have: local size, remote size and
//! upload lag.

use crate::output::Table;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, ConfigEntry, TieredSize, TopicInfo};

const TIMEOUT: Duration = Duration::from_secs(10);

/// The sizes by partition, as far as the leaders report them.
#[derive(Default)]
pub struct TieredSizes(BTreeMap<i32, TieredSize>);

impl TieredSizes {
    /// Sends no request unless the topic's `configs` enable tiering.
    pub async fn find(admin: &Admin, topic: &Arc<TopicInfo>, configs: &[ConfigEntry]) -> Self {
        let enables_tiering = |config: &ConfigEntry| {
            config.name == "remote.storage.enable" && config.value.as_deref() == Some("true")
        };
        if !configs.iter().any(enables_tiering) {
            return TieredSizes::default();
        }
        let sizes = admin.tiered_sizes(std::slice::from_ref(topic), TIMEOUT);
        let sizes = sizes.await.into_iter();
        TieredSizes(sizes.map(|(key, size)| (key.partition, size)).collect())
    }

    /// Prints nothing if there are no sizes.
    pub fn print(&self, out: &mut impl Write, topic: &TopicInfo) -> io::Result<()> {
        if self.0.is_empty() {
            return Ok(());
        }
        writeln!(out)?;
        let mut table = Table::new([
            "PARTITION",
            "LOCAL START",
            "LOCAL BYTES",
            "REMOTE BYTES",
            "UPLOAD LAG BYTES",
        ]);
        for partition in &topic.partitions {
            let cell = |field: fn(&TieredSize) -> i64| {
                let size = self.0.get(&partition.index);
                size.map_or("-".to_owned(), |size| field(size).to_string())
            };
            table.row([
                partition.index.to_string(),
                cell(|size| size.local_start_offset),
                cell(|size| size.local_bytes),
                cell(|size| size.remote_bytes),
                cell(|size| size.upload_lag_bytes),
            ]);
        }
        table.print(out)
    }

    /// Adds the sizes of partition `index` to its JSON object. Unreported sizes are `null`.
    pub fn add_to_json(&self, index: i32, partition: &mut Value) {
        if self.0.is_empty() {
            return;
        }
        let size = self.0.get(&index);
        partition["local_start_offset"] = json!(size.map(|size| size.local_start_offset));
        partition["pending_upload_offset"] = json!(size.map(|size| size.pending_upload_offset));
        partition["local_bytes"] = json!(size.map(|size| size.local_bytes));
        partition["remote_bytes"] = json!(size.map(|size| size.remote_bytes));
        partition["upload_lag_bytes"] = json!(size.map(|size| size.upload_lag_bytes));
    }
}
