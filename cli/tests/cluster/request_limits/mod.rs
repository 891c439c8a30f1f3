//! The work, memory and response size of a request are bounded.

mod amplification;
mod generator;
mod largest;
mod slow_clients;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::protocol::Request;
use rustix::process::{Pid, Resource, Rlimit, prlimit};
use tidelog_tests::wire::Wire;
use tokio::time::timeout;

use super::revocation::sasl_cluster::SaslCluster;

const MEMORY_BYTES: u64 = 1 << 30;
/// Timeout for one large request, in a debug build on a busy machine.
const RESPONSE_LIMIT: Duration = Duration::from_secs(300);
/// A user without any permission.
const GUEST: &str = "guest";

/// Starts one broker that aborts when it allocates more than [`MEMORY_BYTES`].
async fn capped_broker(settings: &[(&str, &str)]) -> Result<SaslCluster> {
    let cluster = SaslCluster::start(1, settings).await?;
    cluster.add_user(GUEST).await?;
    let pid = cluster
        .broker()
        .pid()
        .context("the broker is not running")?;
    let limit = Rlimit {
        current: Some(MEMORY_BYTES),
        maximum: Some(MEMORY_BYTES),
    };
    let pid = Pid::from_raw(pid.try_into()?).context("invalid process ID")?;
    prlimit(Some(pid), Resource::Data, limit)?;
    Ok(cluster)
}

/// Sends a large request and returns its response; `None` when the broker closes the connection.
async fn send(wire: &mut Wire, frame: &[u8]) -> Result<Option<Bytes>> {
    wire.send_frame(frame).await?;
    let response = async {
        loop {
            match wire.receive_frame().await {
                // The connection's own timeout is shorter than `RESPONSE_LIMIT`.
                Err(error) if error.is::<tokio::time::error::Elapsed>() => {}
                response => return response,
            }
        }
    };
    timeout(RESPONSE_LIMIT, response).await?
}

/// Like [`Wire::call`], for a large request.
async fn call<R: Request>(wire: &mut Wire, request: &R, version: i16) -> Result<R::Response> {
    let (correlation_id, frame) = wire.encode(request, version)?;
    let mut response = send(wire, &frame)
        .await?
        .context("connection closed without a response")?;
    Wire::decode::<R>(&mut response, version, correlation_id)
}

async fn small_request(wire: &mut Wire) -> Result<()> {
    wire.call(&MetadataRequest::default(), 9).await.map(drop)
}

/// Checks that the broker is running and that no handler has failed.
async fn ensure_healthy(cluster: &SaslCluster) -> Result<()> {
    let served = async { small_request(&mut cluster.connect(GUEST).await?).await };
    served.await.with_context(|| cluster.broker().log_tail())?;
    let log = cluster.broker().log_of_all_runs()?;
    let failures = ["panicked", "cannot send a response", "request: malformed"];
    let mut lines = log.lines();
    let failed = lines.find(|line| failures.iter().any(|failure| line.contains(failure)));
    ensure!(failed.is_none(), "{failed:?}");
    Ok(())
}
