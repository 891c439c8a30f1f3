//! Maintenance mode: moves leadership off a broker before a restart, and back afterwards.

use crate::console::{Console, PageRequest, Result};
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::post;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigChange, ConfigResource};

/// The broker setting that enables it.
const SETTING: &str = "broker.maintenance";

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
}

async fn switch(
    request: PageRequest,
    Path(id): Path<i32>,
    Form(MaintenanceForm { to }): Form<MaintenanceForm>,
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
    let resource = ConfigResource::Broker(id);
    let changed = admin.alter_configs(&resource, &[change], false).await;
    let url = format!("/ui/brokers/{id}");
    Ok(match changed {
        Ok(()) => request.redirect_success(&url, format!("Broker {id} {outcome}")),
        Err(error) => request.redirect_failure(&url, error.to_string()),
    })
}
