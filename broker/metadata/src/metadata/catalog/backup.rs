//! The catalog in a backup: its entries without temporary queues, in parts that each fit into one
//! command. A restore adds what is missing, and links queues to the topics that were restored
//! before.

use super::apply::{
    EXCHANGES_MAX, NAMESPACES_MAX, QUEUES_MAX, change_policies, check_count, check_prefix,
};
use super::commands::{Applied, Refusal};
use super::policy::check_settings;
use super::records::Stored as _;
use super::records::{PolicyRecord, QueueRecord};
use super::{Catalog, CatalogRecord};
use crate::metadata::command::{Rejection, TopicRecord};
use crate::metadata::history::Rule;
use crate::metadata::image::MetadataImage;
use crate::metadata::state_machine::create_topic;
use crate::metadata::version::FIRST_WITH_SAFE_DEFAULTS;
use crate::topic_name::is_internal;
use prost::Message as _;
use tidelog_broker_api::link::CatalogContent;
use tidelog_messaging::catalog::{Queue, QueueId, QueueKind, Storage, namespace_prefix};

/// The size limit of a part, which ends with the entry that takes it past this size.
const PART_BYTES: usize = 128 << 10;
/// The size that no part of an export exceeds.
pub const PART_BYTES_MAX: usize = 2 * PART_BYTES;

/// The largest original id that is accepted. A larger id in a backup is not genuine, and must not
/// use up the catalog's ids.
const ORIGINAL_ID_MAX: u64 = 1 << 48;

/// The documents that a backup has. The others are keys that must not leave the brokers.
pub const EXPORTED_DOCUMENTS: [&str; 1] = ["mqtt-layout"];

/// Returns whether a backup has the queue.
pub fn is_exported(queue: &Queue) -> bool {
    queue.definition.owner.is_none() && !matches!(queue.storage, Storage::Pooled { .. })
}

/// Exports the catalog in parts. Each part is an encoded [`CatalogRecord`], and depends only on
/// those before it.
pub fn export(catalog: &Catalog) -> Vec<Vec<u8>> {
    let mut parts: Vec<Vec<u8>> = Vec::new();
    let mut add = |fill: &dyn Fn(&mut CatalogRecord)| {
        let mut record = CatalogRecord::default();
        fill(&mut record);
        // Concatenated protocol buffers are decoded as one.
        match parts.last_mut().filter(|part| part.len() < PART_BYTES) {
            Some(part) => part.extend(record.encode_to_vec()),
            None => parts.push(record.encode_to_vec()),
        }
    };
    for name in catalog.prefixes.values() {
        add(&|record| record.namespaces.push(name.to_string()));
    }
    for namespace in catalog.namespace_records() {
        add(&|record| record.namespace_attributes.push(namespace.clone()));
    }
    for (name, namespace) in catalog.namespaces.iter() {
        for policy in namespace.policies.iter() {
            add(&|record| record.policies.push(PolicyRecord::of(policy)));
        }
        for exchange in namespace.declared_exchanges() {
            let entry = namespace.exchanges.get(&*exchange.name);
            let forwarder = entry.and_then(|entry| catalog.queue_by_id(entry.forwarder?));
            add(&|record| {
                record.exchanges.push(namespace.exchange_record(exchange));
                record.queues.extend(forwarder.map(|q| QueueRecord::of(q)));
            });
        }
        for queue in catalog.queues_in(name).filter(|queue| is_exported(queue)) {
            add(&|record| record.queues.push(QueueRecord::of(queue)));
        }
        for binding in catalog.binding_records(name) {
            let queue = catalog.queue(name, &binding.destination);
            if binding.is_to_exchange || queue.is_some_and(|queue| is_exported(queue)) {
                add(&|record| record.bindings.push(binding.clone()));
            }
        }
    }
    // A restore translates the offsets in a document, so each has a part of its own.
    for document in EXPORTED_DOCUMENTS
        .iter()
        .filter_map(|name| catalog.document(name))
    {
        let record = CatalogRecord {
            documents: vec![document.clone()],
            ..CatalogRecord::default()
        };
        parts.push(record.encode_to_vec());
    }
    parts
}

/// Returns the kind, the name and the content of each entry in one part of an export, without the
/// fields that each cluster assigns for itself.
///
/// # Errors
/// Fails if the part is malformed.
pub fn contents(part: &[u8]) -> Result<Vec<CatalogContent>, String> {
    let CatalogRecord {
        namespaces,
        namespace_attributes,
        policies,
        exchanges,
        queues,
        bindings,
        documents,
        last_id: _,
        broker_sessions: _,
        may_lack_queue_types: _,
    } = CatalogRecord::decode(part).map_err(|error| error.to_string())?;
    let named = |namespace: &str, name: &str| format!("{name:?} in {namespace:?}");
    let mut all = Vec::new();
    for name in namespaces {
        all.push(("namespace", format!("{name:?}"), Vec::new()));
    }
    for it in namespace_attributes {
        all.push((
            "namespace-settings",
            format!("{:?}", it.name),
            it.encode_to_vec(),
        ));
    }
    for it in policies {
        let kind = if it.is_operator {
            "operator-policy"
        } else {
            "policy"
        };
        all.push((kind, named(&it.namespace, &it.name), it.encode_to_vec()));
    }
    for it in exchanges {
        all.push((
            "exchange",
            named(&it.namespace, &it.name),
            it.encode_to_vec(),
        ));
    }
    for mut it in queues {
        super::roles::remove_inferable(&mut it);
        (it.id, it.original_id) = (0, it.original_id.or(Some(it.id)));
        if let Some(subscription) = &mut it.subscription {
            subscription.first_partitions = 0;
        }
        all.push(("queue", it.resource.clone(), it.encode_to_vec()));
    }
    for it in bindings {
        let name = format!(
            "{} in {:?}",
            super::copies::binding_label(&it),
            it.namespace
        );
        all.push(("binding", name, it.encode_to_vec()));
    }
    for it in documents {
        all.push(("document", it.name, it.value.to_vec()));
    }
    Ok(all)
}

/// Adds the entries of one part that do not exist. A queue whose topic was deleted during the
/// backup is skipped, with its bindings. After a refusal, the earlier entries remain.
///
/// `topic` is created first, and may have the prefix of a namespace.
pub(super) fn restore(
    image: &mut MetadataImage,
    part: &CatalogRecord,
    topic: Option<&TopicRecord>,
) -> Applied {
    if let Some(topic) = topic {
        restore_topic(image, topic)?;
    }
    for name in &part.namespaces {
        let catalog = &mut image.catalog;
        if !catalog.has_namespace(name) && !catalog.prefixes.contains_key(&*namespace_prefix(name))
        {
            check_count(catalog.namespaces.len(), NAMESPACES_MAX, "namespaces")?;
            catalog.add_namespace(name);
        }
    }
    for namespace in &part.namespace_attributes {
        if image
            .catalog
            .namespace_attributes(&namespace.name)
            .is_empty()
        {
            image.catalog.set_namespace_attributes(namespace);
        }
    }
    for policy in &part.policies {
        let policies = &image.catalog.namespace(&policy.namespace)?.policies;
        if !policies
            .of_kind(policy.is_operator)
            .contains_key(&*policy.name)
        {
            change_policies(image, &policy.namespace, |catalog| {
                catalog.set_policy(policy.entry(), 0)
            })?;
        }
    }
    for record in &part.exchanges {
        let exchanges = &image.catalog.namespace(&record.namespace)?.exchanges;
        if exchanges.contains_key(&*record.name) {
            continue;
        }
        check_count(image.catalog.exchange_count, EXCHANGES_MAX, "exchanges")?;
        let forwarder = part.queues.iter().find(|queue| {
            queue.namespace == record.namespace
                && queue.forwarded_exchange.as_ref() == Some(&record.name)
        });
        let forwarder = forwarder.map(|queue| linked(image, queue)).transpose()?;
        let forwarder = forwarder.flatten();
        if record.is_logged == forwarder.is_some() {
            let mut record = record.clone();
            record.hashes_names &= image.follows(Rule::StableHashes);
            image.catalog.add_exchange(&record);
            add_queue(image, forwarder);
        }
    }
    for record in part
        .queues
        .iter()
        .filter(|q| q.forwarded_exchange.is_none())
    {
        let queues = &image.catalog.namespace(&record.namespace)?.queues;
        if !queues.contains_key(&*record.name) {
            let mut queue = linked(image, record)?;
            if part.may_lack_queue_types && image.metadata_version() >= FIRST_WITH_SAFE_DEFAULTS {
                queue = queue.map(|queue| image.catalog.with_larger_limits(queue));
            }
            add_queue(image, queue);
        }
    }
    for binding in part.bindings.iter().filter(|b| !b.source.is_empty()) {
        if let Err(refusal @ (Refusal::Invalid, _)) = image.catalog.bind(binding) {
            return Err(refusal);
        }
    }
    Ok(true)
}

fn restore_topic(image: &mut MetadataImage, topic: &TopicRecord) -> Applied {
    let name = &topic.name;
    if image.topic(name).is_none() && image.catalog.queue_of_group(name).is_some() {
        let reason = format!("a temporary queue or a subscription has the name '{name}'");
        return Err((Refusal::Invalid, reason));
    }
    let reply = create_topic(image, topic);
    match reply.refusal() {
        Rejection::None => Ok(true),
        _ => Err((Refusal::Invalid, reply.message)),
    }
}

/// Returns the queue on its restored topic, if that topic exists and no other queue has the derived
/// name.
fn linked(image: &MetadataImage, record: &QueueRecord) -> Result<Option<Queue>, (Refusal, String)> {
    let mut queue = record.entry();
    let (namespace, resource) = (&*record.namespace, &*record.resource);
    let is_inside =
        |name: &str| !is_internal(name) && name.starts_with(&namespace_prefix(namespace));
    let is_available = is_exported(&queue)
        && is_inside(resource)
        && !is_internal(queue.topic())
        && image.catalog.queue_of_group(resource).is_none();
    let Some(topic) = image.topic(queue.topic()).filter(|_| is_available) else {
        return Ok(None);
    };
    check_count(image.catalog.queues.len(), QUEUES_MAX, "queues")?;
    check_prefix(image, namespace, resource)?;
    super::roles::conform(image, &mut queue.definition);
    queue.topic_id = topic.id.into_bytes();
    if topic.partitions.len() > 1 {
        queue.definition.partitions = topic.partitions.len() as u32;
    }
    check_settings(&queue).map_err(|reason| (Refusal::Invalid, reason))?;
    Ok(Some(queue))
}

fn add_queue(image: &mut MetadataImage, queue: Option<Queue>) {
    let has_stable_hashes = image.follows(Rule::StableHashes);
    let catalog = &mut image.catalog;
    if let Some(mut queue) = queue {
        let original_id = queue.original_id.unwrap_or(queue.id);
        queue.original_id = has_stable_hashes.then_some(original_id);
        if has_stable_hashes {
            // No later queue may have this id, by which older hash exchanges hash the restored
            // queue.
            catalog.last_id = catalog.last_id.max(original_id.0.min(ORIGINAL_ID_MAX));
        }
        queue.id = QueueId(catalog.next_id());
        catalog.put_queue(queue);
    }
}

/// Returns the share groups whose progress belongs to the export.
pub fn groups(catalog: &Catalog) -> impl Iterator<Item = &str> {
    let queues = catalog.queues().filter(|queue| is_exported(queue));
    let queues = queues.filter(|q| !matches!(q.definition.kind, QueueKind::Stream { .. }));
    queues.map(|queue| &*queue.resource)
}
