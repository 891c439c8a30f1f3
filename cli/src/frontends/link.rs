//! Starts the service of cluster links.

use anyhow::{Context as _, Result};
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_broker::config::BrokerConfig;
use tidelog_broker::frontend::FrontEnd;
use tidelog_client::ClientConfig;
use tidelog_commands::profile::Profile;
use tidelog_link::Service;

/// The client configuration of each `link.source` profile.
pub fn sources(config: &BrokerConfig) -> Result<BTreeMap<String, ClientConfig>> {
    let mut sources = BTreeMap::new();
    for (name, settings) in config.link_sources() {
        let client = client(settings).with_context(|| format!("link.source.{name}"))?;
        sources.insert(name, client);
    }
    Ok(sources)
}

fn client(settings: BTreeMap<String, String>) -> Result<ClientConfig> {
    let profile = Profile::of_java_settings(settings)?;
    let bootstrap = profile
        .bootstrap
        .as_deref()
        .context("bootstrap.servers is not set")?;
    let client = profile.secure(ClientConfig::new(bootstrap))?;
    client.check()?;
    Ok(client)
}

pub fn start(broker: &FrontEnd) {
    // The settings were checked before the broker started, but a keystore may have changed since.
    let sources = sources(broker.config()).inspect_err(|error| tracing::error!("{error:#}"));
    let service = Service::new(Arc::new(broker.clone()), sources.unwrap_or_default());
    broker.run_link_service(service, Service::run);
}
