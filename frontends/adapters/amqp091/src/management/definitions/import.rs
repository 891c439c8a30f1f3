//! Imports a definitions file. The import deletes nothing, and replaces only policies, permissions
//! and the settings of virtual hosts.
//!
//! Each section is first compared with the catalog, and then its changes are applied. A dry run
//! omits the second step, so it does not find the errors that only the core detects, such as
//! missing permissions.

use super::report::Report;
use super::users::UserPlan;
use super::{OPERATOR_POLICY, permissions, restrictions};
use crate::arguments::QueueType;
use crate::management::bindings::{self, BindingBody};
use crate::management::exchanges::{self, ExchangeBody};
use crate::management::json::{check_short, extend};
use crate::management::policies::{self, PolicyBody};
use crate::management::queues::{self, QueueBody};
use crate::management::request::{Call, checked};
use crate::management::response::ApiError;
use crate::management::users::administrator;
use crate::management::vhosts::VhostBody;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, HashMap, HashSet};
use tidelog_messaging::Table;
use tidelog_messaging::catalog::{
    BUILT_IN_EXCHANGES, Destination, Exchange, Policy, QueueDefinition, QueueId,
};
use tidelog_messaging::routing::{Router, Target};

/// The sections in the order of their import, in which policies precede the queues that they apply
/// to.
const SECTIONS: [&str; 6] = [
    "vhosts",
    "policies",
    OPERATOR_POLICIES,
    "exchanges",
    "queues",
    "bindings",
];
/// The name of the section for operator policies, which a file lists among its `parameters`.
const OPERATOR_POLICIES: &str = "operator_policies";
const ACCESS_SECTIONS: [&str; 2] = ["users", "permissions"];
/// The global parameters that only identify the exporting cluster. Every export has some of them.
const IDENTITY_PARAMETERS: [&str; 3] = ["cluster_name", "cluster_tags", "internal_cluster_id"];
const WITHOUT_ACCESS: &str = "With --with-access (over HTTP, ?with_access=true), the import also \
    creates the users with their password hashes and tags, and grants their permissions in full.";
const NOT_ENFORCED: &str = "Authorization is disabled, so the permissions are stored but not \
    enforced. Set authorizer.class.name on the brokers to enforce them.";
const CHANGES_IN_FLIGHT_MAX: usize = 16;
const ENTRIES_MAX: usize = 500_000;

/// A namespace and a name.
type Key = (String, String);
/// A change that has yet to be applied. It resolves to whether it changed the catalog.
type Change<'a> = BoxFuture<'a, Result<bool, ApiError>>;
/// The change that an entry needs, or `None` if the catalog already matches the entry.
pub type Planned<'a> = Result<Option<Change<'a>>, ApiError>;

/// The catalog with the entries that have been planned so far.
struct Plan<'a> {
    call: &'a Call,
    /// The virtual hosts, with their attributes.
    vhosts: BTreeMap<String, Table>,
    users: UserPlan<'a>,
    /// The policies, described as in a file so that the widths of integers do not matter in a
    /// comparison. The flag in the key says whether the policy is an operator policy, and the flag
    /// in the value says whether it applies to streams.
    policies: HashMap<(Key, bool), (Value, bool)>,
    changed_policies: Vec<Policy>,
    bindings: HashSet<String>,
    exchanges: HashMap<Key, Exchange>,
    queues: HashMap<Key, QueueDefinition>,
    report: Report,
}

/// Imports a file, and returns the report. If `vhost` is given, all entries go into that virtual
/// host.
pub async fn import(
    call: &Call,
    file: Map<String, Value>,
    vhost: Option<&str>,
) -> Result<Value, ApiError> {
    let (is_dry_run, with_access) = (call.flag("dry_run")?, call.flag("with_access")?);
    let mut file = sections(file, vhost)?;
    if with_access {
        administrator(call).await?;
    }
    let mut plan = Plan::load(call, vhost).await?;
    restrictions::select(call, &mut file, &mut plan.report)?;
    let has_entries = |section: &&str| file.get(*section).is_some_and(|it| !it.is_empty());
    if ACCESS_SECTIONS.iter().any(has_entries) {
        let is_enforced = call.core().is_authorization_enabled();
        plan.report
            .notes
            .extend((!with_access).then_some(WITHOUT_ACCESS));
        plan.report
            .notes
            .extend((with_access && !is_enforced).then_some(NOT_ENFORCED));
    }
    let of_access = ACCESS_SECTIONS.into_iter().filter(|_| with_access);
    for section in SECTIONS.into_iter().chain(of_access) {
        let entries = file.remove(section).unwrap_or_default();
        for chunk in entries.chunks(1024) {
            plan.apply(section, chunk, is_dry_run).await?;
            tokio::task::yield_now().await;
        }
    }
    let mut report = plan.report;
    if is_dry_run {
        report.shortened = crate::management::policies::shortened_by(
            call.core(),
            &call.user,
            plan.changed_policies,
        );
    }
    let entries = plan.exchanges.into_keys().chain(plan.queues.into_keys());
    let catalog = (plan.vhosts.into_keys().collect(), entries.collect());
    // The sections `permissions` and `users` remain in the file only if `with_access` is not set.
    let granted = file.remove("permissions").unwrap_or_default();
    permissions::import(call, &granted, catalog, is_dry_run, &mut report).await?;
    report_users(call, &file.remove("users").unwrap_or_default(), &mut report);
    let mut rest: Vec<_> = file.into_iter().collect();
    rest.sort_by(|a, b| a.0.cmp(&b.0));
    for (section, entries) in rest {
        for entry in &entries {
            report.skip(&section, entry, "this section is not supported");
        }
    }
    Ok(report.describe(is_dry_run))
}

/// Returns the lists of the file by name. The file's other fields only describe the exporting
/// broker.
fn sections(
    mut file: Map<String, Value>,
    vhost: Option<&str>,
) -> Result<HashMap<String, Vec<Value>>, ApiError> {
    let mut sections = HashMap::new();
    // RabbitMQ's export of one virtual host has that host's settings at the top level.
    if let Some(metadata) = file
        .get("metadata")
        .filter(|it| vhost.is_some() && it.is_object())
    {
        let entry = json!([{"metadata": metadata, "limits": file.get("limits")}]);
        file.entry("vhosts").or_insert(entry);
        file.remove("limits");
    }
    for (name, value) in file {
        let is_known = SECTIONS.contains(&name.as_str()) || name == "permissions";
        let Value::Array(mut entries) = value else {
            if is_known {
                return Err(ApiError::invalid(format!("'{name}' must be a list")));
            }
            continue;
        };
        let is_of_access =
            ACCESS_SECTIONS.contains(&&*name) || name == restrictions::TOPIC_PERMISSIONS;
        if let Some(vhost) = vhost.filter(|_| !is_of_access) {
            let field = if name == "vhosts" { "name" } else { "vhost" };
            for entry in entries.iter_mut().filter_map(Value::as_object_mut) {
                entry.insert(field.to_owned(), vhost.into());
            }
        }
        sections.insert(name, entries);
    }
    if let Some(parameters) = sections.get_mut("global_parameters") {
        parameters.retain(|entry| {
            !IDENTITY_PARAMETERS
                .iter()
                .any(|name| entry["name"] == *name)
        });
    }
    if let Some(parameters) = sections.get_mut("parameters") {
        let policies = parameters.extract_if(.., |entry| entry["component"] == OPERATOR_POLICY);
        let policies = Vec::from_iter(policies.map(operator_policy));
        sections.insert(OPERATOR_POLICIES.to_owned(), policies);
    }
    match sections.values().map(Vec::len).sum::<usize>() {
        _ if sections.is_empty() => Err(ApiError::invalid("this is not a definitions file")),
        0..=ENTRIES_MAX => Ok(sections),
        _ => Err(ApiError::invalid(format!(
            "a definitions file may have at most {ENTRIES_MAX} entries"
        ))),
    }
}

/// Converts a runtime parameter to the form of a policy.
fn operator_policy(parameter: Value) -> Value {
    let mut policy = json!({});
    extend(&mut policy, as_object(&parameter["value"]));
    policy["definition"] = as_object(&policy["definition"]);
    extend(
        &mut policy,
        json!({"vhost": parameter["vhost"], "name": parameter["name"]}),
    );
    policy
}

/// Converts a list of pairs to an object, because some versions of RabbitMQ export objects in that
/// form.
fn as_object(value: &Value) -> Value {
    match Vec::<(String, Value)>::deserialize(value) {
        Ok(pairs) => Value::Object(pairs.into_iter().collect()),
        Err(_) => value.clone(),
    }
}

fn report_users(call: &Call, users: &[Value], report: &mut Report) {
    let existing = call.core().users(&call.user);
    for user in users {
        let name = user["name"].as_str().unwrap_or_default().to_owned();
        if existing.binary_search(&name).is_err() {
            report.users_needing_password.push(name);
        }
        let tags = &user["tags"];
        if tags.as_array().is_some_and(|tags| !tags.is_empty())
            || tags.as_str().is_some_and(|tags| !tags.is_empty())
        {
            report.skip("users", user, format!("the tags {tags} need --with-access"));
        }
    }
}

pub fn text<'e>(entry: &'e Value, field: &str) -> Result<&'e str, ApiError> {
    let missing = || ApiError::invalid(format!("the entry has no '{field}'"));
    entry[field].as_str().ok_or_else(missing)
}

pub fn body<'e, T: Deserialize<'e>>(entry: &'e Value) -> Result<T, ApiError> {
    T::deserialize(entry).map_err(|error| ApiError::invalid(error.to_string()))
}

impl<'a> Plan<'a> {
    async fn load(call: &'a Call, vhost: Option<&str>) -> Result<Plan<'a>, ApiError> {
        let (core, clients) = (call.core(), call.enter_each(vhost).await?);
        let mut plan = Plan {
            call,
            vhosts: BTreeMap::new(),
            users: UserPlan::load(call),
            policies: HashMap::new(),
            changed_policies: Vec::new(),
            bindings: HashSet::new(),
            exchanges: HashMap::new(),
            queues: HashMap::new(),
            report: Report::default(),
        };
        for client in &clients {
            let key = |name: &str| (client.namespace.clone(), name.to_owned());
            let attributes = core.namespace_attributes(&client.namespace);
            plan.vhosts.insert(client.namespace.clone(), attributes);
            for policy in core.policies(client) {
                let described = (policies::describe(&policy), policy.applies_to_streams);
                plan.policies
                    .insert((key(&policy.name), policy.is_operator), described);
            }
            for exchange in core.exchanges(client) {
                let key = key(&exchange.name);
                plan.exchanges.insert(key, (*exchange).clone());
            }
            for queue in queues::visible(call, std::slice::from_ref(client)) {
                let key = key(&queue.definition.name);
                plan.queues.insert(key, queue.definition.clone());
            }
            for binding in core.bindings(client) {
                let described = bindings::describe_definition(&binding);
                plan.bindings.insert(described.to_string());
            }
        }
        Ok(plan)
    }

    async fn apply(
        &mut self,
        section: &'static str,
        entries: &[Value],
        is_dry_run: bool,
    ) -> Result<(), ApiError> {
        let (mut changed, mut changes) = (Vec::new(), Vec::new());
        for entry in entries {
            let planned = match section {
                "vhosts" => self.vhost(entry),
                "policies" | OPERATOR_POLICIES => self.policy(section, entry),
                "users" => self.users.user(entry, &mut self.report),
                "permissions" => (self.key(entry, "user"))
                    .and_then(|key| self.users.permission(entry, key, &mut self.report)),
                "exchanges" => self.exchange(entry),
                "queues" => self.queue(entry),
                _ => self.binding(entry),
            };
            match planned {
                Ok(Some(change)) if !is_dry_run => {
                    changed.push(entry);
                    changes.push(change);
                }
                other => {
                    let result = other.map(|change| change.is_some());
                    self.report.record(section, entry, result)?;
                }
            }
        }
        let mut results = stream::iter(changes)
            .buffered(CHANGES_IN_FLIGHT_MAX)
            .boxed();
        for entry in changed {
            if let Some(result) = results.next().await {
                self.report.record(section, entry, result)?;
            }
        }
        Ok(())
    }

    /// Returns the entry's virtual host, which must exist, and the text of the field that `name`
    /// names.
    fn key(&self, entry: &Value, name: &str) -> Result<Key, ApiError> {
        let vhost = text(entry, "vhost")?;
        if !self.vhosts.contains_key(vhost) {
            return Err(ApiError::not_found(format!("no vhost '{vhost}'")));
        }
        Ok((vhost.to_owned(), text(entry, name)?.to_owned()))
    }

    fn vhost(&mut self, entry: &Value) -> Planned<'a> {
        let (call, name) = (self.call, text(entry, "name")?);
        check_short("a name", name)?;
        // RabbitMQ exports the settings in `metadata`, and sometimes beside it too.
        let mut settings = entry.clone();
        extend(&mut settings, entry["metadata"].clone());
        let current = self.vhosts.get(name).cloned();
        let attributes =
            body::<VhostBody>(&settings)?.attributes(current.as_ref().unwrap_or(&Table::new()))?;
        if as_object(&entry["limits"])
            .as_object()
            .is_some_and(|limits| !limits.is_empty())
        {
            self.report.skip(
                "vhosts",
                entry,
                "the limits of a virtual host are not supported",
            );
        }
        if current.as_ref() == Some(&attributes) {
            return Ok(None);
        }
        self.vhosts.insert(name.to_owned(), attributes.clone());
        if current.is_none() {
            self.add_built_in_exchanges(name);
        }
        let client = call.client(name);
        let declare = async move {
            let declared = call.core().declare_namespace(&client, attributes).await;
            checked(&client, declared).map(|is_new| is_new || current.is_some())
        };
        Ok(Some(declare.boxed()))
    }

    fn add_built_in_exchanges(&mut self, name: &str) {
        for (built_in, kind) in BUILT_IN_EXCHANGES {
            let exchange = Exchange {
                namespace: name.to_owned(),
                name: built_in.to_owned(),
                kind,
                ..Exchange::default()
            };
            let key = (name.to_owned(), built_in.to_owned());
            self.exchanges.insert(key, exchange);
        }
    }

    fn policy(&mut self, section: &str, entry: &Value) -> Planned<'a> {
        let (call, key) = (self.call, self.key(entry, "name")?);
        let (mut body, is_operator) = (body::<PolicyBody>(entry)?, section == OPERATOR_POLICIES);
        for unsupported in body.take_unsupported(is_operator) {
            let reason = format!("the policy key '{unsupported}' is not supported");
            self.report.skip(section, entry, reason);
        }
        let (client, policy) = (
            call.client(&key.0),
            body.policy((&key.0, &key.1), is_operator)?,
        );
        let described = (policies::describe(&policy), policy.applies_to_streams);
        if self.policies.insert((key, is_operator), described.clone()) == Some(described) {
            return Ok(None);
        }
        self.changed_policies.push(policy.clone());
        let set = async move {
            checked(&client, call.core().set_policy(&client, policy).await).map(|()| true)
        };
        Ok(Some(set.boxed()))
    }

    fn exchange(&mut self, entry: &Value) -> Planned<'a> {
        let (call, key) = (self.call, self.key(entry, "name")?);
        let declaration = body::<ExchangeBody>(entry)?.declaration(&key.1)?;
        if let Some(existing) = self.exchanges.get(&key) {
            declaration.check_equivalent(existing)?;
            return Ok(None);
        }
        let (client, exchange) = (call.client(&key.0), declaration.definition(&key.0)?);
        self.exchanges.insert(key, exchange);
        let declare = async move { exchanges::declare(call, &client, &declaration).await };
        Ok(Some(declare.boxed()))
    }

    fn queue(&mut self, entry: &Value) -> Planned<'a> {
        let (call, key) = (self.call, self.key(entry, "name")?);
        let declaration = body::<QueueBody>(entry)?.declaration(&key.1)?;
        let default_type = QueueType::default_of(&self.vhosts[&key.0]);
        if let Some(existing) = self.queues.get(&key) {
            declaration.check_redeclaration(existing, default_type)?;
            return Ok(None);
        }
        let client = call.client(&key.0);
        self.queues.insert(
            key,
            declaration.with_default(default_type).definition(&client)?,
        );
        let declare = async move { queues::declare(call, &client, &declaration).await };
        Ok(Some(declare.boxed()))
    }

    fn binding(&mut self, entry: &Value) -> Planned<'a> {
        let call = self.call;
        let (source, target) = (self.key(entry, "source")?, self.key(entry, "destination")?);
        let name = target.1.clone();
        let kind = text(entry, "destination_type")?;
        let destination = match kind {
            "queue" if self.queues.contains_key(&target) => Destination::Queue(name),
            "exchange" if self.exchanges.contains_key(&target) => Destination::Exchange(name),
            _ => return Err(ApiError::not_found(format!("no {kind} '{name}'"))),
        };
        let binding = body::<BindingBody>(entry)?.binding(&source.0, &source.1, destination)?;
        let missing = || ApiError::not_found(format!("no exchange '{}'", source.1));
        let exchange = self.exchanges.get(&source).ok_or_else(missing)?;
        let any_target = Target::Queue(QueueId::default());
        let suits = Router::new(exchange.kind).bind(any_target, &binding.key, &binding.arguments);
        suits.map_err(ApiError::invalid)?;
        let described = bindings::describe_definition(&binding);
        if !self.bindings.insert(described.to_string()) {
            return Ok(None);
        }
        let client = call.client(&source.0);
        let bind = async move {
            checked(&client, call.core().bind(&client, binding).await).map(|()| true)
        };
        Ok(Some(bind.boxed()))
    }
}
