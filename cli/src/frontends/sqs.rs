//! Serves SQS and SNS.

use anyhow::{Context, Result, anyhow, ensure};
use std::net::Ipv4Addr;
use std::sync::Arc;
use tidelog_broker::RunningBroker;
use tidelog_broker::config::{Address, BrokerConfig, ClientListener, Service};
use tidelog_sqs::wire::is_name;
use tidelog_sqs::{Config, Signer};

/// Fails if a setting is invalid, which [`check`](super::check) reports before the start.
pub fn settings(config: &BrokerConfig) -> Result<(Config, Option<Signer>)> {
    let fixed = &config.fixed;
    let (account, region, url) = (&fixed.sqs_account, &fixed.sqs_region, &fixed.sqs_url);
    ensure!(
        account.len() == 12 && account.bytes().all(|byte| byte.is_ascii_digit()),
        "sqs.account must have 12 digits, but is {account:?}"
    );
    ensure!(
        is_name(region, 64),
        "sqs.region must be a name such as us-east-1, but is {region:?}"
    );
    ensure!(
        url.is_empty() || url.starts_with("http://") || url.starts_with("https://"),
        "sqs.url must begin with http:// or https://, but is {url:?}"
    );
    let signer = match &*fixed.sns_signing_location {
        "" => None,
        path => {
            Some(signer(path).with_context(|| format!("sns.signing.location: cannot use {path}"))?)
        }
    };
    let config = Config {
        account: account.clone(),
        region: region.clone(),
        url: (!url.is_empty()).then(|| url.trim_end_matches('/').to_owned()),
        ignores_encryption: fixed.sqs_encryption_attributes_ignore,
        ignores_tls_policies: fixed.sqs_tls_policies_ignore,
        plaintext_listener: plaintext_listener(config),
    };
    Ok((config, signer))
}

/// The first setting that lets another protocol carry messages over a network without TLS.
fn plaintext_listener(config: &BrokerConfig) -> Option<&'static str> {
    let is_exposed =
        |listener: &ClientListener| !listener.protocol.has_tls && !listener.address.is_loopback();
    let others = Service::ALL
        .into_iter()
        .filter(|service| *service != Service::Sqs);
    let adapters = others.map(|service| (service.setting(), config.listeners_of(service)));
    let mut all = std::iter::once(("listeners", config.client_listeners())).chain(adapters);
    let exposed = all.find(|(_, listeners)| listeners.iter().flatten().any(is_exposed));
    let fixed = &config.fixed;
    // The HTTP port accepts credentials from other machines only over TLS, but anonymous clients without.
    let is_http_exposed = (fixed.console_enable || fixed.rest_enable)
        && config.allows_anonymous_http(Ipv4Addr::UNSPECIFIED.into())
        && fixed
            .http_listener
            .parse()
            .is_ok_and(|address: Address| !address.is_loopback());
    let http = is_http_exposed.then_some("http.listener");
    exposed.map(|(setting, _)| setting).or(http)
}

fn signer(path: &str) -> Result<Signer> {
    Signer::from_pem(&tidelog_values::text::normalize_pem(&std::fs::read(path)?)?)
        .map_err(|reason| anyhow!(reason))
}

/// A broker without a listener still forwards the subscriptions that it leads.
pub fn serve(running: &mut RunningBroker) {
    let config = &running.broker.cluster.config;
    match (
        settings(config),
        super::push::sender_of(&running.front_end()),
    ) {
        (Ok((config, signer)), Ok(sender)) => {
            let routes =
                tidelog_sqs::start(Arc::new(running.messaging.clone()), config, sender, signer);
            running
                .adapters
                .serve_http_with(Service::Sqs, routes, tidelog_sqs::attach);
        }
        (Err(error), _) | (_, Err(error)) => tracing::error!("cannot serve SQS and SNS: {error:#}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listeners_of_other_protocols_that_a_network_reaches_bypass_a_policy() {
        for (set, expected) in [
            ("listeners=127.0.0.1:9092", None),
            ("sqs.listeners=0.0.0.0:9324", None),
            ("http.listener=0.0.0.0:9292", None),
            ("listeners=0.0.0.0:9092", Some("listeners")),
            ("amqp.listeners=0.0.0.0:5672", Some("amqp.listeners")),
        ] {
            let set = ["listeners=127.0.0.1:9092", set].map(str::to_owned);
            let config = BrokerConfig::load(None, std::iter::empty(), &set).expect("valid");
            assert_eq!(plaintext_listener(&config), expected, "{set:?}");
        }
    }
}
