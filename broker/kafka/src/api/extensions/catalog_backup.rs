//! The tagged field that exports and restores the catalog
//! ([`tidelog_proto_kafka::catalog_backup`]).

use crate::api::context::RequestContext;
use crate::wire::text::text;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use prost::Message as _;
use tidelog_broker_cluster::audit::Change;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::catalog::change;
use tidelog_broker_cluster::security::sealing::has_foreign_secret;
use tidelog_broker_metadata::acl::{CLUSTER, Operation, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::catalog::commands::CatalogChange;
use tidelog_broker_metadata::metadata::catalog::{CatalogRecord, backup};
use tidelog_messaging::Error;
use tidelog_messaging::catalog::Forwarding;
use tidelog_proto_kafka::catalog_backup::{CatalogPart, CatalogResponse};

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    is_read: bool,
) -> Result<CatalogResponse, ApiError> {
    match is_read {
        true => export(context),
        false => restore(context, field).await,
    }
}

fn export(context: &RequestContext) -> Result<CatalogResponse, ApiError> {
    // The user of a link has Alter, with which it copies the same entries.
    if !context.is_authorized_unaudited(Operation::Alter, ResourceType::Cluster, CLUSTER) {
        context.authorize_cluster(Operation::DescribeConfigs)?;
    }
    let catalog = &context.broker.cluster.metadata.load_full().catalog;
    // The parameters of a forwarder may hold a secret, such as the one that signs a webhook.
    if catalog.queues().any(|q| q.settings.forwarding.is_some()) {
        context.authorize_cluster(Operation::Alter)?;
    }
    let part = |entries: Vec<u8>| CatalogPart {
        entries: entries.into(),
    };
    Ok(blocking(|| CatalogResponse {
        parts: backup::export(catalog).into_iter().map(part).collect(),
        groups: backup::groups(catalog).map(text).collect(),
        ..CatalogResponse::default()
    }))
}

/// Pauses the forwarders whose secrets this cluster cannot decrypt.
fn prepare(part: &mut CatalogRecord, cluster: &Cluster) {
    let broker_secret = cluster.config.fixed.delegation_token_secret_key.reveal();
    for queue in &mut part.queues {
        let is_unreadable = has_foreign_secret(broker_secret, &queue.encode_to_vec());
        let forwarding = queue.settings.as_mut().and_then(|s| s.forwarding.as_mut());
        if let Some(forwarding) = forwarding.filter(|_| is_unreadable) {
            forwarding.pause = Some(Forwarding::UNREADABLE.to_owned());
        }
    }
    // The ACLs are restored later, so a subscriber's binding would seem to be forbidden.
    (part.bindings.iter_mut()).for_each(|binding| binding.subscriber_address = None);
}

async fn restore(context: &RequestContext, part: Bytes) -> Result<CatalogResponse, ApiError> {
    let invalid = |reason: String| ApiError::new(ResponseError::InvalidRequest, reason);
    let (bytes, max) = (part.len(), backup::PART_BYTES_MAX);
    if bytes > max {
        return Err(invalid(format!(
            "a part of the catalog may have at most {max} bytes"
        )));
    }
    let mut part = CatalogRecord::decode(part).map_err(|error| invalid(error.to_string()))?;
    prepare(&mut part, &context.broker.cluster);
    let restore = match part.documents.pop() {
        // The version 0 says that the client has translated the offsets. An older client sends the
        // document as it was exported, and that has no effect.
        Some(mut document)
            if document.version == 0 && backup::EXPORTED_DOCUMENTS.contains(&&*document.name) =>
        {
            let image = context.broker.cluster.metadata.load();
            document.version = image
                .catalog
                .document(&document.name)
                .map_or(0, |it| it.version)
                + 1;
            CatalogChange::SetDocument(document)
        }
        _ => CatalogChange::Restore(Box::new(part)),
    };
    let result = change(&context.broker.cluster, restore, None).await;
    let audit = &context.broker.audit;
    if audit.is_enabled() {
        let restored = Change {
            resource: "Catalog",
            name: "*".to_owned(),
            requested: format!("restore {bytes} bytes of a backup"),
            rejection: result.as_ref().err().map(Error::to_string),
        };
        audit.record_change(&context.session, context.api.name(), &restored);
    }
    match result {
        Ok(_) => Ok(CatalogResponse::default()),
        Err(Error::Unavailable(why)) => Err(ApiError::new(ResponseError::RequestTimedOut, why)),
        Err(error) => Err(invalid(error.to_string())),
    }
}
