//! Leadership leaves a broker before it is restarted, and comes back.

use crate::console::{Console, Result, Visit};
use axum::Router;
use axum::extract::{Form, Path};
use axum::response::Response;
use axum::routing::post;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{ConfigChange, ConfigResource};

/// The setting of a broker that says so.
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
            "hands over what it leads. Once it leads nothing that others could, it can be stopped.",
        ),
        Switch::Off => (
            ConfigChange::Delete(SETTING.to_owned()),
            "may lead again, and gets its share back by itself.",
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
