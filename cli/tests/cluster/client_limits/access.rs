//! Quotas, revocation, TLS and OAuth, on every listener.

use super::listeners::{self, Listener, Script, Visit};
use super::peer::Peer;
use super::site::{Login, MESSAGE_BYTES, Plan, Site, oauth_token};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use futures_util::FutureExt as _;
use tidelog_tests::wait;

/// Less than a message, of which an event stream shows only a part.
const SERVED_BYTES: usize = MESSAGE_BYTES / 8;
const RECONNECTIONS: usize = 6;

async fn start(
    site: &Site,
    (listener, write): (&Listener, fn(&Visit) -> Script),
    (login, number): (&Login, usize),
) -> Result<Peer> {
    let address = site.address(listener.setting)?;
    Peer::start(
        site,
        listener,
        &write(&Visit {
            login,
            address,
            number,
        }),
    )
    .await
}

async fn log_in(site: &Site, listener: &Listener, login: &Login) -> Result<Peer> {
    let mut peer = start(site, (listener, listener.log_in), (login, 0)).await?;
    let has_response = |peer: &Peer| {
        peer.has(listener.welcome) || peer.has(b"HTTP/1.1 4") || peer.has(b"-WRONGPASS")
    };
    peer.read_until(has_response).await?;
    ensure!(
        peer.has(listener.welcome),
        "{}",
        String::from_utf8_lossy(&peer.received)
    );
    Ok(peer)
}

/// Each time that a user without a quota has got its message, the throttled one has had its chance.
async fn reconnect(
    site: &Site,
    listener: &Listener,
    (limited, free): (&Login, &Login),
) -> Result<()> {
    let Some(one_read) = listener.one_read else {
        return Ok(());
    };
    let (mut peers, mut served) = (Vec::new(), 0);
    for number in 0..RECONNECTIONS {
        peers.push(start(site, (listener, one_read), (limited, number)).await?);
        for _ in 0..2 {
            wait::until("a message", RECOVERY_TIMEOUT, async || {
                let mut other = start(site, (listener, one_read), (free, number)).await?;
                let read = other.read_until(|peer| peer.received.len() > SERVED_BYTES);
                tokio::time::timeout(RECOVERY_TIMEOUT / 20, read)
                    .await?
                    .map(Some)
            })
            .await?;
        }
    }
    for mut peer in peers {
        while peer.read().now_or_never() == Some(true) {}
        served += usize::from(peer.received.len() > SERVED_BYTES);
    }
    ensure!(
        served <= 2,
        "{served} of {RECONNECTIONS} connections were served"
    );
    Ok(())
}

async fn revoke(site: &Site, listener: &Listener, login: &Login) -> Result<()> {
    let mut peer = log_in(site, listener, login).await?;
    site.run(&format!("user remove {}", login.user))?;
    // The HTTP port authenticates each request.
    if !listener.is_on_http_port() {
        peer.read_to_end().await?;
    }
    let is_refused = async || Ok(log_in(site, listener, login).await.err());
    wait::until("a refusal", RECOVERY_TIMEOUT, is_refused)
        .await
        .map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn quotas_and_revocation_hold_on_every_listener() -> Result<()> {
    let site = &Site::start(Plan {
        brokers: 3,
        ..Plan::default()
    })
    .await?;
    site.fill().await?;
    site.run("quota set --user-defaults --consume 100")?;
    site.run("quota set --user free --consume 1GB")?;
    let free = site.user("free").await?;
    for (number, listener) in listeners::selected().iter().enumerate() {
        let login = site.user(&format!("user{number}")).await?;
        reconnect(site, listener, (&login, &free))
            .await
            .context(listener.name)?;
        let login = site.user(&format!("leaving{number}")).await?;
        revoke(site, listener, &login)
            .await
            .context(listener.name)?;
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn every_listener_has_tls_and_oauth() -> Result<()> {
    let site = &Site::start(Plan {
        has_tls: true,
        ..Plan::default()
    })
    .await?;
    let (with_password, token) = (site.user("ann").await?, oauth_token()?);
    // SQS has only signatures.
    let with_token = Login {
        password: token.clone(),
        ..with_password.clone()
    };
    let forged = Login {
        password: token[..token.len() - 8].to_owned() + "AAAAAAAA",
        key: (with_password.key.0.clone(), "wrong".to_owned()),
        ..with_password.clone()
    };
    for listener in &listeners::selected() {
        for login in [&with_password, &with_token] {
            log_in(site, listener, login).await.context(listener.name)?;
        }
        ensure!(
            log_in(site, listener, &forged).await.is_err(),
            "{} has accepted a forged token",
            listener.name
        );
    }
    Ok(())
}
