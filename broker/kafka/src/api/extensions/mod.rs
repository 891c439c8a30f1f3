//! Tidelog's administrative protocol. Each extension is a tagged field of DescribeConfigs if it reads,
//! or of IncrementalAlterConfigs if it changes something. Apache Kafka ignores such fields.
//!
//! To add an extension, create a file with a `respond` function, add a line to the table below, and
//! name the type of its response in `response.rs`.

mod access;
mod access_change;
mod access_state;
mod audit_flush;
mod catalog_backup;
mod catalog_queues;
mod cluster_balance;
mod cluster_check;
mod dead_letters;
mod definitions;
mod deleted_entries;
mod erasure;
mod execution;
mod force_recover;
mod identity;
mod inspection;
mod links;
mod password;
mod plans;
mod release;
mod response;
mod restored_progress;
mod scrub;
mod usage;
mod validation;

use super::context::RequestContext;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::error::ResponseError;
use response::ExtensionResponse;
use std::collections::BTreeMap;
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_proto_inspection::{access_state as state, identity as whoami, password as rotation};
use tidelog_proto_kafka as kafka;
use tidelog_proto_link as link;
use tidelog_proto_recovery as recovery;

/// The request that carries an extension.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Carrier {
    /// DescribeConfigs.
    Describe,
    /// IncrementalAlterConfigs.
    Alter,
}

type Handler = for<'a> fn(&'a Extension, &'a RequestContext, Bytes) -> BoxFuture<'a, Option<Bytes>>;

struct Extension {
    carrier: Carrier,
    tag: i32,
    /// The permission on the cluster. It is `None` if the permission depends on the content of the
    /// request, in which case the handler authorizes it.
    permission: Option<Operation>,
    /// The size limit of the field. It is `None` if the handler bounds what it decodes.
    bytes_max: Option<usize>,
    handler: Handler,
}

/// Declares the extensions, one per line: `request, tag, file, permission, size limit;`.
macro_rules! extensions {
    ($($carrier:ident, $tag:expr, $file:ident, $permission:expr, $bytes_max:expr;)*) => {
        const EXTENSIONS: &[Extension] = &[$(
            Extension {
                carrier: Carrier::$carrier,
                tag: $tag,
                permission: $permission,
                bytes_max: $bytes_max,
                handler: |extension, context, field| {
                    Box::pin(async move {
                        let is_read = extension.carrier == Carrier::Describe;
                        encode(match extension.admit(context, field.len()) {
                            Ok(()) => $file::respond(context, field, is_read).await,
                            Err(rejection) => Err(rejection),
                        })
                    })
                },
            }
        ),*];
    };
}

// A handler writes its own audit record, because only it can tell a change from a dry run.
extensions! {
    Describe, kafka::catalog_queues::TAG, catalog_queues, None, Some(catalog_queues::REQUEST_BYTES_MAX);
    Describe, kafka::catalog_backup::TAG, catalog_backup, None, None;
    Describe, tidelog_proto_inspection::validation::DEFINITIONS_TAG, definitions, None, Some(definitions::REQUEST_BYTES_MAX);
    Describe, kafka::cluster_balance::TAG, cluster_balance, Some(Operation::Describe), None;
    Describe, kafka::cluster_check::TAG, cluster_check, None, None;
    Describe, tidelog_proto_inspection::TAG, inspection, None, None;
    Describe, tidelog_proto_inspection::access::TAG, access, None, Some(tidelog_proto_inspection::access::REQUEST_BYTES_MAX);
    Describe, tidelog_proto_inspection::access_change::TAG, access_change, None, Some(tidelog_proto_inspection::access_change::REQUEST_BYTES_MAX);
    Describe, state::TAG, access_state, None, Some(state::REQUEST_BYTES_MAX);
    Describe, tidelog_proto_inspection::audit::TAG, audit_flush, None, Some(0);
    Describe, tidelog_proto_inspection::usage::TAG, usage, None, Some(tidelog_proto_inspection::usage::REQUEST_BYTES_MAX);
    Describe, whoami::TAG, identity, None, Some(whoami::REQUEST_BYTES_MAX);
    Describe, rotation::TAG, password, None, Some(rotation::REQUEST_BYTES_MAX);
    Describe, tidelog_proto_inspection::validation::TAG, validation, None, None;
    Describe, tidelog_proto_inspection::plans::TAG, plans, None, None;
    Describe, kafka::dead_letters::TAG, dead_letters, None, Some(dead_letters::REQUEST_BYTES_MAX);
    Describe, link::deleted_entries::TAG, deleted_entries, None, Some(deleted_entries::REQUEST_BYTES_MAX);
    Describe, link::erasure::TAG, erasure, None, Some(erasure::REQUEST_BYTES_MAX);
    Describe, link::TAG, links, Some(Operation::Describe), None;
    Describe, recovery::scrub::TAG, scrub, Some(Operation::Describe), Some(scrub::REQUEST_BYTES_MAX);

    Alter, kafka::catalog_queues::TAG, catalog_queues, None, Some(catalog_queues::REQUEST_BYTES_MAX);
    // Bindings and dead letters can move any topic's records, so this needs the right to change ACLs.
    Alter, kafka::catalog_backup::TAG, catalog_backup, Some(Operation::Alter), None;
    Alter, tidelog_proto_inspection::validation::TAG, execution, None, Some(tidelog_proto_inspection::validation::STEP_BYTES_MAX);
    Alter, state::TAG, access_state, None, Some(state::REQUEST_BYTES_MAX);
    Alter, rotation::TAG, password, None, Some(rotation::REQUEST_BYTES_MAX);
    Alter, kafka::dead_letters::TAG, dead_letters, None, Some(dead_letters::REQUEST_BYTES_MAX);
    Alter, link::deleted_entries::TAG, deleted_entries, None, Some(deleted_entries::REQUEST_BYTES_MAX);
    Alter, link::erasure::TAG, erasure, None, Some(erasure::REQUEST_BYTES_MAX);
    Alter, link::restored_progress::TAG, restored_progress, Some(Operation::Alter), Some(link::restored_progress::REQUEST_BYTES_MAX);
    // A link can copy ACLs, so it needs the permission that changes them.
    Alter, link::TAG, links, Some(Operation::Alter), None;
    Alter, recovery::TAG, force_recover, Some(Operation::Alter), None;
    Alter, recovery::release::TAG, release, Some(Operation::Alter), None;
    Alter, recovery::scrub::TAG, scrub, Some(Operation::Alter), Some(scrub::REQUEST_BYTES_MAX);
}

impl Extension {
    fn admit(&self, context: &RequestContext, field_bytes: usize) -> Result<(), ApiError> {
        if let Some(operation) = self.permission {
            context.authorize_cluster(operation)?;
        }
        match self.bytes_max {
            Some(max) if field_bytes > max => Err(ApiError::new(
                ResponseError::InvalidRequest,
                format!("the request may have at most {max} bytes"),
            )),
            _ => Ok(()),
        }
    }
}

fn encode<R: ExtensionResponse>(result: Result<R, ApiError>) -> Option<Bytes> {
    result.unwrap_or_else(R::rejected).to_field()
}

/// Handles the extensions among a request's tagged fields, and returns the response's tagged fields.
pub async fn handle(
    context: &RequestContext,
    carrier: Carrier,
    fields: &BTreeMap<i32, Bytes>,
) -> BTreeMap<i32, Bytes> {
    let mut responses = BTreeMap::new();
    for extension in EXTENSIONS {
        if extension.carrier == carrier
            && let Some(field) = fields.get(&extension.tag)
            && let Some(response) = (extension.handler)(extension, context, field.clone()).await
        {
            responses.insert(extension.tag, response);
        }
    }
    responses
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn tags_are_unique_per_request() {
        let mut seen = HashSet::new();
        for Extension { carrier, tag, .. } in EXTENSIONS {
            assert!(seen.insert((carrier, tag)), "{carrier:?} has {tag} twice");
        }
    }
}
