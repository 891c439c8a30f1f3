//! Checks that the broker has CA certificates for the `https:` servers that its settings name.
//!
//! Without them the broker still serves its local records, so the result is a note, and no reason to be
//! unready.

use crate::cluster::Cluster;
use async_recursion::async_recursion as boxed;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_broker_metadata::config::oauth::KeyLocation;
use tidelog_http_client::TrustRoots;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

pub const REMEDY: &str = "Name a PEM file with the CA certificates in https.ca.location, or leave that \
     empty and provide /etc/ssl/certs/ca-certificates.crt.";
const INTERVAL: Duration = Duration::from_secs(300);
/// Connections read the certificates again, so a repair needs no restart, and its note must end soon.
const INTERVAL_WHILE_FAILING: Duration = Duration::from_secs(1);

/// Checks once, and then keeps [`Cluster::trust_problems`] up to date.
#[boxed]
pub async fn start(cluster: &Arc<Cluster>) {
    if !needs(&cluster.config).is_empty() {
        check(cluster).await;
        cluster.tasks.periodic("trust-store", cluster, run);
    }
}

async fn run(cluster: Arc<Cluster>) {
    loop {
        let is_healthy = cluster.trust_problems.lock().is_empty();
        sleep(if is_healthy {
            INTERVAL
        } else {
            INTERVAL_WHILE_FAILING
        })
        .await;
        check(&cluster).await;
    }
}

async fn check(cluster: &Cluster) {
    let config = cluster.config.clone();
    let Ok(found) = spawn_blocking(move || problems(&config)).await else {
        return;
    };
    let mut known = cluster.trust_problems.lock();
    for problem in found.iter().filter(|problem| !known.contains(problem)) {
        tracing::warn!("{problem}. {REMEDY}");
    }
    *known = found;
}

pub(super) fn notes(cluster: &Cluster) -> Vec<String> {
    let problems = cluster.trust_problems.lock();
    problems
        .iter()
        .map(|problem| format!("{problem}. {REMEDY}"))
        .collect()
}

fn problems(config: &BrokerConfig) -> Vec<String> {
    let problem = |(setting, roots): (String, TrustRoots)| {
        let reason = roots.check().err()?;
        Some(format!(
            "HTTPS requests for {setting} cannot succeed: {reason}"
        ))
    };
    needs(config).into_iter().filter_map(problem).collect()
}

/// Each setting that names an `https:` server, with the CAs for that server.
fn needs(config: &BrokerConfig) -> Vec<(String, TrustRoots)> {
    let fixed = &config.fixed;
    let roots = match &*fixed.https_ca_location {
        "" => TrustRoots::System,
        path => TrustRoots::File(path.into()),
    };
    let store = config.remote_store().ok().flatten();
    let uses_tls = [
        (
            "remote.storage.url",
            store.is_some_and(|store| store.uses_tls()),
        ),
        (
            "otel.exporter.otlp.endpoint",
            fixed.otel_exporter_otlp_endpoint.starts_with("https:"),
        ),
        (
            "webhook.targets",
            fixed.webhook_targets.split(',').any(has_https_port),
        ),
    ];
    let settings = uses_tls.into_iter().filter(|(_, uses_tls)| *uses_tls);
    let mut needs = Vec::from_iter(settings.map(|(name, _)| (name.to_owned(), roots.clone())));
    for oauth in config.oauth_listeners().into_values() {
        if let KeyLocation::Server { url, trust_roots } = oauth.keys.source {
            let need = (oauth.keys.setting, trust_roots);
            if url.starts_with("https:") && !needs.contains(&need) {
                needs.push(need);
            }
        }
    }
    needs
}

/// A webhook target has no scheme, and its default port is 443.
fn has_https_port(target: &str) -> bool {
    let target = target.trim();
    !target.is_empty()
        && (!target.contains(':') || target.ends_with(']') || target.ends_with(":443"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_broker_metadata::config::Source;

    #[test]
    fn only_https_servers_need_certificates() {
        let empty = tempfile::NamedTempFile::new().expect("a file");
        let found = |name: &str, value: &str| {
            let mut config = BrokerConfig::default();
            for (name, value) in [
                ("https.ca.location", empty.path().to_str().expect("UTF-8")),
                ("listeners", "SASL_PLAINTEXT://127.0.0.1:9092"),
                ("sasl.enabled.mechanisms", "OAUTHBEARER"),
                (name, value),
            ] {
                config.put(name, value, Source::Set).expect("a setting");
            }
            problems(&config).concat()
        };
        for (name, plain, encrypted) in [
            (
                "otel.exporter.otlp.endpoint",
                "http://a.example",
                "https://a.example",
            ),
            (
                "sasl.oauthbearer.jwks.endpoint.url",
                "http://a.example",
                "https://a.example",
            ),
            ("webhook.targets", "a.example:80", "a.example:80,b.example"),
        ] {
            assert_eq!(found(name, plain), "");
            assert!(found(name, encrypted).contains(name), "{name}");
        }
    }
}
