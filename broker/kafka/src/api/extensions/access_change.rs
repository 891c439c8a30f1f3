//! The tagged field that previews a change of users and ACLs
//! ([`tidelog_proto_inspection::access_change`]). The state machine applies the change to a copy of the
//! metadata, and an authorizer of that copy decides.

use super::catalog_queues::{invalid, rejection};
use crate::api::context::RequestContext;
use bytes::Bytes;
use prost::Message as _;
use std::collections::BTreeMap;
use tidelog_broker_cluster::security::Authorizer;
use tidelog_broker_metadata::acl::{CLUSTER, Operation, Principal, ResourceType};
use tidelog_broker_metadata::api_error::ApiError;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::access::acls::{self, AclRecord, AlterAcls};
use tidelog_broker_metadata::metadata::access::users::{
    AlterUsers, Credential, CredentialRecord, ScramHash,
};
use tidelog_broker_metadata::metadata::state_machine::alter_users;
use tidelog_messaging::Error;
use tidelog_messaging::catalog::{DEFAULT_NAMESPACE, Queue};
use tidelog_proto_inspection::access::Acl;
use tidelog_proto_inspection::access_change::{ChangePreview, ChangeRequest, Queues, Removal};
use tidelog_values::clock::now_ms;

pub async fn respond(
    context: &RequestContext,
    field: Bytes,
    _is_read: bool,
) -> Result<ChangePreview, ApiError> {
    context.predict_authorization(Operation::Alter, ResourceType::Cluster, CLUSTER)?;
    let request = ChangeRequest::decode(field).map_err(|_| invalid("the request is malformed"))?;
    let starting = || rejection(Error::Unavailable("the broker is not running".to_owned()));
    let core = context.broker.messaging().ok_or_else(starting)?;
    // This waits until the metadata is current.
    (core.has_namespace(DEFAULT_NAMESPACE).await).map_err(rejection)?;
    let cluster = &context.broker.cluster;
    let before = cluster.metadata.load_full();
    Ok(blocking(|| {
        let after = changed(&before, &request);
        let authorizer = Authorizer::of(&cluster.config);
        authorizer.on_metadata_update(&after);
        let caller = (&context.session.principal, context.session.peer.ip());
        let is_denied = |operation| {
            let resource = (ResourceType::Cluster, CLUSTER);
            !authorizer.authorize(caller, operation, resource).is_allowed
        };
        ChangePreview {
            caller: caller.0.name().to_owned(),
            locks_out_caller: is_denied(Operation::Alter) || is_denied(Operation::Describe),
            allows_everyone: cluster.config.fixed.allow_everyone_if_no_acl_found,
            removals: removals(context, &request, (&before, &after)),
            ..ChangePreview::default()
        }
    }))
}

fn changed(image: &MetadataImage, request: &ChangeRequest) -> MetadataImage {
    let mut image = image.clone();
    let record = |acl: &Acl| AclRecord {
        resource: acl.access.resource_type,
        name: acl.access.name.clone(),
        prefixed: acl.is_prefix,
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: acl.access.operation,
        denies: acl.denies,
    };
    let command = AlterAcls {
        add: request.added_acls.iter().map(record).collect(),
        remove: request.removed_acls.iter().map(record).collect(),
    };
    acls::alter(&mut image.access, &command);
    let deletions = request.removed_users.iter().flat_map(|user| {
        [ScramHash::Sha256, ScramHash::Sha512].map(|hash| CredentialRecord {
            user: user.clone(),
            hash: hash as i32,
            credential: None,
        })
    });
    let command = AlterUsers {
        changes: deletions.collect(),
        bootstrap: false,
        now_ms: Some(now_ms()),
    };
    alter_users(&mut image, command);
    image
}

/// Whether a super user is known to be able to authenticate after the change. The caller has just done
/// so. For a name without a password, the broker cannot tell whether anybody has a certificate or a token.
fn keeps_super_user(
    context: &RequestContext,
    request: &ChangeRequest,
    after: &MetadataImage,
) -> bool {
    context.broker.access.super_users().any(|principal| {
        let is_named = |name: &String| name == principal.name();
        let credentials = after.access.users.get(principal.name());
        credentials.is_some_and(|own| own.values().any(Credential::has_password))
            || request.new_passwords.iter().any(is_named)
            || (*principal == context.session.principal
                && !request.removed_users.iter().any(is_named))
    })
}

fn removals(
    context: &RequestContext,
    request: &ChangeRequest,
    (before, after): (&MetadataImage, &MetadataImage),
) -> BTreeMap<String, Removal> {
    let authorizer = &context.broker.access;
    let loses_super_users = authorizer.is_enabled() && !keeps_super_user(context, request, after);
    let existing = request.removed_users.iter();
    let existing = existing.filter(|name| before.access.users.contains_key(*name));
    let mut all = BTreeMap::from_iter(existing.map(|name| {
        let removal = Removal {
            predecessor_removed_ms: before.access.removed_ms.get(name).copied().unwrap_or(0),
            is_last_super_user: loses_super_users
                && authorizer.is_super_user(&Principal::named(name)),
            ..Removal::default()
        };
        (name.clone(), removal)
    }));
    if all.is_empty() {
        return all;
    }
    let mut update = |user: &str, change: &dyn Fn(&mut Removal)| all.get_mut(user).map(change);
    for key in before.access.keys.values() {
        update(&key.user, &|it| it.access_keys += 1);
    }
    for token in before.access.tokens.values() {
        update(&token.owner, &|it| it.tokens += 1);
    }
    for binding in before.catalog.subscriber_bindings() {
        update(&binding.creator, &|it| it.subscriptions += 1);
    }
    let add = |queues: &mut Queues, queue: &Queue| {
        let name = &*queue.resource;
        match context.predict_authorization(Operation::Describe, ResourceType::Topic, name) {
            Ok(()) => queues.names.push(name.to_owned()),
            Err(_) => queues.hidden += 1,
        }
    };
    for queue in after.catalog.queues() {
        let forwarding = &queue.definition.settings.forwarding;
        let earlier = before.catalog.queue_by_id(queue.id);
        if earlier.is_some_and(|it| it.definition.settings.forwarding != *forwarding)
            && let Some(owner) = forwarding.as_ref().and_then(|it| it.owner.as_ref())
        {
            update(&owner.name, &|it| add(&mut it.paused, queue));
        }
        if let Some(owner) = &queue.definition.dead_letter_owner {
            update(&owner.name, &|it| add(&mut it.dead_letter_sources, queue));
        }
    }
    all
}
