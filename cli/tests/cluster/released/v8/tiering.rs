//! Recovered topics. Each has the record `plain`, and the record `cut` of a transaction that the
//! recovery has aborted.

use anyhow::Result;
use tidelog_tests::txn::read_committed;
use tidelog_tests::wait;

use super::{Opened, fails, run};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;

pub(super) async fn check(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let (owned, read_only) = (format!("{stage}-owned"), format!("{stage}-read-only"));
    let cluster = opened.cluster;
    fails(cluster, &format!("produce {read_only} new"), "read-only")?;
    run(cluster, &format!("produce {owned} new"))?;
    // The end shows that the marker was written exactly once.
    for (topic, values, end) in [
        (owned, &["plain", "new"][..], 4),
        (read_only, &["plain"][..], 3),
    ] {
        wait::until(&topic, RECOVERY_TIMEOUT, async || {
            let read = read_committed(cluster.broker(1), &topic, 0).await?;
            same(read.values, values)?;
            same((read.last_stable_offset, read.high_watermark), (end, end)).map(Some)
        })
        .await?;
    }
    Ok(())
}
