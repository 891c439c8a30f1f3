//! Builds the sender with which front ends call the URLs that users choose.

use anyhow::{Result, anyhow};
use tidelog_broker::config::BrokerConfig;
use tidelog_broker::frontend::FrontEnd;
use tidelog_push::{Sender, TrustRoots};

/// Fails if `webhook.targets` is malformed, which [`check`](super::check) reports before the start.
pub fn sender(config: &BrokerConfig) -> Result<Sender> {
    let targets = config.fixed.webhook_targets.parse();
    let targets = targets.map_err(|reason| anyhow!("webhook.targets: {reason}"))?;
    let trust_roots = match &*config.fixed.https_ca_location {
        "" => TrustRoots::System,
        path => TrustRoots::File(path.into()),
    };
    Ok(Sender::new(targets, trust_roots))
}

/// The [`sender`] of a running broker, which sends nothing while the cluster is held.
pub fn sender_of(broker: &FrontEnd) -> Result<Sender> {
    let broker = broker.clone();
    Ok(sender(broker.config())?.with_hold(move || broker.is_held()))
}
