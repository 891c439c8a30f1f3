//! Repeats the source's erasures in the standby, and confirms them.
//!
//! An order names offsets, so it waits behind the barrier. It runs a second time once it is settled in the
//! source, because the standby may have copied the records, or MQTT's retained copies, until then.

use crate::context::{Context, Warnings};
use crate::error::{Error, Result, ensure};
use crate::peer::Peer;
use std::collections::BTreeSet;
use tidelog_client::ErrorCode;
use tidelog_ops::erase::call;
use tidelog_proto_link::erasure::{Copied, ErasureRequest, Order, Step};
use tidelog_proto_link::{Failure, Link, TopicStatus};

#[derive(Default)]
pub struct ErasureSync {
    /// The [`Copied::copy_id`] of the orders that this controller has stored. Its successor repeats them.
    imported: BTreeSet<u64>,
    /// The source's ids of the settled ones among them.
    settled: BTreeSet<u64>,
}

fn request(context: &Context, step: Step) -> ErasureRequest {
    ErasureRequest {
        step: step.into(),
        standby: context.host.view().cluster_id,
        ..ErasureRequest::default()
    }
}

/// Lets the source stop waiting for this cluster. Its operator can do so if it is unreachable now.
pub async fn leave(context: &Context, link: &Link) {
    let left = async {
        let (source, _) = context.source(link).await?;
        Ok::<_, Error>(call(&source.0, &request(context, Step::ForgetStandby)).await?)
    };
    if let Err(error) = left.await {
        tracing::debug!(
            link = link.name,
            "the source has not forgotten its standby: {error}"
        );
    }
}

impl ErasureSync {
    /// Confirms the finished orders, and returns those that this cluster lacks.
    pub async fn read(&mut self, context: &Context, source: &Peer) -> Result<Vec<Copied>> {
        let finished = self
            .settled
            .iter()
            .filter(|id| !context.host.is_erasing(!**id));
        let request = ErasureRequest {
            confirmed: finished.copied().collect(),
            known: self.imported.iter().copied().collect(),
            ..request(context, Step::Follow)
        };
        let mut copies = match call(&source.0, &request).await {
            Err(error) if error.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => Vec::new(),
            response => response?.copies,
        };
        self.imported
            .retain(|id| copies.iter().any(|it| it.copy_id() == *id));
        self.settled
            .retain(|id| copies.iter().any(|it| it.id == *id));
        copies.retain(|copy| copy.order.is_some());
        Ok(copies)
    }

    /// Stores the orders of a snapshot that has passed its barrier. One that fails is read again, and does
    /// not hold up the other state.
    pub async fn write(
        &mut self,
        context: &Context,
        copies: &[Copied],
        local: &[TopicStatus],
        warnings: &mut Warnings,
    ) {
        for (copy, order) in copies
            .iter()
            .filter_map(|it| Some((it, it.order.as_ref()?)))
        {
            let order = Order {
                id: copy.copy_id(),
                ..order.clone()
            };
            let topic = order.topic.clone();
            match import(context, order, local).await {
                Ok(()) => {
                    self.imported.insert(copy.copy_id());
                    self.settled.extend(copy.is_settled.then_some(copy.id));
                }
                Err(error) => {
                    warnings.insert(format!(
                        "an erasure in topic {topic} cannot be repeated here: {error}"
                    ));
                }
            }
        }
    }
}

async fn import(context: &Context, mut order: Order, local: &[TopicStatus]) -> Result<()> {
    let Some(topic) = local.iter().find(|it| it.mirror.topic_id == order.topic_id) else {
        let is_here = context
            .host
            .topic(&order.topic)
            .is_some_and(|it| it.id == order.topic_id);
        ensure!(!is_here, "the topic is not a mirror of this link");
        return Ok(());
    };
    ensure!(
        topic.mirror.follows_source() && topic.mirror.failure() != Failure::Diverged,
        "its offsets may name other records than the source's"
    );
    // A mirror that has stopped gets the later offsets without the records, or gives them to new ones.
    let count = context
        .host
        .topic(&order.topic)
        .map_or(0, |it| it.partitions);
    order
        .parts
        .retain(|part| (0..count as i32).contains(&part.partition));
    for part in &mut order.parts {
        let log = topic
            .partitions
            .iter()
            .find(|it| it.index == part.partition);
        let log = log.ok_or_else(|| Error::new("a partition has no leader"))?;
        part.end = part.end.min(log.end_offset);
    }
    Ok(context.host.import_erasure(order).await?)
}
