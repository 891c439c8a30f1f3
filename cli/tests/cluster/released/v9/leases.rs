//! The state of Pub/Sub and SQS, from a broker whose clock was a century ahead.

use anyhow::Result;

use super::VERSION;
use crate::released::steps::raise_and_kill;
use crate::released::{Fixture, v7};

/// One SQS lease lasts ten seconds. It ends only if the broker reads the queue's stored clock.
#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_leases_of_version_9_keep_their_remaining_time() -> Result<()> {
    let fixture = Fixture::unpack(VERSION)?;
    let (mut cluster, services) = v7::open_directory(&fixture, v7::AHEAD).await?;
    raise_and_kill(&mut cluster, VERSION).await?;
    v7::check_leases(&cluster, &services, &fixture).await
}
