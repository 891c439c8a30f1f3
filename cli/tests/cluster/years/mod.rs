//! What happens to a cluster only after years. These tests are slow, so `.ci/full years` runs them.

mod frozen_disks;
mod hanging_syncs;
#[cfg(target_os = "linux")]
mod many_segments;
mod voters;

use anyhow::Result;
use serde_json::Value;
use tidelog_tests::{Cluster, dev};

/// Whether `tidelog cluster COMMAND` succeeds, and its JSON lines.
fn report(cluster: &Cluster, command: &str) -> Result<(bool, Vec<Value>)> {
    let bootstrap = cluster.bootstrap();
    let options = ["--output", "json", "--bootstrap", &bootstrap];
    let output = dev::run(&[&["cluster", command][..], &options].concat())?;
    let lines = String::from_utf8(output.stdout)?;
    let lines = lines.lines().map(serde_json::from_str);
    Ok((output.status.success(), lines.collect::<Result<_, _>>()?))
}
