//! Builds the spans of a request, for each trace that its records belong to.
//!
//! Names and attributes follow OpenTelemetry's messaging conventions, as far as those cover
//! brokers.

use super::context::{Context, SpanId, TraceId, new_span_id};
use super::otlp::{Code, Kind, Span, Status, number, text};
use super::request::{Failure, RequestTrace, Step, StepKind};
use super::sampler::FoundTrace;
use crate::telemetry::otlp::KeyValue;
use std::time::{Instant, SystemTime, UNIX_EPOCH};
use tidelog_storage::batch::BatchHeader;
use tidelog_storage::compression::Compression;

/// Converts an `Instant` to wall-clock time.
struct Clock {
    instant: Instant,
    unix_ns: u64,
}

impl Clock {
    fn now() -> Clock {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
        Clock {
            instant: Instant::now(),
            unix_ns: since_epoch.map_or(0, |d| d.as_nanos() as u64),
        }
    }

    /// `instant` must be in the past.
    fn unix_ns(&self, instant: Instant) -> u64 {
        let ago = self.instant.saturating_duration_since(instant);
        self.unix_ns.saturating_sub(ago.as_nanos() as u64)
    }
}

/// One batch of a step, in one trace.
struct Part<'a> {
    request: &'a RequestTrace,
    clock: &'a Clock,
    step: &'a Step,
    header: BatchHeader,
    /// The offset of the first record in the trace. `None` if the batch was not written.
    offset: Option<i64>,
}

/// The spans of a request whose response was sent at `sent`.
pub fn of(request: &RequestTrace, steps: &[Step], sent: Instant) -> Vec<Span> {
    let clock = Clock::now();
    let mut spans = Vec::new();
    for step in steps {
        let mut rest = &step.batches[..];
        while let Ok(header) = BatchHeader::parse(rest) {
            let Some((batch, after)) = rest.split_at_checked(header.size_in_bytes()) else {
                break;
            };
            rest = after;
            // A rejected batch may expand far beyond the topic's limit.
            if let StepKind::Write {
                append_result: decision,
                ..
            } = &step.kind
                && !matches!(decision.get(), Some((_, Ok(_))))
                && header.compression() != Ok(Compression::None)
            {
                continue;
            }
            for found in request.sampler.find(batch, |offset| step.kind.has(offset)) {
                let part = Part {
                    request,
                    clock: &clock,
                    step,
                    header,
                    offset: None,
                };
                part.add_spans(found, sent, &mut spans);
            }
        }
    }
    spans
}

impl Part<'_> {
    fn add_spans(mut self, found: FoundTrace, sent: Instant, spans: &mut Vec<Span>) {
        let (id, partition) = (self.step.topic_id, self.step.partition);
        let root_of = |base_offset| Context::of_position(id, partition, base_offset);
        match &self.step.kind {
            StepKind::Read { found: since, .. } => {
                let base_offset = self.header.base_offset;
                self.offset = Some(base_offset + found.offset_delta);
                let parent = found.context.unwrap_or_else(|| root_of(base_offset));
                let ids = (parent.trace, new_span_id(), Some(parent.span));
                spans.push(self.span("fetch", ids, (*since, sent), None));
            }
            StepKind::Write {
                proposed,
                append_result: decision,
            } => {
                let (decided, outcome) = match decision.get() {
                    Some((decided, outcome)) => (*decided, outcome.clone()),
                    None => (sent, Err(unknown_result())),
                };
                let base_offset = outcome.as_ref().ok().copied();
                self.offset = base_offset.map(|offset| offset + found.offset_delta);
                let (trace, produce, parent) = match found.context {
                    Some(parent) => (parent.trace, new_span_id(), Some(parent.span)),
                    // A batch that was not written has no offset and no readers, so it gets a
                    // random trace.
                    None => {
                        let first = base_offset.map_or_else(Context::new_root, root_of);
                        (first.trace, first.span, None)
                    }
                };
                let failure = outcome.err();
                let times = (self.request.began, sent);
                spans.push(self.span("produce", (trace, produce, parent), times, failure.as_ref()));
                let ids = (trace, new_span_id(), Some(produce));
                let times = (*proposed, decided);
                spans.push(self.span("replicate", ids, times, failure.as_ref()));
            }
        }
    }

    fn span(
        &self,
        operation: &str,
        (trace, span, parent): (TraceId, SpanId, Option<SpanId>),
        (began, ended): (Instant, Instant),
        failure: Option<&Failure>,
    ) -> Span {
        let kind = match operation {
            "replicate" => Kind::Internal,
            _ => Kind::Server,
        };
        Span {
            trace_id: trace.to_vec(),
            span_id: span.to_vec(),
            parent_span_id: parent.map_or_else(Vec::new, |id| id.to_vec()),
            name: format!("{operation} {}", self.step.topic),
            kind: kind.into(),
            start_time_unix_nano: self.clock.unix_ns(began),
            end_time_unix_nano: self.clock.unix_ns(ended.max(began)),
            attributes: self.attributes(operation, failure),
            status: failure.map(|failure| Status {
                message: failure.reason.clone(),
                code: Code::Error.into(),
            }),
            flags: 1,
        }
    }

    fn attributes(&self, operation: &str, failure: Option<&Failure>) -> Vec<KeyValue> {
        let (step, header) = (self.step, &self.header);
        let mut attributes = vec![
            text("messaging.system", "kafka"),
            text("messaging.operation.name", operation),
            text("messaging.destination.name", &step.topic),
            text(
                "messaging.destination.partition.id",
                step.partition.to_string(),
            ),
            number("messaging.batch.message_count", header.record_count.into()),
            number("tidelog.batch.size", header.size_in_bytes() as i64),
        ];
        let kind = match operation {
            "produce" => Some("send"),
            "fetch" => Some("receive"),
            _ => None,
        };
        attributes.extend(kind.map(|kind| text("messaging.operation.type", kind)));
        attributes.extend(
            self.offset
                .map(|offset| number("messaging.kafka.offset", offset)),
        );
        if !self.request.client_id.is_empty() {
            attributes.push(text("messaging.client.id", &self.request.client_id));
        }
        attributes.extend(failure.map(|failure| text("error.type", failure.class)));
        attributes
    }
}

/// The failure for a batch whose result was still unknown when the response was sent.
fn unknown_result() -> Failure {
    Failure {
        class: "timeout",
        reason: "the result was unknown when the produce response was sent".to_owned(),
    }
}
