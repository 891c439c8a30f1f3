//! When seed brokers with empty data directories form a cluster, and the operator's request for it.
//!
//! Such brokers cannot tell a first start from volumes that are lost or not mounted. A cluster that
//! formed in the second case would accept records in place of the real one.

use crate::listeners::tls::Tls;
use std::time::Duration;
use tidelog_broker_metadata::config::{Address, BrokerConfig};
use tidelog_replication::{FormError, FormationState, request_formation, seeds_text};
use tokio::time::Instant;

const SETTING: &str = "cluster.formation.enable";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Formation {
    Automatic,
    /// Only while [`form`] runs.
    OnRequest,
    Forbidden,
}

impl Formation {
    pub fn of(config: &BrokerConfig) -> Formation {
        match (
            config.configured(SETTING),
            config.fixed.cluster_formation_enable,
        ) {
            (Some(_), true) => Formation::Automatic,
            (Some(_), false) => Formation::Forbidden,
            (None, _) if spans_machines(config) => Formation::OnRequest,
            (None, _) => Formation::Automatic,
        }
    }
}

/// Whether the cluster has seed brokers, and a peer port beyond loopback.
pub fn spans_machines(config: &BrokerConfig) -> bool {
    let is_local = |address: &str| address.parse().is_ok_and(|a: Address| a.is_loopback());
    let seeds = config.seeds();
    let is_local_only =
        is_local(&config.fixed.peer_listener) && seeds.iter().all(|seed| is_local(&seed.address));
    !(seeds.is_empty() || is_local_only)
}

pub struct Formed {
    pub cluster_id: String,
    /// False if the cluster existed before the request.
    pub is_new: bool,
}

/// Lets the seed brokers of `config` form their cluster, and waits up to `wait` for them.
///
/// # Errors
/// Says why no cluster has formed.
pub async fn form(config: &BrokerConfig, wait: Duration) -> Result<Formed, String> {
    let seeds = config.seeds();
    let Some(founder) = seeds.iter().min_by_key(|seed| seed.broker) else {
        return Err(
            "seed.brokers is not set: pass a broker's configuration with --config. A broker \
             without seed brokers forms its cluster by itself"
                .to_owned(),
        );
    };
    let tls = Tls::for_peers(config).map_err(|error| error.to_string())?;
    let tls = tls.map(|(_, peers)| peers);
    let (started, mut is_new) = (Instant::now(), false);
    loop {
        let obstacle =
            match request_formation(&founder.address, seeds_text(&seeds), tls.as_ref()).await {
                Ok(FormationState::Exists(cluster_id)) => return Ok(Formed { cluster_id, is_new }),
                Ok(FormationState::Waiting(missing)) => {
                    is_new = true;
                    match missing.is_empty() {
                        true => "the seed brokers have not elected a controller yet".to_owned(),
                        false => format!(
                            "all seed brokers must run, with the same seed.brokers and without \
                         {SETTING} = false; check broker {}",
                            Vec::from_iter(missing.iter().map(ToString::to_string))
                                .join(" and broker ")
                        ),
                    }
                }
                Err(FormError::Refused(reason)) => return Err(reason),
                Err(FormError::Unreachable(reason)) => format!(
                    "cannot reach broker {} at {}: {reason}",
                    founder.broker, founder.address
                ),
            };
        if started.elapsed() >= wait {
            return Err(format!("no cluster has formed within {wait:?}: {obstacle}"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_on_one_machine_forms_by_itself() {
        use Formation::*;
        let (local, remote) = (
            "seed.brokers=1@127.0.0.1:9192",
            "seed.brokers=1@10.0.0.1:9192",
        );
        let (all, mixed) = (
            "peer.listener=0.0.0.0:9192",
            "seed.brokers=1@localhost:9192,2@b:9192",
        );
        for (set, expected) in [
            (&[][..], Automatic),
            (&[all], Automatic),
            (&[local], Automatic),
            (&[local, all], OnRequest),
            (&[remote, all], OnRequest),
            (&[mixed, all], OnRequest),
            (&[remote, all, "cluster.formation.enable=true"], Automatic),
            (&[local, "cluster.formation.enable=false"], Forbidden),
        ] {
            let set = Vec::from_iter(set.iter().map(|setting| (*setting).to_owned()));
            let config = BrokerConfig::load(None, std::iter::empty(), &set).expect("settings");
            assert_eq!(Formation::of(&config), expected, "{set:?}");
        }
    }
}
