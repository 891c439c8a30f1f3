//! Authorized operations, which clients can request in describe APIs.

use crate::acl::ResourceType;
use crate::protocols::kafka::api::context::RequestContext;

/// The value returned if the client did not request them.
const NOT_ASKED: i32 = i32::MIN;

/// The bit field of the client's authorized operations on a resource, if `requested`.
pub fn if_asked(context: &RequestContext, asked: bool, resource: ResourceType, name: &str) -> i32 {
    match asked {
        true => context.operations(resource, name),
        false => NOT_ASKED,
    }
}
