//! Authorizes requests by the configured super users and the ACLs in the metadata, like Kafka's
//! `StandardAuthorizer`.

use super::subtrees;
use arc_swap::ArcSwap;
use bytes::Bytes;
use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use tidelog_broker_metadata::acl::Principal;
use tidelog_broker_metadata::acl::permissions::UserRules;
use tidelog_broker_metadata::acl::{AclBinding, EVERYONE, Pattern};
use tidelog_broker_metadata::acl::{AclIndex, AclMatch, Acls};
use tidelog_broker_metadata::acl::{CLUSTER, Operation, ResourceType};
use tidelog_broker_metadata::config::BrokerConfig;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::catalog::SourceTopics;
use tidelog_proto_link::SavedTopic;

/// An authorization decision and its reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    pub is_allowed: bool,
    pub reason: Reason,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// Authorization is disabled, so everything is allowed.
    Disabled,
    SuperUser,
    Acl(Arc<AclBinding>),
    /// No ACL matches the resource, so `allow.everyone.if.no.acl.found` decides.
    NoAcls,
    /// The resource has ACLs, but none allows the operation.
    NotAllowed,
    /// The topic is a default dead-letter queue, and no ACL allows the operation on its source.
    NotAllowedOnSource,
    /// The broker has not loaded the cluster's ACLs yet.
    NotLoaded,
    /// Only an ACL for all users allows the operation, which grants just the user's subtree in MQTT.
    OnlySubtree,
}

/// Stands for a resource name without its own ACLs, as in Kafka.
const PLACEHOLDER_NAME: &str = "hardcode";

/// The authorizer of one broker, shared by all connections.
pub struct Authorizer {
    is_enabled: bool,
    super_users: HashSet<Principal>,
    allow_if_no_acl: bool,
    mqtt_routes: String,
    snapshot: ArcSwap<AclSnapshot>,
}

#[derive(Default)]
struct AclSnapshot {
    /// Incremented for each new snapshot.
    version: u64,
    is_loaded: bool,
    acls: Arc<Acls>,
    /// Built on first use, because many changes may arrive in a row.
    index: OnceLock<AclIndex>,
    /// The last ACL set that was indexed, from whose index this one is derived.
    last_indexed: Option<(Arc<Acls>, AclIndex)>,
    /// Built on first use too.
    user_rules: OnceLock<UserRules>,
    /// The stored routes of MQTT, from which `topics_with_subtrees` is derived.
    mqtt_layout: Bytes,
    topics_with_subtrees: BTreeSet<String>,
    source_topics: SourceTopics,
}

impl AclSnapshot {
    fn index(&self) -> &AclIndex {
        self.index.get_or_init(|| match &self.last_indexed {
            Some((acls, index)) => index.updated(acls, &self.acls),
            None => AclIndex::of(self.acls.iter()),
        })
    }
}

impl Authorizer {
    pub fn of(config: &BrokerConfig) -> Authorizer {
        let fixed = &config.fixed;
        let super_users = fixed.super_users.split(';').map(str::trim);
        let named = super_users.filter_map(|user| user.strip_prefix("User:"));
        Authorizer {
            is_enabled: !fixed.authorizer_class_name.is_empty(),
            super_users: named.map(Principal::named).collect(),
            allow_if_no_acl: fixed.allow_everyone_if_no_acl_found,
            mqtt_routes: fixed.mqtt_routes.clone(),
            snapshot: ArcSwap::default(),
        }
    }

    /// Whether authorization is enabled.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub fn is_super_user(&self, principal: &Principal) -> bool {
        principal.is_broker() || self.super_users.contains(principal)
    }

    pub fn super_users(&self) -> impl Iterator<Item = &Principal> {
        self.super_users.iter()
    }

    /// Applies a new metadata image.
    pub fn on_metadata_update(&self, image: &MetadataImage) {
        let snapshot = self.snapshot.load();
        let is_loaded = !image.cluster_id.is_empty();
        let layout = image.catalog.document(subtrees::LAYOUT_DOCUMENT);
        let mqtt_layout = layout.map(|it| it.value.clone()).unwrap_or_default();
        let source_topics = image.catalog.source_topics();
        if snapshot.is_loaded != is_loaded
            || !source_topics.is_unchanged_since(&snapshot.source_topics)
            || !Arc::ptr_eq(&snapshot.acls, &image.access.acls)
            || snapshot.mqtt_layout != mqtt_layout
        {
            let indexed = snapshot.index.get();
            let indexed = indexed.map(|index| (snapshot.acls.clone(), index.clone()));
            self.snapshot.store(Arc::new(AclSnapshot {
                version: snapshot.version + 1,
                is_loaded,
                acls: image.access.acls.clone(),
                index: OnceLock::new(),
                user_rules: OnceLock::new(),
                topics_with_subtrees: subtrees::topics(&self.mqtt_routes, &mqtt_layout),
                mqtt_layout,
                source_topics: source_topics.clone(),
                last_indexed: indexed.or_else(|| snapshot.last_indexed.clone()),
            }));
        }
    }

    /// The version of the current ACLs. Decisions do not change while it stays the same.
    pub fn version(&self) -> u64 {
        self.snapshot.load().version
    }

    /// Decides whether `principal`, connected from `address`, may perform `operation` on the
    /// resource `name`.
    pub fn authorize(
        &self,
        caller: (&Principal, IpAddr),
        operation: Operation,
        resource: (ResourceType, &str),
    ) -> Decision {
        let decision = self.decide_whole(caller, operation, resource);
        self.with_source_topics(decision, caller, operation, resource)
    }

    /// Like [`Authorizer::authorize`], but for MQTT, which itself confines the user to its subtree.
    pub fn authorize_subtree(
        &self,
        caller: (&Principal, IpAddr),
        operation: Operation,
        resource: (ResourceType, &str),
    ) -> Decision {
        let decision = self.decide(caller, operation, resource);
        self.with_source_topics(decision, caller, operation, resource)
    }

    /// No user has chosen the name of a default dead-letter queue. Unless an ACL has exactly that
    /// name, its topic therefore also needs the same permission on the topic of its source.
    fn with_source_topics(
        &self,
        mut decision: Decision,
        caller: (&Principal, IpAddr),
        operation: Operation,
        (resource, name): (ResourceType, &str),
    ) -> Decision {
        if resource != ResourceType::Topic || self.bypass_reason(caller.0).is_some() {
            return decision;
        }
        let (snapshot, mut name) = (self.snapshot.load(), name);
        for source in snapshot.source_topics.of(name) {
            let mut allowing = snapshot.index().of_principal(caller.0, resource, false);
            if allowing.any(|acl| {
                matches!(&acl.pattern, Pattern::Literal(own) if own == name)
                    && acl.matches_client(caller.0, caller.1.to_canonical())
                    && acl.matches_operation(operation)
            }) {
                break;
            }
            let of_source = self.decide_whole(caller, operation, (resource, source));
            // A queue that is closed to producers must still pass on its dead letters.
            let is_denied = matches!(&of_source.reason, Reason::Acl(acl) if acl.denies);
            if is_denied && operation != Operation::Write {
                return of_source;
            }
            if decision.is_allowed && !of_source.is_allowed {
                decision = Decision::denied(Reason::NotAllowedOnSource);
            }
            name = source;
        }
        decision
    }

    /// On the topic of an MQTT route with `{user}`, an ACL for all users grants only the user's
    /// subtree. Reading or writing the whole topic needs an ACL that names the user, or Alter.
    fn decide_whole(
        &self,
        caller: (&Principal, IpAddr),
        operation: Operation,
        (resource, name): (ResourceType, &str),
    ) -> Decision {
        let decision = self.decide(caller, operation, (resource, name));
        let is_for_everyone = |acl: &AclBinding| acl.principal == EVERYONE;
        let may_be_confined = decision.is_allowed
            && resource == ResourceType::Topic
            && matches!(operation, Operation::Read | Operation::Write)
            && matches!(&decision.reason, Reason::Acl(acl) if is_for_everyone(acl));
        if !may_be_confined {
            return decision;
        }
        let snapshot = self.snapshot.load();
        if !snapshot.topics_with_subtrees.contains(name) {
            return decision;
        }
        let own = snapshot
            .index()
            .of_principal(caller.0, resource, false)
            .find(|acl| {
                !is_for_everyone(acl)
                    && acl.pattern.covers(name)
                    && acl.matches_client(caller.0, caller.1.to_canonical())
                    && acl.matches_operation(operation)
            });
        if let Some(acl) = own {
            return Decision::allowed(Reason::Acl(acl.clone()));
        }
        let alter = self.decide(caller, Operation::Alter, (resource, name));
        match alter.is_allowed {
            true => alter,
            false => Decision::denied(Reason::OnlySubtree),
        }
    }

    /// Decides by the ACLs of the resource alone.
    fn decide(
        &self,
        (principal, address): (&Principal, IpAddr),
        operation: Operation,
        (resource, name): (ResourceType, &str),
    ) -> Decision {
        if let Some(reason) = self.bypass_reason(principal) {
            return Decision::allowed(reason);
        }
        let snapshot = self.snapshot.load();
        if !snapshot.is_loaded {
            return Decision::denied(Reason::NotLoaded);
        }
        // Such a topic has the messages of a queue whose ACLs do not match its name.
        if resource == ResourceType::Topic && name.starts_with(SavedTopic::PREFIX) {
            let cluster = (ResourceType::Cluster, CLUSTER);
            return self.authorize((principal, address), Operation::Alter, cluster);
        }
        let address = address.to_canonical();
        match snapshot
            .index()
            .evaluate((principal, address), operation, (resource, name))
        {
            AclMatch::Allowed(acl) => Decision::allowed(Reason::Acl(acl)),
            AclMatch::Denied(acl) => Decision::denied(Reason::Acl(acl)),
            AclMatch::NotAllowed => Decision::denied(Reason::NotAllowed),
            AclMatch::NoAcls => self.default_decision(),
        }
    }

    /// Allows what `decision` has refused only for the lack of an ACL, if one of the user's
    /// [permissions](tidelog_broker_metadata::acl::permissions) covers it. `entry` yields the namespace and the name of
    /// the queue or exchange, or `None` if permissions do not apply to the resource.
    pub fn with_permissions<N: AsRef<str>>(
        &self,
        decision: Decision,
        (principal, operation): (&Principal, Operation),
        entry: impl FnOnce() -> Option<(N, N)>,
    ) -> Decision {
        let lacks_acl = matches!(
            decision.reason,
            Reason::NoAcls | Reason::NotAllowed | Reason::NotAllowedOnSource
        );
        if decision.is_allowed || !lacks_acl {
            return decision;
        }
        let Some((namespace, name)) = entry() else {
            return decision;
        };
        let snapshot = self.snapshot.load();
        let rules = snapshot
            .user_rules
            .get_or_init(|| UserRules::of(&snapshot.acls));
        let found = rules.allowing(principal, operation, (namespace.as_ref(), name.as_ref()));
        found.map_or(decision, |acl| Decision::allowed(Reason::Acl(acl.clone())))
    }

    /// Decides whether `principal` may perform `operation` on any resource of this type. An
    /// idempotent producer may obtain a producer ID if it can write to any topic.
    pub fn authorize_any(
        &self,
        (principal, address): (&Principal, IpAddr),
        operation: Operation,
        resource: ResourceType,
    ) -> Decision {
        if let Some(reason) = self.bypass_reason(principal) {
            return Decision::allowed(reason);
        }
        let snapshot = self.snapshot.load();
        if !snapshot.is_loaded {
            return Decision::denied(Reason::NotLoaded);
        }
        let address = address.to_canonical();
        let applies = |acl: &&Arc<AclBinding>| {
            acl.matches_client(principal, address) && acl.matches_operation(operation)
        };
        let index = snapshot.index();
        let denying: Vec<_> = index
            .of_principal(principal, resource, true)
            .filter(applies)
            .collect();
        let mut allowing = index
            .of_principal(principal, resource, false)
            .filter(applies);
        let everything = Pattern::Literal("*".to_owned());
        if let Some(acl) = denying.iter().find(|acl| acl.pattern == everything) {
            return Decision::denied(Reason::Acl((*acl).clone()));
        }
        let is_not_denied = |acl: &&Arc<AclBinding>| !denying.iter().any(|d| covers_all(d, acl));
        match allowing.find(is_not_denied) {
            Some(acl) => Decision::allowed(Reason::Acl(acl.clone())),
            // A wildcard ACL may leave no resource to `allow.everyone.if.no.acl.found`.
            None => self.authorize(
                (principal, address),
                operation,
                (resource, PLACEHOLDER_NAME),
            ),
        }
    }

    fn bypass_reason(&self, principal: &Principal) -> Option<Reason> {
        match self.is_enabled {
            false => Some(Reason::Disabled),
            true => self.is_super_user(principal).then_some(Reason::SuperUser),
        }
    }

    fn default_decision(&self) -> Decision {
        Decision {
            is_allowed: self.allow_if_no_acl,
            reason: Reason::NoAcls,
        }
    }
}

/// Whether the pattern of `one` matches every name that the pattern of `other` matches.
fn covers_all(one: &AclBinding, other: &AclBinding) -> bool {
    match (&one.pattern, &other.pattern) {
        (Pattern::Prefixed(prefix), Pattern::Prefixed(name)) => name.starts_with(prefix),
        (_, Pattern::Prefixed(_)) => false,
        (pattern, Pattern::Literal(name)) => name != "*" && pattern.covers(name),
    }
}

impl Decision {
    fn allowed(reason: Reason) -> Decision {
        Decision {
            is_allowed: true,
            reason,
        }
    }

    fn denied(reason: Reason) -> Decision {
        Decision {
            is_allowed: false,
            reason,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Operation::{Describe, Read, Write};
    use tidelog_broker_metadata::config::Source;

    const HERE: [u8; 4] = [127, 0, 0, 1];

    fn authorizer(set: &[(&str, &str)], acls: &[(&str, &str, Operation, bool)]) -> Authorizer {
        let mut config = BrokerConfig::default();
        for (name, value) in set {
            config.put(name, value, Source::Set).expect("a setting");
        }
        let acl = |(principal, name, operation, denies): &(&str, &str, Operation, bool)| {
            let pattern = match name.strip_suffix("..") {
                Some(prefix) => Pattern::Prefixed(prefix.to_owned()),
                None => Pattern::Literal((*name).to_owned()),
            };
            Arc::new(AclBinding {
                resource: ResourceType::Topic,
                pattern,
                principal: format!("User:{principal}"),
                host: "*".to_owned(),
                operation: *operation,
                denies: *denies,
            })
        };
        let mut image = MetadataImage {
            cluster_id: "c".to_owned(),
            ..Default::default()
        };
        image.access.acls = Arc::new(acls.iter().map(acl).collect());
        let authorizer = Authorizer::of(&config);
        authorizer.on_metadata_update(&image);
        authorizer
    }

    const ON: (&str, &str) = (
        "authorizer.class.name",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    );

    fn is_allowed(authorizer: &Authorizer, user: &str, operation: Operation, topic: &str) -> bool {
        let client = (&Principal::named(user), HERE.into());
        let resource = (ResourceType::Topic, topic);
        authorizer.authorize(client, operation, resource).is_allowed
    }

    #[test]
    fn no_acl_of_topics_opens_the_messages_that_a_standby_has_saved() {
        let settings = [ON, ("super.users", "User:root")];
        let authorizer = authorizer(&settings, &[("ann", "*", Read, false)]);
        let saved = SavedTopic::default().name();
        assert!(is_allowed(&authorizer, "ann", Read, "jobs"));
        assert!(!is_allowed(&authorizer, "ann", Read, &saved));
        assert!(is_allowed(&authorizer, "root", Read, &saved));
    }

    #[test]
    fn precedence_is_super_user_deny_allow_default() {
        let acls = [
            ("ann", "a", Read, false),
            ("*", "a", Write, true),
            ("ann", "a", Write, false),
        ];
        let supers = ("super.users", "User:root;User:CN=a,O=b");
        let strict = authorizer(&[ON, supers], &acls);
        assert!(is_allowed(&strict, "ann", Read, "a") && is_allowed(&strict, "ann", Describe, "a"));
        assert!(
            !is_allowed(&strict, "ann", Write, "a"),
            "a deny ACL takes precedence"
        );
        assert!(
            is_allowed(&strict, "root", Write, "a") && is_allowed(&strict, "CN=a,O=b", Write, "a")
        );
        assert!(!is_allowed(&strict, "ann", Read, "b") && !is_allowed(&strict, "bob", Read, "a"));

        let lenient = ("allow.everyone.if.no.acl.found", "true");
        let lenient = authorizer(&[ON, lenient], &acls);
        assert!(is_allowed(&lenient, "bob", Read, "b") && !is_allowed(&lenient, "bob", Read, "a"));
        assert!(
            is_allowed(&authorizer(&[], &acls), "bob", Write, "a"),
            "authorization is disabled"
        );
    }

    #[test]
    fn only_super_users_are_allowed_until_acls_are_loaded() {
        let mut config = BrokerConfig::default();
        for (name, value) in [
            ON,
            ("super.users", "User:root"),
            ("allow.everyone.if.no.acl.found", "true"),
        ] {
            config.put(name, value, Source::Set).expect("a setting");
        }
        let authorizer = Authorizer::of(&config);
        assert!(
            is_allowed(&authorizer, "root", Read, "a")
                && !is_allowed(&authorizer, "ann", Read, "a")
        );
    }

    #[test]
    fn allow_everyone_grants_any_write_unless_a_wildcard_acl_exists() {
        let lenient = ("allow.everyone.if.no.acl.found", "true");
        let any = |acls: &[(&str, &str, Operation, bool)]| {
            let client = (&Principal::named("ann"), HERE.into());
            let decision =
                authorizer(&[ON, lenient], acls).authorize_any(client, Write, ResourceType::Topic);
            decision.is_allowed
        };
        assert!(any(&[]) && any(&[("bob", "a", Write, false)]));
        assert!(!any(&[("bob", "*", Write, false)]));
    }

    #[test]
    fn authorize_any_needs_one_writable_topic() {
        let any = |acls: &[(&str, &str, Operation, bool)]| {
            let client = (&Principal::named("ann"), HERE.into());
            let authorizer = authorizer(&[ON], acls);
            let decision = authorizer.authorize_any(client, Write, ResourceType::Topic);
            decision.is_allowed
        };
        assert!(!any(&[]) && !any(&[("bob", "a", Write, false)]));
        assert!(!any(&[("ann", "a", Read, false)]));
        assert!(any(&[("ann", "a", Write, false)]));
        assert!(any(&[
            ("ann", "*", Write, false),
            ("ann", "a..", Write, true)
        ]));
        assert!(!any(&[
            ("ann", "a", Write, false),
            ("*", "a..", Write, true)
        ]));
        assert!(!any(&[
            ("ann", "ab..", Write, false),
            ("*", "a..", Write, true)
        ]));
        assert!(!any(&[("ann", "a", Write, false), ("*", "*", Write, true)]));
    }
}
