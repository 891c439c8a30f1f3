//! The catalog's part of the [definitions](crate::metadata::definitions) that a standby copies.
//!
//! A copied queue has an id of its own, and keeps that of its origin as its `original_id`. Its
//! topic is a mirror, which only the link creates and deletes. No change here touches a queue on
//! another topic.

use super::Catalog;
use super::apply::{EXCHANGES_MAX, NAMESPACES_MAX, QUEUES_MAX, check_count, delete_namespace};
use super::backup::is_exported;
use super::commands::{DeletePolicy, DocumentRecord, NamespaceRecord, Refusal};
use super::policy::check_settings;
use super::records::Stored as _;
use super::records::{BindingRecord, ExchangeRecord, PolicyRecord, QueueRecord};
use crate::metadata::image::MetadataImage;
use prost::Message;
use std::sync::Arc;
use tidelog_messaging::catalog::{
    DEFAULT_NAMESPACE, Queue, QueueId, QueueKind, is_built_in_exchange, namespace_prefix,
};
use tidelog_messaging::record::decode_table;
use tidelog_messaging::routing::Target;
use tidelog_proto_link::{Definition, DefinitionKind, digest};

/// The largest original id that is accepted. A larger id is not genuine, and must not use up the
/// catalog's ids.
const ORIGINAL_ID_MAX: u64 = 1 << 48;

type Applied = Result<(), String>;

/// Returns the id that identifies a queue in all clusters that have a copy of it.
pub fn original_id(queue: &Queue) -> u64 {
    queue.original_id.unwrap_or(queue.id).0
}

fn within(namespace: &str, name: String) -> String {
    match namespace {
        DEFAULT_NAMESPACE => name,
        _ => format!("{name} in namespace {namespace:?}"),
    }
}

pub fn export(catalog: &Catalog) -> Vec<Definition> {
    let mut all = Vec::new();
    let mut add = |kind, name, value: Vec<u8>| all.push(Definition::new(kind, name, value));
    for (name, namespace) in catalog.namespaces.iter() {
        if &**name != DEFAULT_NAMESPACE || !namespace.attributes.is_empty() {
            let record = NamespaceRecord {
                name: name.to_string(),
                attributes: namespace.attributes.clone(),
            };
            let value = record.encode_to_vec();
            add(DefinitionKind::Namespace, format!("{name:?}"), value);
        }
        for policy in namespace.policies.iter() {
            let owner = if policy.is_operator {
                " of the operator"
            } else {
                ""
            };
            let label = within(name, format!("{:?}{owner}", policy.name));
            let value = PolicyRecord::of(policy).encode_to_vec();
            add(DefinitionKind::Policy, label, value);
        }
        for exchange in namespace.declared_exchanges() {
            let label = within(name, format!("{:?}", exchange.name));
            let value = namespace.exchange_record(exchange).encode_to_vec();
            add(DefinitionKind::Exchange, label, value);
        }
        for binding in catalog.binding_records(name) {
            let queue = catalog.queue(name, &binding.destination);
            if binding.is_to_exchange || queue.is_some_and(|queue| is_exported(queue)) {
                let label = within(name, binding_label(&binding));
                add(DefinitionKind::Binding, label, binding.encode_to_vec());
            }
        }
    }
    for queue in catalog.queues().filter(|queue| is_exported(queue)) {
        let label = match &queue.definition.kind {
            QueueKind::Forwarder { exchange } => format!("of exchange {exchange:?}"),
            _ => format!("{:?}", queue.definition.name),
        };
        let label = within(&queue.definition.namespace, label);
        add(
            DefinitionKind::Queue,
            label,
            portable(queue).encode_to_vec(),
        );
    }
    for document in catalog.documents.iter() {
        let record = DocumentRecord {
            version: 0,
            ..document.clone()
        };
        let label = format!("{:?}", document.name);
        add(DefinitionKind::Document, label, record.encode_to_vec());
    }
    all
}

pub(super) fn binding_label(binding: &BindingRecord) -> String {
    let BindingRecord {
        source,
        destination,
        key,
        arguments,
        ..
    } = binding;
    let kind = match binding.is_to_exchange {
        true => "exchange",
        false => "queue",
    };
    let label = format!("from {source:?} to {kind} {destination:?} with key {key:?}");
    match decode_table(arguments.clone()).is_empty() {
        true => label,
        false => format!("{label} and arguments {:016x}", digest([&arguments[..]])),
    }
}

fn portable(queue: &Queue) -> QueueRecord {
    let mut record = QueueRecord::of(queue);
    (record.id, record.original_id) = (0, Some(original_id(queue)));
    // Until its progress is copied, a subscription must not start at the end of the log.
    if let Some(subscription) = &mut record.subscription {
        subscription.first_partitions = 0;
    }
    record
}

/// Decodes the value of a definition.
///
/// # Errors
/// Fails if the value is malformed.
pub fn decode<T: Message + Default>(definition: &Definition) -> Result<T, String> {
    T::decode(definition.value.clone()).map_err(|error| format!("it is malformed: {error}"))
}

/// Returns whether two definitions of one name describe different queues.
pub fn replaces_queue(stored: &Definition, wanted: &Definition) -> bool {
    let id = |it| {
        decode::<QueueRecord>(it)
            .ok()
            .map(|queue| queue.original_id)
    };
    stored.kind() == DefinitionKind::Queue && id(stored) != id(wanted)
}

fn explain((refusal, detail): (Refusal, String)) -> String {
    match refusal {
        Refusal::NoNamespace => format!("namespace {detail:?} is not copied"),
        Refusal::NoQueue => format!("queue {detail:?} is not copied"),
        Refusal::NoExchange => format!("exchange {detail:?} is not copied"),
        _ => detail,
    }
}

/// Applies the change of one copied definition.
///
/// # Errors
/// Returns the reason why the change cannot be applied now.
pub fn apply(image: &mut MetadataImage, change: &Definition) -> Applied {
    let (catalog, is_removed) = (&mut image.catalog, change.is_removed);
    match change.kind() {
        DefinitionKind::Namespace => copy_namespace(image, decode(change)?, is_removed),
        DefinitionKind::Policy => {
            let record: PolicyRecord = decode(change)?;
            let applied = match is_removed {
                true => catalog.delete_policy(&DeletePolicy {
                    namespace: record.namespace,
                    name: record.name,
                    now_ms: 0,
                    is_operator: record.is_operator,
                }),
                false => catalog.set_policy(record.entry(), 0),
            };
            applied.map(drop).map_err(explain)
        }
        DefinitionKind::Exchange => copy_exchange(catalog, &decode(change)?, is_removed),
        DefinitionKind::Queue => {
            copy_queue(image, decode::<QueueRecord>(change)?.entry(), is_removed)
        }
        DefinitionKind::Binding => {
            let binding: BindingRecord = decode(change)?;
            // An exchange that is deleted with its last binding is not removed here, because it has
            // a removal of its own.
            catalog.unbind(&binding, &mut Vec::new()).map_err(explain)?;
            match is_removed {
                true => Ok(()),
                false => catalog.bind(&binding).map(drop).map_err(explain),
            }
        }
        DefinitionKind::Document if !is_removed => {
            let mut record: DocumentRecord = decode(change)?;
            record.version = catalog.document(&record.name).map_or(0, |it| it.version) + 1;
            catalog.set_document(record).map(drop).map_err(explain)
        }
        _ => Ok(()),
    }
}

fn copy_namespace(
    image: &mut MetadataImage,
    mut record: NamespaceRecord,
    is_removed: bool,
) -> Applied {
    let (catalog, name) = (&mut image.catalog, &*record.name);
    if is_removed && name == DEFAULT_NAMESPACE {
        record.attributes.clear();
    } else if is_removed {
        // The namespace stays if this cluster has queues of its own in it, or on its topics.
        let is_inside = |queue: &Arc<Queue>| {
            queue.definition.namespace == name
                || catalog.namespace_of_prefix(queue.topic()) == Some(name)
        };
        if !catalog.queues().any(is_inside) {
            delete_namespace(image, name).map_err(explain)?;
        }
    } else if !catalog.has_namespace(name) {
        if let Some(other) = catalog.prefixes.get(&*namespace_prefix(name)) {
            return Err(format!("namespace {other:?} has the same prefix here"));
        }
        check_count(catalog.namespaces.len(), NAMESPACES_MAX, "namespaces").map_err(explain)?;
        catalog.add_namespace(name);
    }
    image.catalog.set_namespace_attributes(&record);
    Ok(())
}

/// Copies or removes an exchange. An exchange that is replaced loses its bindings, which the link
/// then copies again.
fn copy_exchange(catalog: &mut Catalog, record: &ExchangeRecord, is_removed: bool) -> Applied {
    if is_built_in_exchange(&record.name) {
        return Ok(());
    }
    let namespace = catalog.namespace(&record.namespace).map_err(explain)?;
    let stored = namespace.exchanges.get(&*record.name);
    let stored = stored.map(|entry| namespace.exchange_record(&entry.exchange));
    if !is_removed && stored.as_ref() == Some(record) {
        return Ok(());
    }
    let target = Target::Exchange(record.name.as_str().into());
    catalog.remove(vec![(record.namespace.as_str().into(), target)]);
    if !is_removed {
        check_count(catalog.exchange_count, EXCHANGES_MAX, "exchanges").map_err(explain)?;
        catalog.add_exchange(record);
    }
    Ok(())
}

/// Returns whether the queue's topic is a mirror of the cluster that serves the queue.
fn is_copy(image: &MetadataImage, queue: &Queue) -> bool {
    let mirror = image.passive_mirror(queue.topic());
    is_exported(queue) && mirror.is_some_and(|mirror| mirror.topic_id == queue.topic_id)
}

fn namesake(catalog: &Catalog, queue: &Queue) -> Result<Option<Arc<Queue>>, String> {
    let definition = &queue.definition;
    let namespace = catalog.namespace(&definition.namespace).map_err(explain)?;
    let id = match &definition.kind {
        QueueKind::Forwarder { exchange } => {
            let entry = namespace.exchanges.get(&**exchange);
            let not_copied = || explain((Refusal::NoExchange, exchange.clone()));
            entry.ok_or_else(not_copied)?.forwarder
        }
        _ => namespace.queues.get(&*definition.name).copied(),
    };
    Ok(id.and_then(|id| catalog.queue_by_id(id)).cloned())
}

fn copy_queue(image: &mut MetadataImage, mut queue: Queue, is_removed: bool) -> Applied {
    let stored = namesake(&image.catalog, &queue);
    if is_removed {
        if let Some(stored) = stored.ok().flatten().filter(|it| is_copy(image, it)) {
            remove_queue(&mut image.catalog, &stored);
        }
        return Ok(());
    }
    let stored = stored?;
    if stored.as_ref().is_some_and(|it| !is_copy(image, it)) {
        return Err("a queue of this name exists here".to_owned());
    }
    let partitions = image
        .topic(queue.topic())
        .map_or(0, |it| it.partitions.len());
    if !is_copy(image, &queue) || partitions < queue.definition.partitions as usize {
        return Err(format!("its topic {} is not mirrored", queue.topic()));
    }
    check_settings(&queue)?;
    // The role of an older source's queue stays inferred, so that both clusters export the same.
    super::roles::restrict(image, &mut queue.definition);
    let catalog = &mut image.catalog;
    let identity = |it: &Queue| (original_id(it), it.topic_id, it.resource.clone());
    match stored {
        Some(stored) if identity(&stored) == identity(&queue) => {
            (queue.id, queue.original_id) = (stored.id, stored.original_id);
        }
        stored => {
            if let Some(stored) = stored {
                remove_queue(catalog, &stored);
            }
            if catalog.queue_of_group(&queue.resource).is_some() {
                return Err(format!(
                    "another queue has the name {} here",
                    queue.resource
                ));
            }
            check_count(catalog.queues.len(), QUEUES_MAX, "queues").map_err(explain)?;
            // No later queue may have the original id, and a token that names it is refused here.
            catalog.last_id = catalog
                .last_id
                .max(original_id(&queue).min(ORIGINAL_ID_MAX));
            queue.id = QueueId(catalog.next_id());
        }
    }
    catalog.put_queue(queue);
    Ok(())
}

/// Removes a copied queue. Its topic stays, because the link deletes the topic when the source has
/// deleted it.
fn remove_queue(catalog: &mut Catalog, queue: &Queue) {
    catalog.remove(catalog.doomed_queue(queue.id).into_iter().collect());
}
