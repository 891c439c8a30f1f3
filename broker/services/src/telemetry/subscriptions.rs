//! Merges the client metrics subscriptions that match a client.

use super::instance;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;
use tidelog_broker_metadata::config::client_metrics::Subscription;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::client_metrics::Settings;
use uuid::Uuid;

/// Every metric.
const ALL: &str = "*";
/// How often a client that matches no subscription asks again.
const DEFAULT_INTERVAL_MS: i32 = 300_000;

/// The attributes of the client that sent a request.
#[derive(Debug, Clone)]
pub struct Origin {
    pub client_id: String,
    pub software_name: String,
    pub software_version: String,
    pub peer: SocketAddr,
}

impl Origin {
    fn attribute(&self, id: Uuid, selector: &str) -> String {
        match selector {
            "client_id" => self.client_id.clone(),
            "client_instance_id" => instance(id),
            "client_software_name" => self.software_name.clone(),
            "client_software_version" => self.software_version.clone(),
            "client_source_address" => self.peer.ip().to_canonical().to_string(),
            "client_source_port" => self.peer.port().to_string(),
            _ => String::new(),
        }
    }
}

/// The merged subscription of one client.
#[derive(Debug, Clone)]
pub struct ClientSubscription {
    /// The version of the subscriptions that this was derived from.
    pub version: u64,
    /// Changes whenever the metrics or the interval change.
    pub subscription_id: i32,
    /// The prefixes of the requested metrics. Empty means none. `*` means all and is then the only
    /// entry.
    pub metrics: BTreeSet<String>,
    pub interval: Duration,
}

/// All subscriptions, parsed from the metadata at the last update.
#[derive(Default)]
pub struct Subscriptions {
    stored: Option<Settings>,
    all: Vec<Subscription>,
    /// Incremented on every change.
    pub version: u64,
}

impl Subscriptions {
    /// Reloads the subscriptions if they have changed.
    pub fn update(&mut self, image: &MetadataImage) {
        let stored = image.raw_client_metrics();
        if stored == self.stored.as_ref() {
            return;
        }
        self.stored = stored.cloned();
        self.version += 1;
        let all = image.client_metrics().into_iter();
        self.all = all
            .filter_map(|(name, settings)| {
                // Another broker version may have accepted settings that this one cannot parse.
                Subscription::parse(&settings)
                    .inspect_err(|error| {
                        tracing::warn!(
                            name,
                            "ignoring invalid client metrics subscription: {}",
                            error.message
                        );
                    })
                    .ok()
            })
            .collect();
    }

    pub fn for_client(&self, id: Uuid, origin: &Origin) -> ClientSubscription {
        let selected =
            |s: &&Subscription| s.matches_client(|selector| origin.attribute(id, selector));
        let selected: Vec<&Subscription> = self.all.iter().filter(selected).collect();
        let metrics = selected.iter().flat_map(|s| s.metrics.iter().cloned());
        let mut metrics: BTreeSet<String> = metrics.collect();
        if metrics.contains(ALL) {
            metrics = BTreeSet::from([ALL.to_owned()]);
        }
        let interval_ms = selected.iter().map(|s| s.interval_ms).min();
        let interval_ms = interval_ms.unwrap_or(DEFAULT_INTERVAL_MS);
        ClientSubscription {
            version: self.version,
            subscription_id: subscription_id(id, &metrics, interval_ms),
            metrics,
            interval: Duration::from_millis(interval_ms.unsigned_abs().into()),
        }
    }
}

/// An FNV-1a hash. It is the same on every broker, so that a client can switch brokers.
fn subscription_id(id: Uuid, metrics: &BTreeSet<String>, interval_ms: i32) -> i32 {
    let names = metrics.iter().flat_map(|name| name.bytes().chain(*b","));
    let bytes = names.chain(interval_ms.to_be_bytes()).chain(*id.as_bytes());
    let hash = bytes.fold(0x811c_9dc5_u32, |hash, byte| {
        (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193)
    });
    hash as i32
}
