//! Reports the listeners that reject all OAuth tokens, because they have no signing key.
//!
//! All brokers usually share the cause, and their other clients are still served. So this is a note, and no
//! reason to be unready.

use super::Detail;
use crate::cluster::Cluster;
use tidelog_values::escape::printable;

pub const REMEDY: &str = "Check the identity provider, and the settings sasl.oauthbearer.jwks.endpoint.url \
     and https.ca.location.";

/// One line for each such listener. The reason, which may name a URL or a file, needs [`Detail::Names`].
pub fn problems(cluster: &Cluster, detail: Detail) -> Vec<String> {
    let listeners = cluster.token_validators.iter();
    listeners
        .filter_map(|(name, validator)| {
            let reason = validator.outage()?;
            let problem = format!("the listener {name} has no signing key, and rejects all tokens");
            Some(match detail {
                Detail::Names => format!("{problem}: {}", printable(&reason)),
                Detail::Counts => problem,
            })
        })
        .collect()
}
