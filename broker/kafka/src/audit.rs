//! Audits the changes that requests make to users, ACLs, quotas and settings. They are derived from
//! the request and its response, so handlers need no audit code.

use super::api::context::RequestContext;
use super::wire::response::{EncodedResponse, Head, ResponseFuture, codec_version};
use bytes::{Buf as _, Bytes};
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterConfigsRequest, AlterConfigsResponse,
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse, CreateAclsRequest,
    CreateAclsResponse, CreateDelegationTokenRequest, CreateDelegationTokenResponse,
    DeleteAclsRequest, DeleteAclsResponse, IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse, ResponseHeader,
};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Message, Request, StrBytes};
use std::collections::{BTreeSet, HashMap};
use tidelog_broker_cluster::audit::Change;
use tidelog_broker_metadata::acl::{AclBinding, Operation, Pattern, ResourceType};
use tidelog_broker_metadata::config::table::Kind;
use tidelog_broker_metadata::config::validate::{
    broker_setting, client_metrics_setting, group_setting, topic_setting,
};

/// Derives the changes from a request's bytes and its response.
type ChangeExtractor = fn(Head, Bytes, Option<&EncodedResponse>) -> Vec<Change>;

/// A mutating request, whose changes are written to the audit log when it completes.
pub struct AuditedRequest {
    context: RequestContext,
    head: Head,
    body: Bytes,
    extract: ChangeExtractor,
    is_audited: bool,
}

impl AuditedRequest {
    /// Returns `None` for a request that changes nothing audited.
    pub fn of(context: &RequestContext, head: Head, body: &Bytes) -> Option<AuditedRequest> {
        if !context.broker.audit.is_enabled() {
            return None;
        }
        Some(AuditedRequest {
            extract: extractor_for(context.api.key)?,
            context: context.clone(),
            head,
            body: body.clone(),
            is_audited: false,
        })
    }

    /// Wraps the response future, to audit the changes when it completes.
    pub fn wrap(mut self, response: ResponseFuture) -> ResponseFuture {
        Box::pin(async move {
            let reply = response.await;
            self.extract(reply.as_ref().ok().and_then(Option::as_ref));
            reply
        })
    }

    fn extract(&mut self, reply: Option<&EncodedResponse>) {
        self.is_audited = true;
        let (session, api) = (&self.context.session, self.context.api.name());
        for change in (self.extract)(self.head, self.body.clone(), reply) {
            self.context
                .broker
                .audit
                .record_change(session, api, &change);
        }
    }
}

/// The change may have been made even if the client disconnects before the response.
impl Drop for AuditedRequest {
    fn drop(&mut self) {
        if !self.is_audited {
            self.extract(None);
        }
    }
}

fn extractor_for(key: i16) -> Option<ChangeExtractor> {
    let extractors = [
        extractor_of::<CreateAclsRequest>(),
        extractor_of::<DeleteAclsRequest>(),
        extractor_of::<AlterConfigsRequest>(),
        extractor_of::<IncrementalAlterConfigsRequest>(),
        extractor_of::<AlterClientQuotasRequest>(),
        extractor_of::<AlterUserScramCredentialsRequest>(),
        extractor_of::<CreateDelegationTokenRequest>(),
    ];
    let found = extractors.into_iter().find(|(of, _)| *of == key);
    found.map(|(_, extract)| extract)
}

fn extractor_of<R: Auditable>() -> (i16, ChangeExtractor) {
    (R::KEY, audit_changes::<R>)
}

fn audit_changes<R: Auditable>(
    head: Head,
    mut body: Bytes,
    reply: Option<&EncodedResponse>,
) -> Vec<Change> {
    let Ok(request) = R::decode(&mut body, codec_version::<R>(head.version)) else {
        return Vec::new();
    };
    let response = reply.and_then(|reply| read::<R::Response>(head, reply));
    request.changes(&response.unwrap_or_default())
}

fn read<M: Decodable + Message + HeaderVersion>(head: Head, reply: &EncodedResponse) -> Option<M> {
    let mut bytes = reply.to_bytes().ok()?;
    // Skip the length prefix.
    bytes.try_get_i32().ok()?;
    ResponseHeader::decode(&mut bytes, M::header_version(head.version)).ok()?;
    M::decode(&mut bytes, codec_version::<M>(head.version)).ok()
}

trait Auditable: Request<Response: Default> {
    /// The requested changes, each with the outcome that the response reports.
    fn changes(&self, response: &Self::Response) -> Vec<Change>;
}

/// The reason why a change was rejected, according to the response.
fn rejection_reason(result: Option<(i16, &Option<StrBytes>)>) -> Option<String> {
    let Some((code, message)) = result else {
        return Some("no result was returned to the client".to_owned());
    };
    let error = ResponseError::try_from_code(code)?;
    Some(match message {
        Some(message) if !message.is_empty() => format!("{error:?}: {}", message.as_str()),
        _ => format!("{error:?}"),
    })
}

impl Auditable for CreateAclsRequest {
    fn changes(&self, response: &CreateAclsResponse) -> Vec<Change> {
        let mut result = response.results.iter();
        let each = self.creations.iter().map(|acl| {
            let binding = WireAcl {
                numbers: [
                    acl.resource_type,
                    acl.resource_pattern_type,
                    acl.operation,
                    acl.permission_type,
                ],
                texts: [&acl.resource_name, &acl.principal, &acl.host],
            };
            let result = result.next().map(|r| (r.error_code, &r.error_message));
            binding.change("create", rejection_reason(result))
        });
        each.collect()
    }
}

/// One record per deleted ACL, and one per filter that failed.
impl Auditable for DeleteAclsRequest {
    fn changes(&self, response: &DeleteAclsResponse) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut result = response.filter_results.iter();
        for filter in &self.filters {
            let result = result.next();
            for acl in result.iter().flat_map(|result| &result.matching_acls) {
                let binding = WireAcl {
                    numbers: [
                        acl.resource_type,
                        acl.pattern_type,
                        acl.operation,
                        acl.permission_type,
                    ],
                    texts: [&acl.resource_name, &acl.principal, &acl.host],
                };
                let result = Some((acl.error_code, &acl.error_message));
                changes.push(binding.change("delete", rejection_reason(result)));
            }
            let rejection =
                rejection_reason(result.map(|result| (result.error_code, &result.error_message)));
            if rejection.is_some() {
                let any = StrBytes::from_static_str("(any)");
                let name = filter.resource_name_filter.as_ref().unwrap_or(&any);
                let subject = filter.principal_filter.as_ref().unwrap_or(&any);
                changes.push(Change {
                    resource: "Rule",
                    name: name.to_string(),
                    requested: format!("delete ACLs for {}", subject.as_str()),
                    rejection,
                });
            }
        }
        changes
    }
}

/// An ACL in Kafka's wire form. `numbers` holds the resource type, pattern type, operation and
/// permission type.
struct WireAcl<'a> {
    numbers: [i8; 4],
    /// Resource name, principal and host.
    texts: [&'a StrBytes; 3],
}

const PREFIXED: i8 = 4;
const DENY: i8 = 2;

impl WireAcl<'_> {
    fn change(&self, verb: &str, rejection: Option<String>) -> Change {
        let [name, ..] = self.texts;
        let binding = self.to_binding().map(|binding| binding.to_string());
        Change {
            resource: "Rule",
            name: name.to_string(),
            requested: format!("{verb} {}", binding.as_deref().unwrap_or("an invalid ACL")),
            rejection,
        }
    }

    fn to_binding(&self) -> Option<AclBinding> {
        let [resource, pattern, operation, permission] = self.numbers;
        let [name, principal, host] = self.texts.map(ToString::to_string);
        Some(AclBinding {
            resource: ResourceType::known(resource)?,
            pattern: match pattern {
                PREFIXED => Pattern::Prefixed(name),
                _ => Pattern::Literal(name),
            },
            principal,
            host,
            operation: Operation::known(operation)?,
            denies: permission == DENY,
        })
    }
}

impl Auditable for AlterConfigsRequest {
    fn changes(&self, response: &AlterConfigsResponse) -> Vec<Change> {
        let mut result = response.responses.iter();
        let each = self.resources.iter().map(|resource| {
            let kind = resource.resource_type;
            let configs = resource.configs.iter();
            let requested = configs.map(|c| assignment(kind, (&c.name, "="), c.value.as_ref()));
            let result = result.next().map(|r| (r.error_code, &r.error_message));
            Change {
                resource: config_resource_name(kind),
                name: resource.resource_name.to_string(),
                requested: format!("only {}", requested.collect::<Vec<_>>().join(", ")),
                rejection: rejection_reason(result),
            }
        });
        each.filter(|_| !self.validate_only).collect()
    }
}

impl Auditable for IncrementalAlterConfigsRequest {
    fn changes(&self, response: &IncrementalAlterConfigsResponse) -> Vec<Change> {
        let mut result = response.responses.iter();
        let each = self.resources.iter().map(|resource| {
            let kind = resource.resource_type;
            let requested = resource.configs.iter().map(|c| {
                let sign = ["=", "", "+=", "-="].get(c.config_operation as usize);
                match sign {
                    Some(&"") => format!("{} by default", c.name.as_str()),
                    sign => {
                        let sign = sign.unwrap_or(&"?");
                        assignment(kind, (&c.name, sign), c.value.as_ref())
                    }
                }
            });
            let result = result.next().map(|r| (r.error_code, &r.error_message));
            Change {
                resource: config_resource_name(kind),
                name: resource.resource_name.to_string(),
                requested: requested.collect::<Vec<_>>().join(", "),
                rejection: rejection_reason(result),
            }
        });
        each.filter(|_| !self.validate_only).collect()
    }
}

fn config_resource_name(resource_type: i8) -> &'static str {
    match resource_type {
        2 => "Topic",
        4 => "Broker",
        8 => "BrokerLogger",
        16 => "ClientMetrics",
        32 => "Group",
        _ => "(unknown)",
    }
}

/// Shows a value only if its setting is known not to be a secret.
fn assignment(kind: i8, (name, sign): (&str, &str), value: Option<&StrBytes>) -> String {
    let setting = match kind {
        2 => topic_setting(name).map(|s| s.kind),
        4 => broker_setting(name).map(|s| s.kind),
        8 => Some(Kind::Text),
        16 => client_metrics_setting(name).map(|s| s.kind),
        _ => group_setting(name).map(|s| s.kind),
    };
    match (setting, value) {
        (None | Some(Kind::Secret), _) => format!("{name}{sign}(hidden)"),
        (_, Some(value)) => format!("{name}{sign}{}", value.as_str()),
        (_, None) => format!("{name}{sign}"),
    }
}

impl Auditable for AlterClientQuotasRequest {
    fn changes(&self, response: &AlterClientQuotasResponse) -> Vec<Change> {
        // An entity that is listed twice has only one result.
        let result = response.entries.iter().map(|result| {
            let parts = result.entity.iter();
            let parts = parts.map(|p| (&p.entity_type, p.entity_name.as_ref()));
            let outcome = (result.error_code, &result.error_message);
            (parts.collect::<BTreeSet<_>>(), outcome)
        });
        let result: HashMap<_, _> = result.collect();
        let each = self.entries.iter().map(|entry| {
            let parts = entry.entity.iter();
            let parts = parts.map(|p| (&p.entity_type, p.entity_name.as_ref()));
            let result = result.get(&parts.collect::<BTreeSet<_>>());
            let subject = entry.entity.iter().map(|part| match &part.entity_name {
                Some(name) => format!("{}={}", part.entity_type.as_str(), name.as_str()),
                None => format!("{} by default", part.entity_type.as_str()),
            });
            let requested = entry.ops.iter().map(|op| match op.remove {
                true => format!("no {}", op.key.as_str()),
                false => format!("{}={}", op.key.as_str(), op.value),
            });
            Change {
                resource: "Quota",
                name: subject.collect::<Vec<_>>().join(", "),
                requested: requested.collect::<Vec<_>>().join(", "),
                rejection: rejection_reason(result.copied()),
            }
        });
        each.filter(|_| !self.validate_only).collect()
    }
}

impl Auditable for AlterUserScramCredentialsRequest {
    fn changes(&self, response: &AlterUserScramCredentialsResponse) -> Vec<Change> {
        let mechanism = |number: i8| match number {
            1 => "SCRAM-SHA-256",
            2 => "SCRAM-SHA-512",
            _ => "an unknown mechanism",
        };
        let deletions = self.deletions.iter();
        let deletions = deletions.map(|d| (&d.name, format!("no {}", mechanism(d.mechanism))));
        let upsertions = self.upsertions.iter().map(|u| {
            let (mechanism, iterations) = (mechanism(u.mechanism), u.iterations);
            (&u.name, format!("{mechanism} of {iterations} iterations"))
        });
        let result = response.results.iter();
        let result = result.map(|r| (&r.user, (r.error_code, &r.error_message)));
        let result: HashMap<_, _> = result.collect();
        let each = deletions.chain(upsertions).map(|(user, requested)| Change {
            resource: "User",
            name: user.to_string(),
            requested,
            rejection: rejection_reason(result.get(user).copied()),
        });
        each.collect()
    }
}

/// A token authenticates as its owner.
impl Auditable for CreateDelegationTokenRequest {
    fn changes(&self, response: &CreateDelegationTokenResponse) -> Vec<Change> {
        let has_result = response.error_code != 0 || !response.token_id.is_empty();
        let owner = response.principal_name.as_str();
        vec![Change {
            resource: "DelegationToken",
            name: response.token_id.to_string(),
            requested: format!("create for the user {owner}"),
            rejection: rejection_reason(has_result.then_some((response.error_code, &None))),
        }]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData};
    use kafka_protocol::messages::alter_client_quotas_response as response;
    use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
    use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
    use kafka_protocol::messages::incremental_alter_configs_request::{
        AlterConfigsResource, AlterableConfig,
    };
    use kafka_protocol::messages::incremental_alter_configs_response::AlterConfigsResourceResponse;
    use kafka_protocol::protocol::Encodable;

    /// Derives the changes from encoded messages, as the dispatcher does.
    fn audited_changes<R: Auditable + Encodable>(
        request: &R,
        response: Option<&R::Response>,
    ) -> Vec<Change> {
        let head = Head {
            version: R::VERSIONS.min,
            correlation_id: 7,
        };
        let mut body = BytesMut::new();
        request.encode(&mut body, head.version).expect("encoded");
        let reply = response.map(|response| head.encode(response).expect("encoded"));
        let extract = extractor_for(R::KEY).expect("the API is audited");
        extract(head, body.freeze(), reply.as_ref())
    }

    fn text(text: &'static str) -> StrBytes {
        StrBytes::from_static_str(text)
    }

    #[test]
    fn config_changes_are_audited_without_secrets() {
        let config = |name, operation, value| {
            AlterableConfig::default()
                .with_name(text(name))
                .with_config_operation(operation)
                .with_value(Some(text(value)))
        };
        let resource = |kind, name, configs| {
            AlterConfigsResource::default()
                .with_resource_type(kind)
                .with_resource_name(text(name))
                .with_configs(configs)
        };
        let topic = vec![
            config("retention.ms", 0, "5"),
            config("cleanup.policy", 2, "compact"),
            config("segment.ms", 1, ""),
            config("sasl.jaas.config", 0, "letmein"),
        ];
        let broker = vec![config("ssl.keystore.password", 0, "letmein")];
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![resource(2, "t", topic), resource(4, "1", broker)]);
        let rejection = AlterConfigsResourceResponse::default()
            .with_error_code(ResponseError::InvalidRequest.code())
            .with_error_message(Some(text("no")));
        let response = IncrementalAlterConfigsResponse::default()
            .with_responses(vec![AlterConfigsResourceResponse::default(), rejection]);
        let changes = audited_changes(&request, Some(&response));
        let requested = "retention.ms=5, cleanup.policy+=compact, segment.ms by default, \
                     sasl.jaas.config=(hidden)";
        assert_eq!((changes[0].resource, &*changes[0].name), ("Topic", "t"));
        assert_eq!(
            (&*changes[0].requested, &changes[0].rejection),
            (requested, &None)
        );
        assert_eq!(changes[1].requested, "ssl.keystore.password=(hidden)");
        assert_eq!(changes[1].rejection.as_deref(), Some("InvalidRequest: no"));

        let unanswered = audited_changes(&request, None);
        assert!(unanswered.iter().all(|change| change.rejection.is_some()));
        let dry_run = request.with_validate_only(true);
        assert_eq!(audited_changes(&dry_run, Some(&response)), []);
    }

    #[test]
    fn each_quota_is_audited_with_its_own_outcome() {
        let user = |name| {
            let user = EntityData::default().with_entity_type(text("user"));
            vec![user.with_entity_name(Some(text(name)))]
        };
        let entry = |name| EntryData::default().with_entity(user(name));
        // The broker returns one result for an entity that is listed twice.
        let request = AlterClientQuotasRequest::default()
            .with_entries(["ann", "ann", "bob", "cid"].map(entry).to_vec());
        let result = |name, code| {
            let user = response::EntityData::default().with_entity_type(text("user"));
            response::EntryData::default()
                .with_entity(vec![user.with_entity_name(Some(text(name)))])
                .with_error_code(code)
        };
        let rejection = ResponseError::InvalidRequest.code();
        let response = AlterClientQuotasResponse::default().with_entries(vec![
            result("ann", rejection),
            result("bob", 0),
            result("cid", rejection),
        ]);
        let changes = audited_changes(&request, Some(&response));
        let rejection: Vec<_> = changes.iter().map(|c| c.rejection.is_some()).collect();
        assert_eq!(rejection, [true, true, false, true]);
    }

    #[test]
    fn token_creation_is_audited() {
        let request = CreateDelegationTokenRequest::default();
        let created = CreateDelegationTokenResponse::default()
            .with_principal_name(text("ann"))
            .with_token_id(text("7"))
            .with_hmac(Bytes::from_static(b"letmein"));
        let [change] = &audited_changes(&request, Some(&created))[..] else {
            panic!("one token, one change");
        };
        assert_eq!((&*change.name, &change.rejection), ("7", &None));
        assert_eq!(change.requested, "create for the user ann");
        assert!(audited_changes(&request, None)[0].rejection.is_some());
    }

    #[test]
    fn user_changes_are_audited_without_passwords() {
        let user = |name| {
            ScramCredentialUpsertion::default()
                .with_name(text(name))
                .with_mechanism(1)
                .with_iterations(4096)
                .with_salted_password(Bytes::from_static(b"letmein"))
        };
        let request = AlterUserScramCredentialsRequest::default()
            .with_upsertions(vec![user("ann"), user("bob")]);
        let result = |name, code| {
            AlterUserScramCredentialsResult::default()
                .with_user(text(name))
                .with_error_code(code)
        };
        let rejection = ResponseError::UnacceptableCredential.code();
        let response = AlterUserScramCredentialsResponse::default()
            .with_results(vec![result("bob", rejection), result("ann", 0)]);
        let changes = audited_changes(&request, Some(&response));
        let requested = "SCRAM-SHA-256 of 4096 iterations".to_owned();
        let change = |name: &str, rejection: Option<&str>| Change {
            resource: "User",
            name: name.to_owned(),
            requested: requested.clone(),
            rejection: rejection.map(str::to_owned),
        };
        let bob = change("bob", Some("UnacceptableCredential"));
        assert_eq!(changes, [change("ann", None), bob]);
    }
}
