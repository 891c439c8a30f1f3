//! Turns the JSON of a produce request into the parts of a record.

use crate::error::{Code, Result};
use crate::http::Head;
use crate::json::{self, List};
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use std::time::{Duration, Instant};
use tidelog_broker_api::budget::Account;
use tidelog_client::schemas::{Allowance, Format, Part, Serializer};
use tidelog_client::{Header, Record, TraceContext};

/// With its framing, a batch of this size fits into a request that a broker can forward.
const BATCH_BYTES_MAX: usize = 1_040_000;
pub const TRACEPARENT: &str = "traceparent";
pub const TRACESTATE: &str = "tracestate";
const TRACESTATE_BYTES_MAX: usize = 512;

/// A larger value is matched with its schema on a worker.
const INLINE_BYTES_MAX: usize = 4 << 10;
/// A request yields to other tasks after this much work.
const TURN: Duration = Duration::from_millis(1);

/// Bounds the work of encoding the records of one request.
pub struct Effort {
    account: Account,
    pub allowance: Allowance,
    turn_began: Instant,
}

impl Effort {
    pub fn new(head: &Head) -> Effort {
        Effort {
            account: head.account(),
            allowance: Allowance::default(),
            turn_began: Instant::now(),
        }
    }

    async fn serialize(&mut self, serializer: &Serializer, json: &str) -> Result<Bytes> {
        if self.turn_began.elapsed() >= TURN {
            tokio::task::yield_now().await;
            self.turn_began = Instant::now();
        }
        if json.len() <= INLINE_BYTES_MAX
            && let Ok(encoded) = serializer.serialize_confluent_json(json, &mut Allowance::none())
        {
            return Ok(encoded);
        }
        let serialize = || serializer.serialize_confluent_json(json, &mut self.allowance);
        Ok(Box::pin(self.account.work(serialize)).await?)
    }
}

/// How a key or a value is written.
#[derive(Clone)]
pub enum Encoder {
    Binary,
    Json,
    Text,
    Schema(Serializer),
}

impl Encoder {
    /// Fails if the schema does not have the format that the request names.
    pub fn with_schema(serializer: Serializer, expected: Option<Format>) -> Result<Encoder> {
        let (id, format) = (serializer.id(), serializer.schema().format());
        match expected.is_none_or(|expected| expected == format) {
            true => Ok(Encoder::Schema(serializer)),
            false => Err(Code::Schema.error(format!("schema {id} has the type {format}"))),
        }
    }

    pub fn schema_id(&self) -> Option<i32> {
        match self {
            Encoder::Schema(serializer) => Some(serializer.id()),
            _ => None,
        }
    }

    /// `data` is a part of `body`.
    pub async fn encode(
        &self,
        (part, data): (Part, Option<&RawValue>),
        body: &Bytes,
        effort: &mut Effort,
    ) -> Result<Option<Bytes>> {
        let Some(data) = data else {
            return Ok(None);
        };
        Ok(Some(match self {
            Encoder::Binary => json::binary(data)?,
            // White space and escapes must not choose the partition.
            Encoder::Json if part == Part::Key => json::compact(data.get()).into(),
            Encoder::Json => body.slice_ref(data.get().as_bytes()),
            Encoder::Text => {
                let invalid = || Code::Invalid.error(format!("the {part} is not a string"));
                json::string(data).ok_or_else(invalid)?.into_owned().into()
            }
            Encoder::Schema(serializer) => effort.serialize(serializer, data.get()).await?,
        }))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeaderField<'a> {
    #[serde(alias = "name")]
    key: String,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

pub fn headers(fields: Option<List<HeaderField<'_>>>) -> Result<Vec<Header>> {
    let decode = |HeaderField { key, value }| {
        let value = value.map(json::binary).transpose()?;
        Ok(Header { key, value })
    };
    fields
        .unwrap_or_default()
        .0
        .into_iter()
        .map(decode)
        .collect()
}

/// The trace context of a request, as record headers.
pub struct Trace(Vec<Header>);

impl Trace {
    pub fn of(head: &Head) -> Trace {
        let parent = head.header(TRACEPARENT);
        let is_valid = parent.is_some_and(|text| text.parse::<TraceContext>().is_ok());
        let header = |name: &str| {
            let text = head
                .header(name)
                .filter(|t| is_valid && t.len() <= TRACESTATE_BYTES_MAX)?;
            Some(Header {
                key: name.to_owned(),
                value: Some(text.to_owned().into()),
            })
        };
        Trace(
            [TRACEPARENT, TRACESTATE]
                .into_iter()
                .filter_map(header)
                .collect(),
        )
    }

    /// A record's own context takes precedence.
    pub fn attach(&self, record: &mut Record) {
        if !record
            .headers
            .iter()
            .any(|header| header.key == TRACEPARENT)
        {
            record.headers.extend_from_slice(&self.0);
        }
    }
}

/// Returns a bound on the size of records that must share a batch, if they can.
pub fn check_size(records: &[Record]) -> Result<usize> {
    let of_part = |part: &Option<Bytes>| part.as_ref().map_or(0, Bytes::len);
    let with_length = |bytes: usize| bytes + if bytes < 64 { 1 } else { 3 };
    let of_header = |h: &Header| with_length(h.key.len()) + with_length(of_part(&h.value));
    let of_record = |record: &Record| {
        let headers: usize = record.headers.iter().map(of_header).sum();
        17 + of_part(&record.key) + of_part(&record.value) + headers
    };
    match records.iter().map(of_record).sum() {
        bytes @ ..=BATCH_BYTES_MAX => Ok(bytes),
        bytes => Err(Code::TooLarge.error(format!(
            "{bytes} bytes exceed the limit of {BATCH_BYTES_MAX} for a record or an array of events"
        ))),
    }
}
