//! Serves Google Pub/Sub.

use anyhow::{Result, ensure};
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker::RunningBroker;
use tidelog_broker::config::{BrokerConfig, Service};
use tidelog_pubsub::name::is_project;
use tidelog_pubsub::{Config, Server};

/// Fails if a setting is invalid, which [`check`](super::check) reports before the start.
pub fn settings(config: &BrokerConfig) -> Result<Config> {
    let project = &config.fixed.pubsub_default_project;
    ensure!(
        is_project(project),
        "pubsub.default.project must be an id such as my-project, but is {project:?}"
    );
    let issuer = &config.fixed.pubsub_oidc_issuer;
    let is_url = issuer.starts_with("http://") || issuer.starts_with("https://");
    ensure!(
        issuer.is_empty() || (is_url && !issuer.contains(['?', '#', ' '])),
        "pubsub.oidc.issuer must be an http:// or https:// URL without a query, but is {issuer:?}"
    );
    Ok(Config {
        oidc_issuer: is_url.then(|| issuer.trim_end_matches('/').to_owned()),
        default_project: project.clone(),
        ignores_storage_policies: config.fixed.pubsub_storage_policies_ignore,
        idle_timeout: Duration::from_millis(config.fixed.http_connections_max_idle_ms),
    })
}

/// A broker without a listener still pushes for the subscriptions that it leads.
pub fn serve(running: &mut RunningBroker) {
    let config = &running.broker.cluster.config;
    match (
        settings(config),
        super::push::sender_of(&running.front_end()),
    ) {
        (Ok(config), Ok(sender)) => {
            let core = Arc::new(running.messaging.clone());
            let server = Server::start(core.clone(), core, config, sender);
            running
                .adapters
                .serve(Service::PubSub, move |accepted| server.serve(accepted));
        }
        (Err(error), _) | (_, Err(error)) => tracing::error!("cannot serve Pub/Sub: {error:#}"),
    }
}
