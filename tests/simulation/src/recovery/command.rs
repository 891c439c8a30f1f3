//! The calls and requests of `tidelog cluster force-recover` and `tidelog cluster release`.

use super::sorted;
use crate::script::{Site, until};
use anyhow::{Context as _, Result, ensure};
use kafka_protocol::messages::IncrementalAlterConfigsRequest;
use prost::Message;
use std::collections::BTreeMap;
use tidelog_broker::recovery::offline::{LocalPlan, Request, Survivor};
use tidelog_proto_recovery::release::{self, ReleaseRequest, ReleaseResponse};
use tidelog_proto_recovery::{Recovery, RecoveryRequest, RecoveryResponse, Stage, TAG};
use tidelog_replication::forced::RecoveryOrder;

/// The command's options.
pub struct ForceRecover<'a> {
    site: &'a Site,
    lost: Vec<i32>,
    survivors: BTreeMap<i32, String>,
    is_restored: bool,
}

impl Site {
    /// The command with `--lost`.
    pub(super) fn force_recover(&self, lost: &[i32]) -> ForceRecover<'_> {
        ForceRecover {
            site: self,
            lost: sorted(lost),
            survivors: BTreeMap::new(),
            is_restored: false,
        }
    }

    pub(super) async fn release(&self, request: ReleaseRequest) -> Result<ReleaseResponse> {
        until("the release is accepted", async || {
            let response: ReleaseResponse = self.call_controller(release::TAG, &request).await?;
            ensure!(response.error_code == 0, "{}", response.error_message);
            Ok(response)
        })
        .await
    }

    async fn call_controller<R: Message + Default>(
        &self,
        tag: i32,
        field: &impl Message,
    ) -> Result<R> {
        let controller = self.admin().await?.describe_quorum().await?.leader;
        let request = IncrementalAlterConfigsRequest::default()
            .with_unknown_tagged_field(tag, field.encode_to_vec().into());
        let mut response = self.call(controller, &request, 1).await?;
        let field = response.unknown_tagged_fields.remove(&tag);
        Ok(R::decode(
            field.context("the controller has ignored the field")?,
        )?)
    }
}

impl ForceRecover<'_> {
    /// Adds `--restored`.
    pub fn restored(mut self) -> Self {
        self.is_restored = true;
        self
    }

    /// Adds a broker to `--survivors`.
    pub fn with_survivor(mut self, broker: i32) -> Self {
        self.survivors
            .insert(broker, self.site.peer_address(broker));
        self
    }

    fn open(&self, broker: i32) -> Result<Survivor> {
        Survivor::open_on(self.site.machine(broker), self.site.config(broker))
    }

    /// A dry run on a broker's data directory.
    pub async fn local_plan(&self, broker: i32) -> Result<LocalPlan> {
        let request = Request {
            lost: &self.lost,
            awaited: &self.survivors,
            is_restored: self.is_restored,
        };
        self.open(broker)?.plan(&request).await
    }

    /// Stores an order in a broker's data directory, and returns its plan.
    pub async fn order(&self, broker: i32) -> Result<RecoveryResponse> {
        let plan = self.local_plan(broker).await?;
        self.open(broker)?
            .store(&plan.order.context("the plan has no order")?)?;
        // The file has got its time from the real clock, by which the order has long expired.
        RecoveryOrder::renew(&self.site.data_dir(broker))?;
        self.site
            .testbed
            .note(&format!("{broker} has an order without {:?}", self.lost));
        Ok(plan.response)
    }

    /// Recovers the only survivor, and returns the final report.
    pub async fn run_alone(&self, survivor: i32) -> Result<Recovery> {
        self.site.kill(&[survivor]).await;
        self.order(survivor).await?;
        self.site.begin_history(&self.lost);
        self.site.start(&[survivor]).await?;
        let report = until("the controller reports", async || self.request(true).await).await?;
        ensure!(
            !report.is_plan && report.recovery.stage() == Stage::Finished,
            "{report:?}"
        );
        Ok(report.recovery)
    }

    async fn request(&self, is_dry_run: bool) -> Result<RecoveryResponse> {
        let request = RecoveryRequest {
            lost: self.lost.clone(),
            is_dry_run,
        };
        let response: RecoveryResponse = self.site.call_controller(TAG, &request).await?;
        ensure!(response.error_code == 0, "{}", response.error_message);
        Ok(response)
    }

    /// Asks the controller for its plan or its report, once.
    pub async fn dry_run(&self) -> Result<RecoveryResponse> {
        self.request(true).await
    }

    /// Lets the controller begin the recovery, once the lost brokers are suspected.
    pub async fn begin(&self) -> Result<()> {
        self.site.begin_history(&[]);
        until("the recovery begins", async || self.request(false).await).await?;
        self.site
            .testbed
            .note(&format!("a recovery without {:?} has begun", self.lost));
        Ok(())
    }

    /// Waits for the controller's final report.
    pub async fn report(&self) -> Result<Recovery> {
        until("the recovery has finished", async || {
            let report = self.dry_run().await?;
            ensure!(
                !report.is_plan && report.recovery.stage() == Stage::Finished,
                "{report:?}"
            );
            Ok(report.recovery)
        })
        .await
    }

    /// Recovers partitions through the controller, and returns the final report.
    pub async fn run_online(&self) -> Result<Recovery> {
        self.begin().await?;
        self.report().await
    }
}
