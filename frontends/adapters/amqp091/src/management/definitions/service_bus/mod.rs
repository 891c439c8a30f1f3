//! Imports the `Config.json` of Azure's Service Bus emulator. Existing entities get the file's
//! settings, and none is deleted.

mod config;
mod syntax;

pub use config::is_config;
pub use syntax::to_plain_json;

use super::report::Report;
use crate::management::request::{Call, checked};
use crate::management::response::ApiError;
use config::{Content, Entry};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use syntax::Ignored;
use tidelog_amqp_base::service_bus::{
    CREATED_AT, DEFAULT_RULE, DETECTS_REPEATED_FORWARDS, EntityKind, Rule, UPDATED_AT, check_name,
    dead_letter_definition, declare_topic_exchange, detect_repeated_forwards, only_match,
    set_attribute, subscription_queue,
};
use tidelog_messaging::catalog::{Binding, DEFAULT_NAMESPACE, Protocol, QueueDefinition, Role};
use tidelog_messaging::{Client, Error, Messaging, Result};

/// The catalog entries that one entity of the file needs.
struct Entity {
    own: QueueDefinition,
    /// The queues that receive the entity's dead letters.
    targets: Vec<QueueDefinition>,
    rules: Vec<Binding>,
}

/// The known spellings of each name, by its lower-case form, because Service Bus ignores case.
#[derive(Default)]
struct Spellings(BTreeMap<String, BTreeSet<String>>);

impl Spellings {
    fn add(&mut self, name: &str) {
        self.0
            .entry(name.to_ascii_lowercase())
            .or_default()
            .insert(name.to_owned());
    }

    fn contains(&self, name: &str) -> bool {
        self.0.contains_key(&name.to_ascii_lowercase())
    }

    /// Returns the known spelling of the name if there is exactly one, and otherwise the name
    /// itself.
    fn resolve(&self, name: &str) -> String {
        let known = self.0.get(&name.to_ascii_lowercase()).and_then(only_match);
        known.map_or(name, String::as_str).to_owned()
    }
}

/// Returns the name of each entry's queue, and adds it to `spellings`. An entry whose name is
/// invalid or repeated loses its content.
fn name_queues(entries: &mut [Entry], spellings: &mut Spellings) -> Vec<String> {
    let (mut names, mut seen) = (Vec::new(), BTreeSet::new());
    for entry in entries {
        entry.topic = spellings.resolve(&entry.topic);
        let name = spellings.resolve(&match entry.kind {
            EntityKind::Subscription => subscription_queue(&entry.topic, &entry.name),
            _ => entry.name.clone(),
        });
        if !seen.insert(name.clone()) {
            entry.content = Err("the file has another entity of this name, in any case".to_owned());
        } else if !spellings.contains(&name)
            && let Err(reason) = check_name(&entry.name, &name)
        {
            entry.content = Err(reason);
        }
        spellings.add(&name);
        names.push(name);
    }
    names
}

fn entity(entry: Entry, name: &str, spellings: &Spellings) -> Result<Entity> {
    let Content {
        mut properties,
        rules,
    } = entry.content.map_err(Error::Invalid)?;
    let targets = [
        &mut properties.forward_to,
        &mut properties.forward_dead_letters_to,
    ];
    for target in targets.into_iter().flatten() {
        *target = spellings.resolve(target);
        if target == name {
            let reason = "an entity cannot forward messages to itself";
            return Err(Error::Invalid(reason.to_owned()));
        }
    }
    let own = properties.definition(entry.kind, name, &entry.topic);
    let mut targets =
        Vec::from_iter((entry.kind != EntityKind::Topic).then(|| dead_letter_definition(name)));
    let plain = |name| QueueDefinition {
        name,
        ..QueueDefinition::default()
    };
    targets.extend(properties.forward_dead_letters_to.map(plain));
    let binding = |(key, rule): (String, Rule)| rule.binding((&entry.topic, name), &key);
    let rules = rules.into_iter().map(binding).collect::<Result<_>>()?;
    Ok(Entity {
        own,
        targets,
        rules,
    })
}

/// Completes the entities that other entities forward messages or dead letters to.
fn connect(entities: Vec<&mut Entity>) {
    let names = BTreeSet::from_iter(entities.iter().map(|entity| entity.own.name.clone()));
    let forwardings = entities
        .iter()
        .filter_map(|entity| entity.own.settings.forwarding.as_ref());
    let targets = BTreeSet::from_iter(forwardings.map(|forwarding| forwarding.parameters.clone()));
    for entity in entities {
        // A target that is itself an entity of the file is not created as a plain queue, which
        // would take that entity's name. Dead letters wait until the entity exists.
        entity
            .targets
            .retain(|target| !names.contains(&target.name));
        let is_target = !entity.rules.is_empty() || targets.contains(&entity.own.name);
        if is_target {
            detect_repeated_forwards(&mut entity.own);
        }
    }
}

pub async fn import(
    call: &Call,
    file: &serde_json::Map<String, Json>,
    vhost: Option<&str>,
) -> std::result::Result<Json, ApiError> {
    let (client, is_dry_run) = (
        call.enter(vhost.unwrap_or(DEFAULT_NAMESPACE)).await?,
        call.flag("dry_run")?,
    );
    let (core, mut ignored, mut spellings) =
        (call.core(), Ignored::default(), Spellings::default());
    let client = Client {
        protocol: Protocol::ServiceBus,
        ..client
    };
    let mut entries = config::read(file, &mut ignored).map_err(ApiError::invalid)?;
    for queue in core.queues(&client) {
        spellings.add(&queue.definition.name);
    }
    let names = name_queues(&mut entries, &mut spellings);
    let mut all = Vec::from_iter(
        entries
            .into_iter()
            .zip(names)
            .map(|(entry, name)| (entry.kind, entity(entry, &name, &spellings), name)),
    );
    let entities = all
        .iter_mut()
        .filter_map(|(_, entity, _)| entity.as_mut().ok());
    connect(entities.collect());
    let (mut report, mut bindings) = (Report::default(), core.bindings(&client));
    bindings.sort_by(|a, b| a.destination.cmp(&b.destination));
    let subject = |name: &str| json!({"name": name, "vhost": client.namespace});
    for (kind, entity, name) in all {
        let result = match entity {
            Ok(entity) => checked(
                &client,
                apply((core, &client), entity, &bindings, is_dry_run).await,
            ),
            Err(reason) => Err(ApiError::invalid(reason.to_string())),
        };
        let section = match kind {
            EntityKind::Queue => "queues",
            EntityKind::Topic => "topics",
            EntityKind::Subscription => "subscriptions",
        };
        report.record(section, &subject(&name), result)?;
    }
    for (name, reason) in ignored.into_list() {
        report.skip("names", &subject(&name), reason);
    }
    Ok(report.describe(is_dry_run))
}

/// Copies to `wanted` the values that the broker and the administration API have recorded for an
/// existing entity.
fn inherit(wanted: &mut QueueDefinition, earlier: &QueueDefinition) {
    if let Some(forwarding) = &mut wanted.settings.forwarding {
        let earlier = earlier.settings.forwarding.as_ref();
        forwarding.owner = earlier.and_then(|earlier| earlier.owner.clone());
    }
    if earlier.attribute(DETECTS_REPEATED_FORWARDS).is_some() {
        detect_repeated_forwards(wanted);
    }
    for name in [CREATED_AT, UPDATED_AT] {
        set_attribute(wanted, name, earlier.attribute(name).cloned());
    }
}

/// Brings the catalog in line with the entity, unless this is a dry run, and returns whether they
/// differed. `bindings` must be sorted by destination.
async fn apply(
    (core, client): (&dyn Messaging, &Client),
    mut entity: Entity,
    bindings: &[Binding],
    is_dry_run: bool,
) -> Result<bool> {
    let mut wanted = entity.own;
    let current = match core.queue(client, &wanted.name).await {
        Err(Error::NotFound { .. }) => None,
        found => Some(found?),
    };
    let earlier = current.as_ref().map(|queue| &queue.definition);
    let is_topic = |queue: &QueueDefinition| queue.role == Role::ServiceBusTopic;
    if earlier.is_some_and(|earlier| is_topic(earlier) != is_topic(&wanted)) {
        return Err(Error::Invalid(
            "a queue and a topic cannot have the same name".to_owned(),
        ));
    }
    if let Some(earlier) = earlier {
        inherit(&mut wanted, earlier);
    }
    let named_like = |rule: &Binding| {
        let from =
            &bindings[bindings.partition_point(|other| other.destination < rule.destination)..];
        from.iter()
            .take_while(|other| other.destination == rule.destination)
            .find(|other| (&other.source, &other.key) == (&rule.source, &rule.key))
    };
    let default = entity.rules.first().map(|rule| Binding {
        key: DEFAULT_RULE.to_owned(),
        ..rule.clone()
    });
    let has_default = entity.rules.iter().any(|rule| rule.key == DEFAULT_RULE);
    let obsolete = default
        .filter(|_| !has_default)
        .and_then(|rule| named_like(&rule).cloned());
    entity
        .rules
        .retain(|rule| named_like(rule).map(Rule::of) != Some(Rule::of(rule)));
    let is_changed = obsolete.is_some()
        || !entity.rules.is_empty()
        || earlier
            .is_none_or(|e| (&e.settings, &e.attributes) != (&wanted.settings, &wanted.attributes));
    if is_dry_run {
        return Ok(is_changed);
    }
    if current.is_none() {
        core.check_declaration(client, wanted.clone()).await?;
    }
    if is_topic(&wanted) {
        declare_topic_exchange(core, client, &wanted.name).await?;
    }
    for queue in entity.targets.into_iter().chain([wanted.clone()]) {
        core.declare_queue(client, queue).await?;
    }
    if let Some(current) = &current
        && !core
            .update_queue(client, current, wanted.settings, wanted.attributes)
            .await?
    {
        return Err(Error::Invalid(
            "the entity was changed during the import".to_owned(),
        ));
    }
    for rule in entity.rules {
        let replaced = named_like(&rule).cloned();
        core.bind(client, rule).await?;
        if let Some(replaced) = replaced {
            core.unbind(client, replaced).await?;
        }
    }
    if let Some(rule) = obsolete {
        core.unbind(client, rule).await?;
    }
    Ok(is_changed)
}
