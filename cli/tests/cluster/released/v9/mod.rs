//! The stored formats that `metadata.version` 9 added. Each module checks what the module of the
//! same name in `tests/released/makers/v9/` wrote.

mod hold;
mod leases;
mod repairs;
mod sites;
mod standby;

use anyhow::Result;
use serde_json::Value;
use tidelog_tests::{Cluster, wait};

use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;
use crate::lost_majority::force_recover;

const VERSION: u32 = 9;

/// Waits for the end of the recovery of a restored cluster, and returns its report.
pub(super) async fn finished_report(cluster: &Cluster) -> Result<Value> {
    wait::until("the recovery", RECOVERY_TIMEOUT, async || {
        let report = force_recover(cluster, 1, "", "--restored --dry-run")?;
        same(&report["state"], "finished")?;
        Ok(Some(report))
    })
    .await
}
