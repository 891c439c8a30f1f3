//! Gives `tidelog cluster form` the settings of a broker, and its way to the peer port.

use anyhow::{Context as _, Error, Result};
use std::time::Duration;
use tidelog_broker::config::BrokerConfig;
use tidelog_broker::formation;
use tidelog_commands::cluster::form::{Form, Formed};
use tidelog_commands::output;

pub fn request(form: &Form) -> Result<Formed> {
    let config = BrokerConfig::load(form.config.as_deref(), std::env::vars(), &form.set)?;
    let mut formed = None;
    output::run(async {
        let wait = Duration::from_secs(form.wait);
        formed = Some(formation::form(&config, wait).await.map_err(Error::msg)?);
        Ok(())
    })?;
    let formation::Formed { cluster_id, is_new } = formed.context("no cluster has formed")?;
    Ok(Formed { cluster_id, is_new })
}
