//! Gives `tidelog cluster force-recover` the data directory of a broker on this machine.

use anyhow::{Context as _, Result};
use std::collections::BTreeMap;
use std::path::PathBuf;
use tidelog_broker::config::BrokerConfig;
use tidelog_broker::recovery::offline::{LocalPlan, Request, Survivor};
use tidelog_commands::cluster::force_recover::{DataDir, RecoveryResponse};
use tidelog_commands::output;

struct LocalDataDir {
    survivor: Survivor,
    plan: Option<LocalPlan>,
}

pub fn open(file: Option<PathBuf>, set: Vec<String>) -> Result<Box<dyn DataDir>> {
    let config = BrokerConfig::load(file.as_deref(), std::env::vars(), &set)?;
    let survivor = Survivor::open(config)?;
    Ok(Box::new(LocalDataDir {
        survivor,
        plan: None,
    }))
}

impl DataDir for LocalDataDir {
    fn client_address(&self) -> Option<String> {
        self.survivor.client_address()
    }

    fn plan(
        &mut self,
        lost: &[i32],
        awaited: &BTreeMap<i32, String>,
        is_restored: bool,
    ) -> Result<RecoveryResponse> {
        let request = Request {
            lost,
            awaited,
            is_restored,
        };
        output::run(async {
            self.plan = Some(self.survivor.plan(&request).await?);
            Ok(())
        })?;
        Ok(self
            .plan
            .as_ref()
            .context("no plan was made")?
            .response
            .clone())
    }

    fn store_order(&self) -> Result<PathBuf> {
        let order = self.plan.as_ref().and_then(|plan| plan.order.as_ref());
        self.survivor.store(order.context("the plan has no order")?)
    }
}
