//! Implements [`Vault`] with `delegation.token.secret.key`.

use std::sync::Arc;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::security::sealing;
use tidelog_messaging::{SEALED_PREFIX, Vault};

pub struct ClusterVault(pub Arc<Cluster>);

impl ClusterVault {
    fn broker_secret(&self) -> &str {
        self.0.config.fixed.delegation_token_secret_key.reveal()
    }

    pub fn is_enabled(&self) -> bool {
        !self.broker_secret().is_empty()
    }
}

impl Vault for ClusterVault {
    fn seal(&self, secret: &str, context: &str) -> String {
        match self.is_enabled() && !secret.starts_with(SEALED_PREFIX) {
            true => sealing::seal(self.broker_secret(), secret, context),
            false => secret.to_owned(),
        }
    }

    fn open(&self, text: &str, context: &str) -> Option<String> {
        match text.starts_with(SEALED_PREFIX) {
            true => sealing::open(self.broker_secret(), text, context),
            false => Some(text.to_owned()),
        }
    }
}
