//! Access control lists (ACLs).

use super::{Admin, text};
use crate::attempt::LIST_ACLS;
use crate::boxed;
use crate::error::{Error, Result};
use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::delete_acls_response::DeleteAclsMatchingAcl;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};
use kafka_protocol::protocol::StrBytes;
use std::fmt;
use tidelog_proto_kafka::acl::CLUSTER;
pub use tidelog_proto_kafka::acl::{Operation, ResourceType};

/// The wildcard principal name, resource name or host.
const ANY: &str = "*";
/// Kafka's code for `ANY` in every numeric filter field.
const ANY_CODE: i8 = 1;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

/// The resource names that an ACL applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum NamePattern {
    /// Exactly this name. `*` matches every name.
    Literal(String),
    /// Every name with this prefix. `*` is not a wildcard here, and no name starts with it.
    Prefixed(String),
}

impl NamePattern {
    fn of(number: i8, name: &str) -> Result<NamePattern> {
        match number {
            LITERAL => Ok(NamePattern::Literal(name.to_owned())),
            PREFIXED => Ok(NamePattern::Prefixed(name.to_owned())),
            // Skipping or misreading an ACL would misreport permissions.
            other => Err(Error::Config {
                setting: "ACLs",
                reason: format!(
                    "the cluster has an ACL for {name:?} with unknown pattern type {other}; \
                     upgrade this client"
                ),
            }),
        }
    }

    fn number(&self) -> i8 {
        match self {
            NamePattern::Literal(_) => LITERAL,
            NamePattern::Prefixed(_) => PREFIXED,
        }
    }

    /// The literal name or the prefix.
    pub fn name(&self) -> &str {
        let (NamePattern::Literal(name) | NamePattern::Prefixed(name)) = self;
        name
    }

    /// Whether the pattern matches `name`.
    pub fn covers(&self, name: &str) -> bool {
        match self {
            NamePattern::Literal(own) => own == ANY || own == name,
            NamePattern::Prefixed(prefix) => name.starts_with(prefix.as_str()),
        }
    }
}

/// An ACL: allows or denies a principal an operation on matching resources.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct AclBinding {
    /// The resource type.
    pub kind: ResourceType,
    /// The resource name pattern.
    pub names: NamePattern,
    /// `User:NAME`, compared exactly. `User:*` matches every user and `User:ANONYMOUS` matches
    /// unauthenticated clients. For a certificate, the name is the full distinguished name, in its
    /// original order.
    pub principal: String,
    /// The client's IP address, or `*` for any.
    pub host: String,
    /// The operation.
    pub operation: Operation,
    /// Whether the ACL denies the operation. Deny ACLs take precedence over allow ACLs.
    pub denies: bool,
}

impl AclBinding {
    /// Creates an ACL that allows a user an operation from any host.
    pub fn allow(
        user: &str,
        operation: Operation,
        kind: ResourceType,
        names: NamePattern,
    ) -> AclBinding {
        AclBinding {
            kind,
            names,
            principal: format!("User:{user}"),
            host: ANY.to_owned(),
            operation,
            denies: false,
        }
    }

    /// Creates an ACL that allows a user a cluster operation from any host.
    pub fn allow_to_cluster(user: &str, operation: Operation) -> AclBinding {
        let name = NamePattern::Literal(CLUSTER.to_owned());
        AclBinding::allow(user, operation, ResourceType::Cluster, name)
    }

    /// Restricts the ACL to clients at this IP address.
    #[must_use]
    pub fn from_host(mut self, address: impl Into<String>) -> AclBinding {
        self.host = address.into();
        self
    }

    /// Turns the ACL into a deny ACL.
    #[must_use]
    pub fn denied(mut self) -> AclBinding {
        self.denies = true;
        self
    }
}

/// Formats the ACL as `User:ann may Read Topic "a-" (prefixed) from 10.0.0.1`.
impl fmt::Display for AclBinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let may = if self.denies { "may not" } else { "may" };
        let (operation, kind, name) = (self.operation, self.kind, self.names.name());
        write!(
            f,
            "{} {may} {operation:?} {kind:?} {name:?}",
            self.principal
        )?;
        if matches!(self.names, NamePattern::Prefixed(_)) {
            f.write_str(" (prefixed)")?;
        }
        match &*self.host {
            ANY => Ok(()),
            host => write!(f, " from {host}"),
        }
    }
}

/// The name patterns that a [`AclBindingFilter`] matches.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum NameFilter {
    /// Any pattern.
    #[default]
    All,
    /// Exactly this pattern.
    Is(NamePattern),
    /// Every pattern that matches this name: the literal name, `*`, and its prefixes.
    Covers(String),
}

/// Selects ACLs. A field that is `None` matches any value.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
pub struct AclBindingFilter {
    /// The resource type.
    pub kind: Option<ResourceType>,
    /// The resource name patterns.
    pub names: NameFilter,
    /// As [`AclBinding::principal`]. Filtering by a user does not also match `User:*`.
    pub principal: Option<String>,
    /// As [`AclBinding::host`].
    pub host: Option<String>,
    /// The operation. Filtering by a specific operation does not also match [`Operation::All`].
    pub operation: Option<Operation>,
    /// `Some(true)` matches only deny ACLs, `Some(false)` only allow ACLs.
    pub denies: Option<bool>,
}

/// A filter that matches exactly this ACL.
impl From<&AclBinding> for AclBindingFilter {
    fn from(acl: &AclBinding) -> AclBindingFilter {
        AclBindingFilter {
            kind: Some(acl.kind),
            names: NameFilter::Is(acl.names.clone()),
            principal: Some(acl.principal.clone()),
            host: Some(acl.host.clone()),
            operation: Some(acl.operation),
            denies: Some(acl.denies),
        }
    }
}

impl AclBindingFilter {
    /// The filter's wire fields, which DescribeAcls and DeleteAcls share.
    fn encoded(&self) -> DeleteAclsFilter {
        /// Kafka's `MATCH` pattern type.
        const MATCH: i8 = 2;
        let (pattern, name) = match &self.names {
            NameFilter::All => (ANY_CODE, None),
            NameFilter::Is(pattern) => (pattern.number(), Some(pattern.name())),
            NameFilter::Covers(name) => (MATCH, Some(&**name)),
        };
        DeleteAclsFilter::default()
            .with_resource_type_filter(self.kind.map_or(ANY_CODE, ResourceType::number))
            .with_resource_name_filter(name.map(text))
            .with_pattern_type_filter(pattern)
            .with_principal_filter(self.principal.as_deref().map(text))
            .with_host_filter(self.host.as_deref().map(text))
            .with_operation(self.operation.map_or(ANY_CODE, Operation::number))
            .with_permission_type(self.denies.map_or(ANY_CODE, permission))
    }
}

fn permission(denies: bool) -> i8 {
    if denies { DENY } else { ALLOW }
}

fn deleted(acl: DeleteAclsMatchingAcl) -> Result<AclBinding> {
    Ok(AclBinding {
        kind: ResourceType::of(acl.resource_type),
        names: NamePattern::of(acl.pattern_type, &acl.resource_name)?,
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: Operation::of(acl.operation),
        denies: acl.permission_type == DENY,
    })
}

impl Admin {
    /// Returns the ACLs that match the filter, sorted.
    ///
    /// # Errors
    /// [`ErrorCode::SECURITY_DISABLED`](crate::ErrorCode) if authorization is disabled, or another
    /// error if the cluster rejects the request.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_acls(&self, filter: &AclBindingFilter) -> Result<Vec<AclBinding>> {
        let incoming = filter.encoded();
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(incoming.resource_type_filter)
            .with_resource_name_filter(incoming.resource_name_filter)
            .with_pattern_type_filter(incoming.pattern_type_filter)
            .with_principal_filter(incoming.principal_filter)
            .with_host_filter(incoming.host_filter)
            .with_operation(incoming.operation)
            .with_permission_type(incoming.permission_type);
        let operation_name = LIST_ACLS;
        let found = self.call_controller(operation_name, &request, |_, response| {
            Error::check(
                operation_name,
                response.error_code,
                response.error_message.as_deref(),
            )?;
            let mut acls = Vec::new();
            for resource in response.resources {
                let names = NamePattern::of(resource.pattern_type, &resource.resource_name)?;
                let kind = ResourceType::of(resource.resource_type);
                acls.extend(resource.acls.into_iter().map(|acl| AclBinding {
                    kind,
                    names: names.clone(),
                    principal: acl.principal.to_string(),
                    host: acl.host.to_string(),
                    operation: Operation::of(acl.operation),
                    denies: acl.permission_type == DENY,
                }));
            }
            acls.sort();
            Ok(acls)
        });
        found.await
    }

    /// Creates ACLs. Existing ones are unchanged.
    ///
    /// # Errors
    /// Returns the error of the first ACL that the cluster rejects. The other ACLs are still
    /// created, and repeating the call is safe.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn create_acls(&self, acls: &[AclBinding]) -> Result<()> {
        let creations = acls.iter().map(|acl| {
            AclCreation::default()
                .with_resource_type(acl.kind.number())
                .with_resource_name(text(acl.names.name()))
                .with_resource_pattern_type(acl.names.number())
                .with_principal(text(&acl.principal))
                .with_host(text(&acl.host))
                .with_operation(acl.operation.number())
                .with_permission_type(permission(acl.denies))
        });
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        let created = self.call_controller("create ACLs", &request, |_, response| {
            let mut results = response.results.iter().zip(acls);
            results.try_for_each(|(result, acl)| {
                let operation_name = format!("create the ACL {acl}");
                Error::check(
                    operation_name,
                    result.error_code,
                    result.error_message.as_deref(),
                )
            })
        });
        created.await
    }

    /// Deletes every ACL that matches one of the filters, and returns the deleted ACLs, sorted.
    ///
    /// # Errors
    /// Fails if the cluster rejects a filter; the matches of the other filters are still deleted.
    /// After a lost connection, the result may omit ACLs that an earlier attempt deleted.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_acls(&self, filters: &[AclBindingFilter]) -> Result<Vec<AclBinding>> {
        let filters = filters.iter().map(AclBindingFilter::encoded).collect();
        let request = DeleteAclsRequest::default().with_filters(filters);
        let operation_name = "delete ACLs";
        let check = |code, message: Option<&StrBytes>| {
            Error::check(operation_name, code, message.map(|message| &**message))
        };
        let deletion = self.call_controller(operation_name, &request, |_, response| {
            let mut acls = Vec::new();
            for result in response.filter_results {
                check(result.error_code, result.error_message.as_ref())?;
                for acl in result.matching_acls {
                    check(acl.error_code, acl.error_message.as_ref())?;
                    acls.push(deleted(acl)?);
                }
            }
            acls.sort();
            acls.dedup();
            Ok(acls)
        });
        deletion.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;
    use kafka_protocol::messages::create_acls_response::AclCreationResult;
    use kafka_protocol::messages::delete_acls_response::DeleteAclsFilterResult;
    use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
    use kafka_protocol::messages::{
        CreateAclsResponse, DeleteAclsResponse, DescribeAclsResponse, MetadataRequest,
    };

    fn read_orders() -> AclBinding {
        let names = NamePattern::Prefixed("orders".to_owned());
        AclBinding::allow("ann", Operation::Read, ResourceType::Topic, names)
    }

    #[tokio::test(start_paused = true)]
    async fn acls_are_encoded_with_kafkas_codes() {
        let client = mock::client(|incoming| {
            let created = incoming.with(|request: CreateAclsRequest| {
                let acl = &request.creations[0];
                assert_eq!((acl.resource_type, acl.resource_pattern_type), (2, 4));
                assert_eq!((acl.operation, acl.permission_type), (3, 2));
                assert_eq!((&*acl.principal, &*acl.host), ("User:ann", "10.0.0.1"));
                let rejected = AclCreationResult::default()
                    .with_error_code(42)
                    .with_error_message(Some("no".into()));
                let results = vec![AclCreationResult::default(), rejected];
                CreateAclsResponse::default().with_results(results)
            });
            let described = incoming.with(|request: DescribeAclsRequest| {
                assert_eq!(request.pattern_type_filter, 2);
                assert_eq!(request.resource_name_filter.as_deref(), Some("orders-1"));
                assert_eq!((request.operation, request.permission_type), (1, 1));
                let acl = AclDescription::default()
                    .with_principal("User:ann".into())
                    .with_host("*".into())
                    .with_operation(3)
                    .with_permission_type(3);
                let resource = DescribeAclsResource::default()
                    .with_resource_type(2)
                    .with_resource_name("orders".into())
                    .with_pattern_type(4)
                    .with_acls(vec![acl]);
                DescribeAclsResponse::default().with_resources(vec![resource])
            });
            let deleted = incoming.with(|request: DeleteAclsRequest| {
                let filter = &request.filters[0];
                assert_eq!((filter.pattern_type_filter, filter.permission_type), (4, 3));
                let matching = DeleteAclsMatchingAcl::default()
                    .with_resource_type(2)
                    .with_resource_name("orders".into())
                    .with_pattern_type(4)
                    .with_principal("User:ann".into())
                    .with_host("*".into())
                    .with_operation(3)
                    .with_permission_type(3);
                let result = DeleteAclsFilterResult::default().with_matching_acls(vec![matching]);
                DeleteAclsResponse::default().with_filter_results(vec![result])
            });
            let metadata = incoming.with(|_: MetadataRequest| mock::cluster("t", &[]));
            created.or(described).or(deleted).or(metadata)
        });
        let admin = Admin::new(client).await.unwrap();
        let denied = read_orders().from_host("10.0.0.1").denied();
        let rejected = admin.create_acls(&[denied, read_orders()]).await;
        let message = rejected.unwrap_err().to_string();
        let expected = "User:ann may Read Topic \"orders\" (prefixed): no";
        assert!(message.contains(expected), "{message}");
        let covering = AclBindingFilter {
            names: NameFilter::Covers("orders-1".to_owned()),
            ..AclBindingFilter::default()
        };
        let found = admin.describe_acls(&covering).await.unwrap();
        assert_eq!(found, [read_orders()]);
        let deleted = admin
            .delete_acls(&[AclBindingFilter::from(&found[0])])
            .await;
        assert_eq!(deleted.unwrap(), [read_orders()]);
    }
}
