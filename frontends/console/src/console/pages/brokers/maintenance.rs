//! Maintenance mode: moves leadership off a broker before a restart, and back afterwards.

use super::{BrokerHeader, Tab};
use crate::console::{Console, PageRequest, Result};
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::post;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{ConfigChange, ConfigResource};
use tidelog_ops::acl::visibility::{all_topics, hidden};
use tidelog_ops::reserve::{Impact, Minimums};
use tokio::time::timeout;

/// The broker setting that enables it.
const SETTING: &str = "broker.maintenance";
/// A broker's page must load during an outage, too.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(1);

/// What stopping a broker would interrupt.
pub struct Preview {
    pub outage: Option<String>,
    pub warning: Option<String>,
}

pub async fn preview(request: &PageRequest, id: i32) -> Preview {
    let found = timeout(PREVIEW_TIMEOUT, async {
        let (admin, all) = (request.admin().await.ok()?, all_topics());
        let impact = Impact::of(&admin, id, Minimums::OfUnderReplicated);
        let (impact, hidden) = tokio::try_join!(impact, hidden(&admin, &all)).ok()?;
        let hidden = hidden.map(|_| "ACLs may hide topics from you that depend on this broker");
        let warnings = impact
            .warning()
            .into_iter()
            .chain(hidden.map(str::to_owned));
        Some(Preview {
            outage: impact.outage(),
            warning: warnings.reduce(|one, other| format!("{one}; {other}")),
        })
    });
    let unknown =
        "the cluster did not respond in time, so it is unknown which partitions depend on it";
    found.await.ok().flatten().unwrap_or_else(|| Preview {
        outage: Some(unknown.to_owned()),
        warning: None,
    })
}

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/brokers/{broker}/maintenance", post(switch))
}

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Switch {
    On,
    Off,
}

#[derive(Deserialize)]
struct MaintenanceForm {
    to: Switch,
    #[serde(default)]
    force: bool,
}

async fn switch(
    request: PageRequest,
    Path(id): Path<i32>,
    Form(MaintenanceForm { to, force }): Form<MaintenanceForm>,
) -> Result<Response> {
    let header = BrokerHeader::of(&request, id, Tab::Metrics).await?;
    let (change, outcome) = match to {
        Switch::On if !header.has_successors => (
            ConfigChange::Set(SETTING.to_owned(), "true".to_owned()),
            "is in maintenance, but keeps its partitions, because no other broker can lead them.",
        ),
        Switch::On => (
            ConfigChange::Set(SETTING.to_owned(), "true".to_owned()),
            "is transferring leadership. It can be stopped once it leads no partition that \
             another broker could lead.",
        ),
        Switch::Off => (
            ConfigChange::Delete(SETTING.to_owned()),
            "has left maintenance; leadership will return automatically.",
        ),
    };
    let admin = request.admin().await?;
    let url = format!("/ui/brokers/{id}");
    if matches!(to, Switch::On) && !force {
        let impact = Impact::of(&admin, id, Minimums::OfUnderReplicated).await?;
        if let Some(outage) = impact.outage() {
            return Ok(request.redirect_failure(&url, format!("Nothing was changed: {outage}.")));
        }
    }
    let resource = ConfigResource::Broker(id);
    let changed = admin.alter_configs(&resource, &[change], false).await;
    Ok(match changed {
        Ok(()) => request.redirect_success(&url, format!("Broker {id} {outcome}")),
        Err(error) => request.redirect_error(&url, &error),
    })
}
