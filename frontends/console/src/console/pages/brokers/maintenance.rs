//! Maintenance mode: moves leadership off a broker before a restart, and back afterwards.

use crate::console::{Console, Result, Visit};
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
struct Asked {
    to: Switch,
}

async fn switch(
    visit: Visit,
    Path(id): Path<i32>,
    Form(Asked { to }): Form<Asked>,
) -> Result<Response> {
    let (change, done) = match to {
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
    let admin = visit.admin().await?;
    let resource = ConfigResource::Broker(id);
    let changed = admin.alter_configs(&resource, &[change], false).await;
    let place = format!("/ui/brokers/{id}");
    Ok(match changed {
        Ok(()) => visit.done(&place, format!("Broker {id} {done}")),
        Err(error) => visit.not_done(&place, error.to_string()),
    })
}
