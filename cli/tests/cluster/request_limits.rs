//! The work, memory and response size of a request are bounded.

mod amplification;
mod generator;
mod largest;
mod slow_clients;

use anyhow::{Context, Result, ensure};
use kafka_protocol::messages::MetadataRequest;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use tidelog_tests::wire::Wire;

use super::revocation::sasl_cluster::SaslCluster;

const MEMORY_BYTES: u64 = 1 << 30;
/// A user without any permission.
const GUEST: &str = "guest";

/// One broker that aborts when it allocates more than [`MEMORY_BYTES`].
async fn capped_broker(settings: &[(&str, &str)]) -> Result<SaslCluster> {
    let cluster = SaslCluster::start(1, settings).await?;
    cluster.add_user(GUEST).await?;
    let pid = cluster.broker().pid().context("a process")?;
    let limit = Rlimit {
        current: Some(MEMORY_BYTES),
        maximum: Some(MEMORY_BYTES),
    };
    let pid = Pid::from_raw(pid.try_into()?).context("a process id")?;
    prlimit(Some(pid), Resource::Data, limit)?;
    Ok(cluster)
}

async fn small_request(wire: &mut Wire) -> Result<()> {
    wire.call(&MetadataRequest::default(), 9).await.map(drop)
}

/// The broker is running, and no handler has failed.
async fn is_unharmed(cluster: &SaslCluster) -> Result<()> {
    let served = async { small_request(&mut cluster.connect(GUEST).await?).await };
    served.await.with_context(|| cluster.broker().log_tail())?;
    let log = cluster.log()?;
    let failures = ["panicked", "cannot answer", "request: malformed"];
    let mut lines = log.lines();
    let failed = lines.find(|line| failures.iter().any(|failure| line.contains(failure)));
    ensure!(failed.is_none(), "{failed:?}");
    Ok(())
}
