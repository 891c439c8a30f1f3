//! The resident memory of a broker that has started.

use anyhow::{Context, Result};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;
use tidelog_tests::cluster::{Cluster, ClusterOptions};
use tidelog_tests::wait;

/// An unoptimized executable begins with a larger table of relocations, which only the loader reads.
const RELOCATION_BYTES: usize = 8 << 20;

fn are_relocations_resident(pid: u32) -> Result<bool> {
    let maps = fs::read_to_string(format!("/proc/{pid}/maps"))?;
    let (start, _) = maps.split_once('-').context("the first mapping")?;
    let page_bytes = rustix::param::page_size();
    let first_page = u64::from_str_radix(start, 16)? / page_bytes as u64;
    let mut entries = vec![[0; 8]; RELOCATION_BYTES / page_bytes];
    File::open(format!("/proc/{pid}/pagemap"))?
        .read_exact_at(entries.as_flattened_mut(), first_page * 8)?;
    let is_present = |entry: &&[u8; 8]| u64::from_ne_bytes(**entry) >> 63 == 1;
    Ok(entries.iter().filter(is_present).count() > entries.len() / 2)
}

#[tokio::test]
#[cfg_attr(not(debug_assertions), ignore = "needs an unoptimized executable")]
async fn a_broker_unmaps_the_pages_that_only_its_start_needs() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let pid = cluster.broker(1).pid().context("a process")?;
    wait::until("unmapped pages", Duration::from_secs(20), async || {
        Ok((!are_relocations_resident(pid)?).then_some(()))
    })
    .await
}
