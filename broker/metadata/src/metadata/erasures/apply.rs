//! Applies the commands of erasures to the image.

use super::{AlterErasures, Change, Confirmation, Confirmations, NewOrder, Pending, StandbyReport};
use crate::metadata::command::{Rejection, Reply, rejected};
use crate::metadata::image::MetadataImage;
use prost::Message as _;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_proto_link::erasure::{ORDERS_MAX, Part};
use uuid::Uuid;

/// The most bytes of all unfinished orders.
const PENDING_BYTES_MAX: usize = 32 << 20;
const STANDBYS_MAX: usize = 100;

pub fn alter(image: &mut MetadataImage, command: AlterErasures) -> Reply {
    let result = match command.change {
        Some(Change::Order(new)) => add(image, new),
        Some(Change::Standby(report)) => register(image, &report),
        Some(Change::Confirm(confirmation)) => {
            confirm(image, confirmation);
            Ok(())
        }
        Some(Change::ForgetStandby(id)) => {
            Arc::make_mut(&mut image.erasures.standbys).remove(&id);
            Ok(())
        }
        None => Ok(()),
    };
    advance(image);
    result.map_or_else(
        |(rejection, reason)| rejected(rejection, reason),
        |()| Reply::default(),
    )
}

fn add(image: &mut MetadataImage, new: NewOrder) -> Result<(), (Rejection, String)> {
    let NewOrder { mut order, history } = new;
    if image.erasures.find(order.id).is_some() {
        return Ok(());
    }
    let topic = Uuid::from_slice(&order.topic_id).ok();
    let topic = topic.and_then(|id| image.topic_by_id(id));
    let changed = || {
        let reason = "the topic has been changed or recovered since the search; repeat the command";
        (Rejection::Policy, reason.to_owned())
    };
    let topic = topic.filter(|it| it.name == order.topic && image.history_of(it) == history);
    let topic = topic.ok_or_else(changed)?;
    for part in &mut order.parts {
        let index = usize::try_from(part.partition).ok();
        let partition = index.and_then(|index| topic.partitions.get(index));
        (part.group, part.key_prefix) = (partition.ok_or_else(changed)?.group.0, None);
    }
    let pending = &mut image.erasures.pending;
    let bytes: usize = pending.iter().map(|it| it.order.encoded_len()).sum();
    if pending.len() >= ORDERS_MAX || bytes + order.encoded_len() > PENDING_BYTES_MAX {
        let reason = format!(
            "the cluster has {} unfinished erasures, and takes no more until they are finished; \
             `tidelog cluster check` names what they wait for",
            pending.len()
        );
        return Err((Rejection::Policy, reason));
    }
    Arc::make_mut(pending).push(Pending {
        order: Arc::new(order),
        confirmations: Confirmations::default(),
    });
    Ok(())
}

fn confirm(image: &mut MetadataImage, confirmation: Confirmation) {
    let mut pending = Arc::make_mut(&mut image.erasures.pending).iter_mut();
    let found = pending.find(|it| it.order.id == confirmation.id);
    let confirmed = found.map(|it| &mut it.confirmations);
    let Some(confirmed) = confirmed.filter(|it| it.round == confirmation.round) else {
        return;
    };
    confirmed.partitions.extend(confirmation.partitions);
    confirmed.partitions.sort_unstable();
    confirmed.partitions.dedup();
    if let Some(broker) = confirmation.broker {
        if confirmation.keyed == confirmed.keyed && !confirmed.brokers.contains(&broker) {
            confirmed.brokers.push(broker);
        }
    } else if confirmation.has_retained && !confirmed.has_retained {
        confirmed.has_retained = true;
        if confirmation.keyed.is_some() {
            // The brokers have more to erase now.
            confirmed.keyed = confirmation.keyed;
            confirmed.brokers.clear();
        }
    }
}

fn register(image: &mut MetadataImage, report: &StandbyReport) -> Result<(), (Rejection, String)> {
    let (erasures, id) = (&mut image.erasures, &report.cluster_id);
    if !erasures.standbys.contains(id) {
        if erasures.standbys.len() >= STANDBYS_MAX {
            let reason = format!("a cluster may have at most {STANDBYS_MAX} standbys");
            return Err((Rejection::Policy, reason));
        }
        Arc::make_mut(&mut erasures.standbys).insert(id.clone());
    }
    for pending in Arc::make_mut(&mut erasures.pending) {
        let is_confirmed = pending.is_settled() && report.confirmed.contains(&pending.order.id);
        let standbys = &mut pending.confirmations.standbys;
        if is_confirmed && !standbys.contains(id) {
            standbys.push(id.clone());
        }
    }
    Ok(())
}

fn advance(image: &mut MetadataImage) {
    let mut all = Arc::unwrap_or_clone(std::mem::take(&mut image.erasures.pending));
    all.retain_mut(|pending| {
        if !pending.is_settled() && pending.can_advance(image) {
            pending.confirmations = Confirmations {
                round: pending.confirmations.round + 1,
                keyed: pending.confirmations.keyed.take(),
                ..Confirmations::default()
            };
        }
        !(pending.is_settled() && pending.can_advance(image))
    });
    image.erasures.pending = Arc::new(all);
}

/// Keeps the orders away from the offsets that the running forced recovery gives to other records.
pub fn follow_cuts(image: &mut MetadataImage) {
    let cuts = image
        .recovering()
        .filter_map(|it| Some((it.part.group, it.part.records?.end_offset)));
    let ends = BTreeMap::from_iter(cuts);
    let cut_end = |part: &Part| ends.get(&part.group).copied().filter(|end| *end < part.end);
    for pending in Arc::make_mut(&mut image.erasures.pending) {
        for part in &mut Arc::make_mut(&mut pending.order).parts {
            part.end = cut_end(part).unwrap_or(part.end);
        }
        // The remaining messages were written again after that offset, and must be once more.
        let confirmed = &mut pending.confirmations;
        if confirmed
            .keyed
            .as_ref()
            .is_some_and(|it| ends.contains_key(&it.group))
        {
            *confirmed = Confirmations::default();
        }
    }
}
