//! Maintenance mode: moves leadership off a broker before a restart, and back afterwards.

use crate::console::{Console, PageRequest, Result};
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::post;
use serde::Deserialize;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{ConfigChange, ConfigResource};
use tidelog_ops::reserve::{Impact, Minimums};
use tokio::time::timeout;

/// The broker setting that enables it.
const SETTING: &str = "broker.maintenance";
/// A broker's page must load during an outage, too.
const PREVIEW_TIMEOUT: Duration = Duration::from_secs(1);

/// What stopping the broker would interrupt; `None` if the cluster does not respond in time.
pub async fn preview(request: &PageRequest, id: i32) -> Option<Impact> {
    let found = timeout(PREVIEW_TIMEOUT, async {
        let admin = request.admin().await.ok()?;
        Impact::of(&admin, id, Minimums::OfUnderReplicated)
            .await
            .ok()
    });
    found.await.ok().flatten()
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
    let (change, outcome) = match to {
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
        Err(error) => request.redirect_failure(&url, error.to_string()),
    })
}
