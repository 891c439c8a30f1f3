//! Code shared by the ACL APIs.

use crate::api::context::RequestContext;
use crate::wire::layout::{Field, INT8, STRING};
use crate::wire::text::owned;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use tidelog_broker_metadata::acl::{
    AclBindingFilter, Operation, Pattern, PatternFilter, ResourceType,
};
use tidelog_broker_metadata::api_error::ApiError;

/// The layout of an ACL or an ACL filter.
pub const ACL: &[Field] = &[INT8, STRING, INT8, STRING, STRING, INT8, INT8];

/// Kafka's wildcard value in filters.
const ANY: i8 = 1;
/// Kafka's `PatternType` codes.
const MATCH: i8 = 2;
pub const LITERAL: i8 = 3;
pub const PREFIXED: i8 = 4;
/// Kafka's `AclPermissionType` codes.
pub const DENY: i8 = 2;
pub const ALLOW: i8 = 3;

/// Checks that authorization is enabled. If not, responds like Kafka without an authorizer, which
/// MirrorMaker 2 and other tools treat as "no ACLs".
///
/// # Errors
/// SECURITY_DISABLED, with `text` as the message.
pub fn check_enabled(context: &RequestContext, text: &str) -> Result<(), ApiError> {
    match context.broker.access.is_enabled() {
        true => Ok(()),
        false => Err(ApiError::new(ResponseError::SecurityDisabled, text)),
    }
}

pub fn invalid(message: impl Into<String>) -> ApiError {
    ApiError::new(ResponseError::InvalidRequest, message)
}

pub fn pattern_type(pattern: &Pattern) -> i8 {
    match pattern {
        Pattern::Literal(_) => LITERAL,
        Pattern::Prefixed(_) => PREFIXED,
    }
}

pub fn permission_type(denies: bool) -> i8 {
    if denies { DENY } else { ALLOW }
}

/// Parses an ACL filter.
///
/// # Errors
/// INVALID_REQUEST for unknown codes.
pub fn filter(requested: &DeleteAclsFilter) -> Result<AclBindingFilter, ApiError> {
    let unknown = |what: &str, number: i8| invalid(format!("Unknown {what} {number}."));
    let patterns = match requested.pattern_type_filter {
        ANY => PatternFilter::Any,
        MATCH => PatternFilter::Match,
        LITERAL => PatternFilter::Literal,
        PREFIXED => PatternFilter::Prefixed,
        other => return Err(unknown("pattern type", other)),
    };
    let denies = match requested.permission_type {
        ANY => None,
        DENY => Some(true),
        ALLOW => Some(false),
        other => return Err(unknown("permission type", other)),
    };
    let resource = ResourceType::known(requested.resource_type_filter);
    if resource.is_none() && requested.resource_type_filter != ANY {
        return Err(unknown("resource type", requested.resource_type_filter));
    }
    let operation = Operation::known(requested.operation);
    if operation.is_none() && requested.operation != ANY {
        return Err(unknown("operation", requested.operation));
    }
    Ok(AclBindingFilter {
        resource,
        name: owned(requested.resource_name_filter.as_ref()),
        patterns,
        principal: owned(requested.principal_filter.as_ref()),
        host: owned(requested.host_filter.as_ref()),
        operation,
        denies,
    })
}
