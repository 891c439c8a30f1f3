//! The broker logs the user and the reason whenever it closes a connection, on every listener.

use super::listeners::{self, Visit};
use super::peer::Peer;
use super::site::{Plan, Site};
use anyhow::{Context, Result};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn every_listener_logs_why_it_closes_a_connection() -> Result<()> {
    let site = &Site::start(Plan::default()).await?;
    let (login, mut peers) = (&site.user("leaver").await?, Vec::new());
    for (number, listener) in listeners::selected().iter().enumerate() {
        let address = site.address(listener.setting)?;
        let garbage = b"*\xff\xff\xff\xff\xff\xff\xff\r\n\r\n\0".repeat(4);
        let stranger = Peer::start(site, listener, &garbage).await?;
        let origin = format!("User:ANONYMOUS from {} ", stranger.address);
        site.logs_close(&origin, "").await.context(listener.name)?;
        // The HTTP port authenticates each request, and not the connection.
        if !listener.is_on_http_port() {
            let script = (listener.log_in)(&Visit {
                login,
                address,
                number,
            });
            let mut peer = Peer::start(site, listener, &script).await?;
            peer.read_until(|peer| peer.has(listener.welcome)).await?;
            peers.push((listener.name, peer));
        }
    }
    site.run("user remove leaver")?;
    for (name, peer) in peers {
        let origin = format!("User:leaver from {} ", peer.address);
        site.logs_close(&origin, "the ").await.context(name)?;
    }
    Ok(())
}
