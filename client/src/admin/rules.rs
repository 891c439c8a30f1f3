//! Access control lists (ACLs).

use super::{Admin, text};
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
const WHICHEVER: i8 = 1;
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
            NamePattern::Prefixed(beginning) => name.starts_with(beginning.as_str()),
        }
    }
}

/// An ACL: allows or denies a principal an operation on matching resources.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Rule {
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

impl Rule {
    /// Creates an ACL that allows a user an operation from any host.
    pub fn allow(user: &str, operation: Operation, kind: ResourceType, names: NamePattern) -> Rule {
        Rule {
            kind,
            names,
            principal: format!("User:{user}"),
            host: ANY.to_owned(),
            operation,
            denies: false,
        }
    }

    /// Creates an ACL that allows a user a cluster operation from any host.
    pub fn allow_to_cluster(user: &str, operation: Operation) -> Rule {
        let name = NamePattern::Literal(CLUSTER.to_owned());
        Rule::allow(user, operation, ResourceType::Cluster, name)
    }

    /// Restricts the ACL to clients at this IP address.
    #[must_use]
    pub fn from_host(mut self, address: impl Into<String>) -> Rule {
        self.host = address.into();
        self
    }

    /// Turns the ACL into a deny ACL.
    #[must_use]
    pub fn denied(mut self) -> Rule {
        self.denies = true;
        self
    }
}

/// Formats the ACL as `User:ann may Read Topic "a-" (prefixed) from 10.0.0.1`.
impl fmt::Display for Rule {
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

/// The name patterns that a [`RuleFilter`] matches.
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
pub struct RuleFilter {
    /// The resource type.
    pub kind: Option<ResourceType>,
    /// The resource name patterns.
    pub names: NameFilter,
    /// As [`Rule::principal`]. Filtering by a user does not also match `User:*`.
    pub principal: Option<String>,
    /// As [`Rule::host`].
    pub host: Option<String>,
    /// The operation. Filtering by a specific operation does not also match [`Operation::All`].
    pub operation: Option<Operation>,
    /// `Some(true)` matches only deny ACLs, `Some(false)` only allow ACLs.
    pub denies: Option<bool>,
}

/// A filter that matches exactly this ACL.
impl From<&Rule> for RuleFilter {
    fn from(rule: &Rule) -> RuleFilter {
        RuleFilter {
            kind: Some(rule.kind),
            names: NameFilter::Is(rule.names.clone()),
            principal: Some(rule.principal.clone()),
            host: Some(rule.host.clone()),
            operation: Some(rule.operation),
            denies: Some(rule.denies),
        }
    }
}

impl RuleFilter {
    /// The filter's wire fields, which DescribeAcls and DeleteAcls share.
    fn encoded(&self) -> DeleteAclsFilter {
        /// Kafka's `MATCH` pattern type.
        const COVERING: i8 = 2;
        let (pattern, name) = match &self.names {
            NameFilter::All => (WHICHEVER, None),
            NameFilter::Is(pattern) => (pattern.number(), Some(pattern.name())),
            NameFilter::Covers(name) => (COVERING, Some(&**name)),
        };
        DeleteAclsFilter::default()
            .with_resource_type_filter(self.kind.map_or(WHICHEVER, ResourceType::number))
            .with_resource_name_filter(name.map(text))
            .with_pattern_type_filter(pattern)
            .with_principal_filter(self.principal.as_deref().map(text))
            .with_host_filter(self.host.as_deref().map(text))
            .with_operation(self.operation.map_or(WHICHEVER, Operation::number))
            .with_permission_type(self.denies.map_or(WHICHEVER, permission))
    }
}

fn permission(denies: bool) -> i8 {
    if denies { DENY } else { ALLOW }
}

fn deleted(rule: DeleteAclsMatchingAcl) -> Result<Rule> {
    Ok(Rule {
        kind: ResourceType::of(rule.resource_type),
        names: NamePattern::of(rule.pattern_type, &rule.resource_name)?,
        principal: rule.principal.to_string(),
        host: rule.host.to_string(),
        operation: Operation::of(rule.operation),
        denies: rule.permission_type == DENY,
    })
}

impl Admin {
    /// Returns the ACLs that match the filter, sorted.
    ///
    /// # Errors
    /// [`ErrorCode::SECURITY_DISABLED`](crate::ErrorCode) if authorization is disabled, or another
    /// error if the cluster rejects the request.
    #[boxed]
    pub async fn describe_rules(&self, filter: &RuleFilter) -> Result<Vec<Rule>> {
        let asked = filter.encoded();
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(asked.resource_type_filter)
            .with_resource_name_filter(asked.resource_name_filter)
            .with_pattern_type_filter(asked.pattern_type_filter)
            .with_principal_filter(asked.principal_filter)
            .with_host_filter(asked.host_filter)
            .with_operation(asked.operation)
            .with_permission_type(asked.permission_type);
        let what = "list the ACLs";
        let found = self.ask_controller(what, &request, |_, response| {
            Error::check(what, response.error_code, response.error_message.as_deref())?;
            let mut rules = Vec::new();
            for resource in response.resources {
                let names = NamePattern::of(resource.pattern_type, &resource.resource_name)?;
                let kind = ResourceType::of(resource.resource_type);
                rules.extend(resource.acls.into_iter().map(|acl| Rule {
                    kind,
                    names: names.clone(),
                    principal: acl.principal.to_string(),
                    host: acl.host.to_string(),
                    operation: Operation::of(acl.operation),
                    denies: acl.permission_type == DENY,
                }));
            }
            rules.sort();
            Ok(rules)
        });
        found.await
    }

    /// Creates ACLs. Existing ones are unchanged.
    ///
    /// # Errors
    /// Returns the error of the first ACL that the cluster rejects. The other ACLs are still
    /// created, and repeating the call is safe.
    #[boxed]
    pub async fn create_rules(&self, rules: &[Rule]) -> Result<()> {
        let creations = rules.iter().map(|rule| {
            AclCreation::default()
                .with_resource_type(rule.kind.number())
                .with_resource_name(text(rule.names.name()))
                .with_resource_pattern_type(rule.names.number())
                .with_principal(text(&rule.principal))
                .with_host(text(&rule.host))
                .with_operation(rule.operation.number())
                .with_permission_type(permission(rule.denies))
        });
        let request = CreateAclsRequest::default().with_creations(creations.collect());
        let created = self.ask_controller("create ACLs", &request, |_, response| {
            let mut results = response.results.iter().zip(rules);
            results.try_for_each(|(result, rule)| {
                let what = format!("create the ACL {rule}");
                Error::check(what, result.error_code, result.error_message.as_deref())
            })
        });
        created.await
    }

    /// Deletes every ACL that matches one of the filters, and returns the deleted ACLs, sorted.
    ///
    /// # Errors
    /// Fails if the cluster rejects a filter; the matches of the other filters are still deleted.
    /// After a lost connection, the result may omit ACLs that an earlier attempt deleted.
    #[boxed]
    pub async fn delete_rules(&self, filters: &[RuleFilter]) -> Result<Vec<Rule>> {
        let filters = filters.iter().map(RuleFilter::encoded).collect();
        let request = DeleteAclsRequest::default().with_filters(filters);
        let what = "delete ACLs";
        let check = |code, message: Option<&StrBytes>| {
            Error::check(what, code, message.map(|message| &**message))
        };
        let gone = self.ask_controller(what, &request, |_, response| {
            let mut rules = Vec::new();
            for result in response.filter_results {
                check(result.error_code, result.error_message.as_ref())?;
                for rule in result.matching_acls {
                    check(rule.error_code, rule.error_message.as_ref())?;
                    rules.push(deleted(rule)?);
                }
            }
            rules.sort();
            rules.dedup();
            Ok(rules)
        });
        gone.await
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

    fn read_orders() -> Rule {
        let names = NamePattern::Prefixed("orders".to_owned());
        Rule::allow("ann", Operation::Read, ResourceType::Topic, names)
    }

    #[tokio::test(start_paused = true)]
    async fn rules_travel_in_kafkas_numbers() {
        let client = mock::client(|asked| {
            let created = asked.with(|request: CreateAclsRequest| {
                let rule = &request.creations[0];
                assert_eq!((rule.resource_type, rule.resource_pattern_type), (2, 4));
                assert_eq!((rule.operation, rule.permission_type), (3, 2));
                assert_eq!((&*rule.principal, &*rule.host), ("User:ann", "10.0.0.1"));
                let refused = AclCreationResult::default()
                    .with_error_code(42)
                    .with_error_message(Some("no".into()));
                let results = vec![AclCreationResult::default(), refused];
                CreateAclsResponse::default().with_results(results)
            });
            let described = asked.with(|request: DescribeAclsRequest| {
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
            let deleted = asked.with(|request: DeleteAclsRequest| {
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
            let metadata = asked.with(|_: MetadataRequest| mock::cluster("t", &[]));
            created.or(described).or(deleted).or(metadata)
        });
        let admin = Admin::new(client).await.unwrap();
        let denied = read_orders().from_host("10.0.0.1").denied();
        let refused = admin.create_rules(&[denied, read_orders()]).await;
        let told = refused.unwrap_err().to_string();
        let expected = "User:ann may Read Topic \"orders\" (prefixed): no";
        assert!(told.contains(expected), "{told}");
        let covering = RuleFilter {
            names: NameFilter::Covers("orders-1".to_owned()),
            ..RuleFilter::default()
        };
        let found = admin.describe_rules(&covering).await.unwrap();
        assert_eq!(found, [read_orders()]);
        let deleted = admin.delete_rules(&[RuleFilter::from(&found[0])]).await;
        assert_eq!(deleted.unwrap(), [read_orders()]);
    }
}
