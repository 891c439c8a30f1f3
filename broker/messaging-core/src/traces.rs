//! Gives publishes and deliveries the spans that Kafka's produce and fetch requests have.

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_broker_cluster::rpc::{QueueReply, QueueStatus};
use tidelog_broker_metadata::metadata::Topic;
use tidelog_broker_services::broker::Broker;
use tidelog_broker_services::traces::{AppendResult, Failure, RequestTrace, TRACEPARENT, Traces};
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{Delivery, record};
use tidelog_storage::batch::BatchBuilder;
use uuid::Uuid;

/// An append at a queue's leader, whose batch may belong to a trace.
pub struct TracedAppend {
    traces: Arc<Traces>,
    request: Arc<RequestTrace>,
    result: AppendResult,
}

impl TracedAppend {
    pub fn begin(broker: &Broker, topic: &Topic, partition: i32, batch: &Bytes) -> Option<Self> {
        let traces = broker.traces.clone()?;
        let request = traces.begin(&broker.cluster, "", Instant::now());
        let result = request.record_write(topic, partition, batch.clone())?;
        Some(TracedAppend {
            traces,
            request,
            result,
        })
    }

    /// Ends the spans with the reply, whose `next_offset` is the batch's base offset.
    pub fn end_with(self, reply: BoxFuture<'static, QueueReply>) -> BoxFuture<'static, QueueReply> {
        Box::pin(reply.inspect(move |reply| {
            let failed = |class| Failure {
                class,
                reason: reply.reason.clone(),
            };
            self.result.set(match reply.status() {
                QueueStatus::Ok => Ok(reply.next_offset),
                QueueStatus::Invalid => Err(failed("invalid")),
                _ => Err(failed("unavailable")),
            });
            self.traces.end(&self.request);
        }))
    }
}

/// Continues the traces of the messages that have a trace context.
pub fn record_deliveries(broker: &Broker, queue: &Queue, deliveries: &[Delivery]) {
    record_reads(broker, queue.topic_id, deliveries);
}

/// Like [`record_deliveries`], but for messages that were read without a queue.
pub fn record_reads(broker: &Broker, topic_id: [u8; 16], deliveries: &[Delivery]) {
    let Some(traces) = &broker.traces else { return };
    let image = broker.cluster.metadata.load();
    let Some(topic) = image.topic_by_id(Uuid::from_bytes(topic_id)) else {
        return;
    };
    let request = traces.begin(&broker.cluster, "", Instant::now());
    for delivery in deliveries {
        let (id, message) = (delivery.id, &delivery.message);
        if message
            .properties
            .iter()
            .any(|(name, _)| name == TRACEPARENT)
        {
            let mut batch = BatchBuilder::new(id.offset, -1, delivery.appended_ms, None);
            batch.push_fields(&record::encode(message), delivery.appended_ms);
            let batches = [batch.finish().into()];
            request.record_read(topic, id.partition, &batches, Duration::ZERO);
        }
    }
    traces.end(&request);
}
