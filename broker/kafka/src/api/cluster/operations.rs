//! Authorized operations, which clients can request in describe APIs.

use crate::api::context::RequestContext;
use tidelog_broker_metadata::acl::ResourceType;

/// The value returned if the client did not request them.
const NOT_REQUESTED: i32 = i32::MIN;

/// The bit field of the client's authorized operations on a resource, if `requested`.
pub fn if_requested(
    context: &RequestContext,
    requested: bool,
    resource: ResourceType,
    name: &str,
) -> i32 {
    match requested {
        true => context.authorized_operations(resource, name),
        false => NOT_REQUESTED,
    }
}
