//! CreateAcls (versions 1 to 3): each ACL is created or rejected individually.

use super::acls::{ACL, ALLOW, DENY, LITERAL, PREFIXED, check_enabled, invalid};
use crate::acl::{CLUSTER, Operation, Pattern, ResourceType, Rule};
use crate::api_error::Refused;
use crate::protocols::kafka::api::context::RequestContext;
use crate::protocols::kafka::wire::layout::{Layout, Shape, shape, structs};
use crate::protocols::kafka::wire::text::text;
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::create_acls_response::AclCreationResult;
use kafka_protocol::messages::{CreateAclsRequest, CreateAclsResponse};
use tidelog_values::hosts;

impl Layout for CreateAclsRequest {
    const LAYOUT: Shape = shape(2, &[structs(ACL)]);
}

pub async fn handle(
    context: &RequestContext,
    request: CreateAclsRequest,
    _version: i16,
) -> CreateAclsResponse {
    let made = match create(context, &request.creations).await {
        Ok(made) => made,
        Err(refused) => vec![Err(refused); request.creations.len()],
    };
    let results = made.into_iter().map(|made| match made {
        Ok(()) => AclCreationResult::default().with_error_message(None),
        Err(refused) => AclCreationResult::default()
            .with_error_code(refused.error.code())
            .with_error_message(Some(text(refused.message))),
    });
    CreateAclsResponse::default().with_results(results.collect())
}

async fn create(
    context: &RequestContext,
    asked: &[AclCreation],
) -> Result<Vec<Result<(), Refused>>, Refused> {
    context.demand_of_cluster(Operation::Alter)?;
    check_enabled(context, "No Authorizer is configured.")?;
    let (mut rules, mut refused) = (Vec::new(), Vec::new());
    for asked in asked {
        refused.push(rule(asked).map(|rule| rules.push(rule)));
    }
    let mut made = crate::controller::acls::create(&context.broker.cluster, &rules)
        .await
        .into_iter();
    let each = refused.into_iter();
    let each = each.map(|checked| checked.and_then(|()| made.next().unwrap_or(Ok(()))));
    Ok(each.collect())
}

/// Validates a requested ACL. As in Kafka, it may name an operation that the resource type does not
/// have, and a prefix may begin with `*`. Neither has any effect.
fn rule(asked: &AclCreation) -> Result<Rule, Refused> {
    let name = asked.resource_name.to_string();
    let resource = ResourceType::known(asked.resource_type);
    if resource == Some(ResourceType::Cluster) && name != CLUSTER {
        let message = format!("The only valid name for the CLUSTER resource is {CLUSTER}");
        return Err(invalid(message));
    }
    if name.is_empty() {
        return Err(invalid("Invalid empty resource name"));
    }
    let no = |what: &str, number: i8| {
        let name = if number == 1 { "ANY" } else { "UNKNOWN" };
        invalid(format!("Invalid {what} {name}"))
    };
    let resource = resource.ok_or_else(|| no("resourceType", asked.resource_type))?;
    let pattern = match asked.resource_pattern_type {
        LITERAL => Pattern::Literal(name),
        PREFIXED => Pattern::Prefixed(name),
        2 => return Err(invalid("Invalid patternType MATCH")),
        other => return Err(no("patternType", other)),
    };
    let operation = Operation::known(asked.operation);
    let operation = operation.ok_or_else(|| no("operation", asked.operation))?;
    let denies = match asked.permission_type {
        DENY => true,
        ALLOW => false,
        other => return Err(no("permissionType", other)),
    };
    let principal = asked.principal.to_string();
    if !principal.contains(':') {
        return Err(invalid(format!(
            "Could not parse principal from `{principal}` (no colon is present separating the \
             principal type from the principal name)"
        )));
    }
    let host = asked.host.to_string();
    if !hosts::is_sayable(&host) {
        return Err(invalid(format!(
            "{host:?} is not a valid host: use an IP address, a network such as 10.0.0.0/8, or *"
        )));
    }
    Ok(Rule {
        resource,
        pattern,
        principal,
        host,
        operation,
        denies,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked() -> AclCreation {
        AclCreation::default()
            .with_resource_type(ResourceType::Topic.number())
            .with_resource_name(text("orders"))
            .with_resource_pattern_type(PREFIXED)
            .with_principal(text("User:ann"))
            .with_host(text("*"))
            .with_operation(Operation::Read.number())
            .with_permission_type(DENY)
    }

    #[test]
    fn what_cannot_be_a_rule_is_refused_in_kafkas_words() {
        let made = rule(&asked()).unwrap();
        assert_eq!(
            made.to_string(),
            "User:ann may not Read Topic orders (prefixed)"
        );
        let cluster = ResourceType::Cluster.number();
        for (asked, says) in [
            (asked().with_resource_type(cluster), "is kafka-cluster"),
            (asked().with_resource_name(text("")), "empty resource name"),
            (asked().with_resource_type(1), "Invalid resourceType ANY"),
            (
                asked().with_resource_type(99),
                "Invalid resourceType UNKNOWN",
            ),
            (
                asked().with_resource_pattern_type(2),
                "Invalid patternType MATCH",
            ),
            (asked().with_operation(1), "Invalid operation ANY"),
            (
                asked().with_permission_type(0),
                "Invalid permissionType UNKNOWN",
            ),
            (
                asked().with_principal(text("ann")),
                "Could not parse principal from `ann`",
            ),
            (
                asked().with_host(text("10.0.0.0/33")),
                "is not a valid host",
            ),
        ] {
            let refused = rule(&asked).unwrap_err();
            assert!(refused.message.contains(says), "{}", refused.message);
        }
    }
}
