//! Authorized operations, which clients may ask for with a description.

use crate::acl::ResourceType;
use crate::protocols::kafka::api::context::RequestContext;

/// What is answered to those who have not asked.
const NOT_ASKED: i32 = i32::MIN;

/// What the client may do to what is named, if it has `asked`.
pub fn if_asked(context: &RequestContext, asked: bool, resource: ResourceType, name: &str) -> i32 {
    match asked {
        true => context.operations(resource, name),
        false => NOT_ASKED,
    }
}
