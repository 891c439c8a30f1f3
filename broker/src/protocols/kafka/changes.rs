//! Audits the changes that requests make to users, ACLs, quotas and settings. They are derived from
//! the request and its response, so handlers need no audit code.

use super::api::context::RequestContext;
use super::wire::reply::{Answer, Head, Reply, codec_version};
use crate::acl::{Operation, Pattern, ResourceType, Rule};
use crate::audit::Change;
use crate::config::check::{broker_setting, client_metrics_setting, group_setting, topic_setting};
use crate::config::table::Kind;
use bytes::{Buf as _, Bytes, BytesMut};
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

/// Derives the changes from a request's bytes and its response.
type Tell = fn(Head, Bytes, Option<&Reply>) -> Vec<Change>;

/// A mutating request, whose changes are written to the audit log when it completes.
pub struct Noted {
    context: RequestContext,
    head: Head,
    body: Bytes,
    tell: Tell,
    is_told: bool,
}

impl Noted {
    /// Returns `None` for a request that changes nothing audited.
    pub fn of(context: &RequestContext, head: Head, body: &Bytes) -> Option<Noted> {
        if !context.broker.audit.is_on() {
            return None;
        }
        Some(Noted {
            tell: teller(context.api.key)?,
            context: context.clone(),
            head,
            body: body.clone(),
            is_told: false,
        })
    }

    /// Wraps the response future, to audit the changes when it completes.
    pub fn with(mut self, answer: Answer) -> Answer {
        Box::pin(async move {
            let reply = answer.await;
            self.tell(reply.as_ref().ok().and_then(Option::as_ref));
            reply
        })
    }

    fn tell(&mut self, reply: Option<&Reply>) {
        self.is_told = true;
        let (session, api) = (&self.context.session, self.context.api.name());
        for change in (self.tell)(self.head, self.body.clone(), reply) {
            self.context.broker.audit.changed(session, api, &change);
        }
    }
}

/// The change may have been made even if the client disconnects before the response.
impl Drop for Noted {
    fn drop(&mut self) {
        if !self.is_told {
            self.tell(None);
        }
    }
}

fn teller(key: i16) -> Option<Tell> {
    let tellers = [
        teller_of::<CreateAclsRequest>(),
        teller_of::<DeleteAclsRequest>(),
        teller_of::<AlterConfigsRequest>(),
        teller_of::<IncrementalAlterConfigsRequest>(),
        teller_of::<AlterClientQuotasRequest>(),
        teller_of::<AlterUserScramCredentialsRequest>(),
        teller_of::<CreateDelegationTokenRequest>(),
    ];
    let found = tellers.into_iter().find(|(of, _)| *of == key);
    found.map(|(_, tell)| tell)
}

fn teller_of<R: Changes>() -> (i16, Tell) {
    (R::KEY, tell::<R>)
}

fn tell<R: Changes>(head: Head, mut body: Bytes, reply: Option<&Reply>) -> Vec<Change> {
    let Ok(request) = R::decode(&mut body, codec_version::<R>(head.version)) else {
        return Vec::new();
    };
    let response = reply.and_then(|reply| read::<R::Response>(head, reply));
    request.changes(&response.unwrap_or_default())
}

fn read<M: Decodable + Message + HeaderVersion>(head: Head, reply: &Reply) -> Option<M> {
    let mut bytes = BytesMut::with_capacity(reply.len());
    let pieces = reply.pieces.iter();
    pieces.for_each(|piece| bytes.extend_from_slice(piece.bytes()));
    // Skip the length prefix.
    bytes.try_get_i32().ok()?;
    let mut bytes = bytes.freeze();
    ResponseHeader::decode(&mut bytes, M::header_version(head.version)).ok()?;
    M::decode(&mut bytes, codec_version::<M>(head.version)).ok()
}

trait Changes: Request<Response: Default> {
    /// The requested changes, each with the outcome that the response reports.
    fn changes(&self, response: &Self::Response) -> Vec<Change>;
}

/// The reason why a change was rejected, according to the response.
fn refusal(told: Option<(i16, &Option<StrBytes>)>) -> Option<String> {
    let Some((code, message)) = told else {
        return Some("the client was told nothing".to_owned());
    };
    let error = ResponseError::try_from_code(code)?;
    Some(match message {
        Some(message) if !message.is_empty() => format!("{error:?}: {}", message.as_str()),
        _ => format!("{error:?}"),
    })
}

impl Changes for CreateAclsRequest {
    fn changes(&self, response: &CreateAclsResponse) -> Vec<Change> {
        let mut told = response.results.iter();
        let each = self.creations.iter().map(|acl| {
            let rule = Acl {
                numbers: [
                    acl.resource_type,
                    acl.resource_pattern_type,
                    acl.operation,
                    acl.permission_type,
                ],
                texts: [&acl.resource_name, &acl.principal, &acl.host],
            };
            let told = told.next().map(|r| (r.error_code, &r.error_message));
            rule.change("create", refusal(told))
        });
        each.collect()
    }
}

/// One record per deleted ACL, and one per filter that failed.
impl Changes for DeleteAclsRequest {
    fn changes(&self, response: &DeleteAclsResponse) -> Vec<Change> {
        let mut changes = Vec::new();
        let mut told = response.filter_results.iter();
        for filter in &self.filters {
            let told = told.next();
            for acl in told.iter().flat_map(|told| &told.matching_acls) {
                let rule = Acl {
                    numbers: [
                        acl.resource_type,
                        acl.pattern_type,
                        acl.operation,
                        acl.permission_type,
                    ],
                    texts: [&acl.resource_name, &acl.principal, &acl.host],
                };
                let told = Some((acl.error_code, &acl.error_message));
                changes.push(rule.change("delete", refusal(told)));
            }
            let refused = refusal(told.map(|told| (told.error_code, &told.error_message)));
            if refused.is_some() {
                let any = StrBytes::from_static_str("(any)");
                let name = filter.resource_name_filter.as_ref().unwrap_or(&any);
                let whose = filter.principal_filter.as_ref().unwrap_or(&any);
                changes.push(Change {
                    resource: "Rule",
                    name: name.to_string(),
                    asked: format!("delete the rules for {}", whose.as_str()),
                    refused,
                });
            }
        }
        changes
    }
}

/// An ACL in Kafka's wire form. `numbers` holds the resource type, pattern type, operation and
/// permission type.
struct Acl<'a> {
    numbers: [i8; 4],
    /// Resource name, principal and host.
    texts: [&'a StrBytes; 3],
}

const PREFIXED: i8 = 4;
const DENY: i8 = 2;

impl Acl<'_> {
    fn change(&self, verb: &str, refused: Option<String>) -> Change {
        let [name, ..] = self.texts;
        let rule = self.rule().map(|rule| rule.to_string());
        Change {
            resource: "Rule",
            name: name.to_string(),
            asked: format!("{verb} {}", rule.as_deref().unwrap_or("what is no rule")),
            refused,
        }
    }

    fn rule(&self) -> Option<Rule> {
        let [resource, pattern, operation, permission] = self.numbers;
        let [name, principal, host] = self.texts.map(ToString::to_string);
        Some(Rule {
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

impl Changes for AlterConfigsRequest {
    fn changes(&self, response: &AlterConfigsResponse) -> Vec<Change> {
        let mut told = response.responses.iter();
        let each = self.resources.iter().map(|resource| {
            let kind = resource.resource_type;
            let configs = resource.configs.iter();
            let asked = configs.map(|c| assignment(kind, (&c.name, "="), c.value.as_ref()));
            let told = told.next().map(|r| (r.error_code, &r.error_message));
            Change {
                resource: kind_of_settings(kind),
                name: resource.resource_name.to_string(),
                asked: format!("only {}", asked.collect::<Vec<_>>().join(", ")),
                refused: refusal(told),
            }
        });
        each.filter(|_| !self.validate_only).collect()
    }
}

impl Changes for IncrementalAlterConfigsRequest {
    fn changes(&self, response: &IncrementalAlterConfigsResponse) -> Vec<Change> {
        let mut told = response.responses.iter();
        let each = self.resources.iter().map(|resource| {
            let kind = resource.resource_type;
            let asked = resource.configs.iter().map(|c| {
                let sign = ["=", "", "+=", "-="].get(c.config_operation as usize);
                match sign {
                    Some(&"") => format!("{} by default", c.name.as_str()),
                    sign => {
                        let sign = sign.unwrap_or(&"?");
                        assignment(kind, (&c.name, sign), c.value.as_ref())
                    }
                }
            });
            let told = told.next().map(|r| (r.error_code, &r.error_message));
            Change {
                resource: kind_of_settings(kind),
                name: resource.resource_name.to_string(),
                asked: asked.collect::<Vec<_>>().join(", "),
                refused: refusal(told),
            }
        });
        each.filter(|_| !self.validate_only).collect()
    }
}

fn kind_of_settings(resource_type: i8) -> &'static str {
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

impl Changes for AlterClientQuotasRequest {
    fn changes(&self, response: &AlterClientQuotasResponse) -> Vec<Change> {
        // An entity that is listed twice has only one result.
        let told = response.entries.iter().map(|told| {
            let parts = told.entity.iter();
            let parts = parts.map(|p| (&p.entity_type, p.entity_name.as_ref()));
            let outcome = (told.error_code, &told.error_message);
            (parts.collect::<BTreeSet<_>>(), outcome)
        });
        let told: HashMap<_, _> = told.collect();
        let each = self.entries.iter().map(|entry| {
            let parts = entry.entity.iter();
            let parts = parts.map(|p| (&p.entity_type, p.entity_name.as_ref()));
            let told = told.get(&parts.collect::<BTreeSet<_>>());
            let whose = entry.entity.iter().map(|part| match &part.entity_name {
                Some(name) => format!("{}={}", part.entity_type.as_str(), name.as_str()),
                None => format!("{} by default", part.entity_type.as_str()),
            });
            let asked = entry.ops.iter().map(|op| match op.remove {
                true => format!("no {}", op.key.as_str()),
                false => format!("{}={}", op.key.as_str(), op.value),
            });
            Change {
                resource: "Quota",
                name: whose.collect::<Vec<_>>().join(", "),
                asked: asked.collect::<Vec<_>>().join(", "),
                refused: refusal(told.copied()),
            }
        });
        each.filter(|_| !self.validate_only).collect()
    }
}

impl Changes for AlterUserScramCredentialsRequest {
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
        let told = response.results.iter();
        let told = told.map(|r| (&r.user, (r.error_code, &r.error_message)));
        let told: HashMap<_, _> = told.collect();
        let each = deletions.chain(upsertions).map(|(user, asked)| Change {
            resource: "User",
            name: user.to_string(),
            asked,
            refused: refusal(told.get(user).copied()),
        });
        each.collect()
    }
}

/// A token authenticates as its owner.
impl Changes for CreateDelegationTokenRequest {
    fn changes(&self, response: &CreateDelegationTokenResponse) -> Vec<Change> {
        let is_told = response.error_code != 0 || !response.token_id.is_empty();
        let owner = response.principal_name.as_str();
        vec![Change {
            resource: "DelegationToken",
            name: response.token_id.to_string(),
            asked: format!("create for the user {owner}"),
            refused: refusal(is_told.then_some((response.error_code, &None))),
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
    fn told<R: Changes + Encodable>(request: &R, response: Option<&R::Response>) -> Vec<Change> {
        let head = Head {
            version: R::VERSIONS.min,
            correlation_id: 7,
        };
        let mut body = BytesMut::new();
        request.encode(&mut body, head.version).expect("encoded");
        let reply = response.map(|response| head.encode(response).expect("encoded"));
        let tell = teller(R::KEY).expect("the API is audited");
        tell(head, body.freeze(), reply.as_ref())
    }

    fn text(text: &'static str) -> StrBytes {
        StrBytes::from_static_str(text)
    }

    #[test]
    fn settings_are_told_without_secrets() {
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
        let refused = AlterConfigsResourceResponse::default()
            .with_error_code(ResponseError::InvalidRequest.code())
            .with_error_message(Some(text("no")));
        let answer = IncrementalAlterConfigsResponse::default()
            .with_responses(vec![AlterConfigsResourceResponse::default(), refused]);
        let changes = told(&request, Some(&answer));
        let asked = "retention.ms=5, cleanup.policy+=compact, segment.ms by default, \
                     sasl.jaas.config=(hidden)";
        assert_eq!((changes[0].resource, &*changes[0].name), ("Topic", "t"));
        assert_eq!((&*changes[0].asked, &changes[0].refused), (asked, &None));
        assert_eq!(changes[1].asked, "ssl.keystore.password=(hidden)");
        assert_eq!(changes[1].refused.as_deref(), Some("InvalidRequest: no"));

        let unanswered = told(&request, None);
        assert!(unanswered.iter().all(|change| change.refused.is_some()));
        let tried = request.with_validate_only(true);
        assert_eq!(told(&tried, Some(&answer)), []);
    }

    #[test]
    fn a_quota_is_told_with_its_own_outcome() {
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
        let refused = ResponseError::InvalidRequest.code();
        let answer = AlterClientQuotasResponse::default().with_entries(vec![
            result("ann", refused),
            result("bob", 0),
            result("cid", refused),
        ]);
        let changes = told(&request, Some(&answer));
        let refused: Vec<_> = changes.iter().map(|c| c.refused.is_some()).collect();
        assert_eq!(refused, [true, true, false, true]);
    }

    #[test]
    fn whoever_makes_a_token_is_told_of() {
        let request = CreateDelegationTokenRequest::default();
        let made = CreateDelegationTokenResponse::default()
            .with_principal_name(text("ann"))
            .with_token_id(text("7"))
            .with_hmac(Bytes::from_static(b"letmein"));
        let [change] = &told(&request, Some(&made))[..] else {
            panic!("one token, one change");
        };
        assert_eq!((&*change.name, &change.refused), ("7", &None));
        assert_eq!(change.asked, "create for the user ann");
        assert!(told(&request, None)[0].refused.is_some());
    }

    #[test]
    fn users_are_told_without_passwords() {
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
        let refused = ResponseError::UnacceptableCredential.code();
        let answer = AlterUserScramCredentialsResponse::default()
            .with_results(vec![result("bob", refused), result("ann", 0)]);
        let changes = told(&request, Some(&answer));
        let asked = "SCRAM-SHA-256 of 4096 iterations".to_owned();
        let change = |name: &str, refused: Option<&str>| Change {
            resource: "User",
            name: name.to_owned(),
            asked: asked.clone(),
            refused: refused.map(str::to_owned),
        };
        let bob = change("bob", Some("UnacceptableCredential"));
        assert_eq!(changes, [change("ann", None), bob]);
    }
}
