//! Selects the batches to inspect, and finds the traces of their records.

use super::context::{Context, TRACEPARENT};
use memchr::memmem;
use tidelog_storage::batch::{BatchHeader, RecordView, for_each_record};
use tidelog_storage::compression::Compression;

/// Limit per batch, because a batch may contain records of thousands of traces.
const TRACES_MAX: usize = 32;

/// Samples a fraction of all batches by checksum. Every broker that writes or reads a batch makes
/// the same choice, so traces are complete.
#[derive(Debug, Clone, Copy)]
pub struct Sampler {
    /// The threshold, out of 2^32 checksums.
    threshold: u64,
}

/// A trace that records of a batch belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundTrace {
    /// The context of the first such record, or `None` if the batch starts a new trace.
    pub context: Option<Context>,
    /// That record's offset relative to the batch's base offset.
    pub offset_delta: i64,
}

impl Sampler {
    /// `ratio` is from 0 to 1.
    pub fn new(ratio: f64) -> Sampler {
        Sampler {
            threshold: (ratio * 2_f64.powi(32)) as u64,
        }
    }

    fn samples(self, header: &BatchHeader) -> bool {
        u64::from(header.crc) < self.threshold
    }

    /// Whether a batch may belong to a trace, judged without decompressing it.
    pub fn may_be_traced(self, header: &BatchHeader, batch: &[u8]) -> bool {
        let is_compressed = header.compression() != Ok(Compression::None);
        self.samples(header)
            || !is_compressed && memmem::find(batch, TRACEPARENT.as_bytes()).is_some()
    }

    /// The sampled traces that a batch's records refer to. If no record has a trace context, a
    /// sampled batch starts a new trace. Considers only offsets for which `include` returns true.
    pub fn find(self, batch: &[u8], include: impl Fn(i64) -> bool) -> Vec<FoundTrace> {
        let mut found: Vec<FoundTrace> = Vec::new();
        let Ok(header) = BatchHeader::parse(batch) else {
            return found;
        };
        if header.is_control() || header.is_filler() || !self.may_be_traced(&header, batch) {
            return found;
        }
        let mut first = None;
        let mut has_context = false;
        let read = for_each_record(batch, |record| {
            let offset_delta = record.offset - header.base_offset;
            if include(record.offset) {
                first.get_or_insert(offset_delta);
            }
            let Some(context) = context_of(&record) else {
                return true;
            };
            has_context = true;
            let is_known =
                |found: &FoundTrace| found.context.is_some_and(|c| c.trace == context.trace);
            if context.is_sampled && include(record.offset) && !found.iter().any(is_known) {
                found.push(FoundTrace {
                    context: Some(context),
                    offset_delta,
                });
            }
            found.len() < TRACES_MAX
        });
        if read.is_ok() && !has_context && self.samples(&header) {
            found.extend(first.map(|offset_delta| FoundTrace {
                context: None,
                offset_delta,
            }));
        }
        found
    }
}

fn context_of(record: &RecordView<'_>) -> Option<Context> {
    let headers = record.headers().ok()?;
    let named = |(key, _): &&(&[u8], Option<&[u8]>)| *key == TRACEPARENT.as_bytes();
    let (_, value) = headers.iter().find(named)?;
    Context::parse((*value)?)
}
