//! Decodes keys and values with the schemas that they name.
//!
//! A small record can decode to 16 MiB, so records are decoded one at a time on a blocking thread,
//! and only the excerpt that the page shows is kept.

#[cfg(test)]
pub mod tests;

use super::render::{self, Form, Part, Rendered, SchemaLink};
use crate::console::PageRequest;
use crate::console::registry::format_name;
use bytes::Bytes;
use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tidelog_client::Header;
use tidelog_client::schemas::{
    self, DecodeError, Deserializer, Format, Registry, Schema, SchemaId,
};

/// The total time that one decoder waits for the registry.
const LOOKUP_TIME: Duration = Duration::from_secs(3);
/// After this much decoding, a page shows its remaining records as bytes.
const PAGE_TIME: Duration = Duration::from_secs(2);
/// Binary data may begin like a different id in each record.
const IDS_MAX: usize = 10_000;
/// Maximum number of characters of a reason.
const REASON_MAX: usize = 160;
const TIMED_OUT: &str = "the schema registry did not respond in time";
const SKIPPED: &str = "this page takes too long to decode; open the message";

/// A key or value that names a schema.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encoded {
    id: SchemaId,
    body: Bytes,
    /// Whether it may be a 64-bit key that only begins like an id.
    may_be_number: bool,
}

impl Encoded {
    /// `None` if it names no schema, or if the user asks for the raw bytes.
    pub fn of(payload: &Bytes, part: Part, headers: &[Header], form: Form) -> Option<Encoded> {
        if !matches!(form, Form::Auto | Form::Json) {
            return None;
        }
        let (id, body) = match part {
            Part::Key => schemas::Part::Key.locate(payload, headers)?,
            Part::Value => schemas::Part::Value.locate(payload, headers)?,
        };
        Some(Encoded {
            id,
            may_be_number: part == Part::Key && payload.len() == 8 && body.len() < 8,
            body: match body {
                Cow::Borrowed(body) => payload.slice_ref(body),
                Cow::Owned(body) => body.into(),
            },
        })
    }

    /// `None` if the bytes turn out to be a number.
    fn decode(&self, schema: &Lookup) -> Option<Decoding> {
        let json = schema.clone().and_then(|schema| {
            let json = schema.decode(&self.body);
            json.map_err(|error| format!("does not match the schema: {:.REASON_MAX$}", error.0))
        });
        (json.is_ok() || !self.may_be_number).then(|| Decoding {
            id: self.id,
            format: schema.as_ref().ok().map(|schema| schema.format()),
            json,
        })
    }
}

/// The outcome of decoding a key or value.
pub struct Decoding {
    id: SchemaId,
    /// `None` if the schema is unavailable.
    format: Option<Format>,
    /// The JSON, or the reason why there is none.
    pub json: Result<String, String>,
}

impl Decoding {
    /// Replaces the rendered bytes with an `excerpt` of the JSON, or adds the reason.
    pub fn apply(&self, raw: &mut Rendered, excerpt: impl FnOnce(&str) -> Rendered) {
        match &self.json {
            Ok(json) => {
                let form = match self.format {
                    None | Some(Format::Json) => "JSON".to_owned(),
                    Some(format) => format!("JSON from {}", format_name(format)),
                };
                let bytes = raw.bytes;
                *raw = Rendered {
                    form,
                    bytes,
                    ..excerpt(json)
                };
            }
            Err(reason) => raw.failure = Some(reason.clone()),
        }
        raw.schema = self.format.map(|_| SchemaLink::of(self.id));
    }
}

/// A schema, or the reason why it is unavailable.
type Lookup = Result<Arc<Schema>, String>;

/// A caller's data for one record, and the record's parts.
type Job<C, T, const N: usize> = (C, [Option<T>; N]);

/// Decodes records for one page of one user. It does nothing if the registry is off.
pub struct Decoder {
    deserializer: Option<Deserializer>,
    /// The references are weak, so that the limit of the client's cache applies.
    known: HashMap<SchemaId, Result<Weak<Schema>, String>>,
    /// What remains of [`LOOKUP_TIME`].
    lookup_time: Duration,
}

impl Decoder {
    pub fn new(registry: Option<Registry>) -> Decoder {
        Decoder {
            deserializer: registry.map(Deserializer::new),
            known: HashMap::new(),
            lookup_time: LOOKUP_TIME,
        }
    }

    pub fn of(request: &PageRequest) -> Decoder {
        Decoder::new(request.registry().ok())
    }

    /// Decodes the keys and values of a list.
    pub async fn decode_short(&mut self, fields: Vec<&mut Rendered>) {
        self.decode(fields, render::short_json, PAGE_TIME).await;
    }

    /// Decodes the key and value of a record's own page.
    pub async fn decode_long(&mut self, fields: Vec<&mut Rendered>) {
        self.decode(fields, render::long_json, Duration::MAX).await;
    }

    async fn decode(
        &mut self,
        mut fields: Vec<&mut Rendered>,
        excerpt: fn(&str) -> Rendered,
        time: Duration,
    ) {
        fields.retain(|field| self.deserializer.is_some() && field.encoded.is_some());
        let mut jobs = Vec::new();
        for field in &mut fields {
            let encoded = field.encoded.take();
            jobs.push((field.clone(), [encoded]));
        }
        let convert = move |mut field: Rendered, [decoding]: [Option<Decoding>; 1]| {
            if let Some(decoding) = decoding {
                decoding.apply(&mut field, excerpt);
            }
            field
        };
        let mut decoded = self.map(jobs, time, convert).await.into_iter();
        for field in fields {
            match decoded.next() {
                Some(decoded) => *field = decoded,
                None => field.failure = Some(SKIPPED.to_owned()),
            }
        }
    }

    /// Decodes the parts of each record and passes them to `convert`, on a blocking thread. It
    /// stops early once that has taken longer than `time`, but not before the first record.
    pub async fn map<C: Send + 'static, T: Send + 'static, const N: usize>(
        &mut self,
        jobs: Vec<Job<C, Encoded, N>>,
        time: Duration,
        convert: impl Fn(C, [Option<Decoding>; N]) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let mut run = Run {
            done: Vec::new(),
            time: Some(time),
        };
        let mut ready = Vec::new();
        for (context, parts) in jobs {
            let mut resolved = [const { None }; N];
            for (index, part) in parts.into_iter().enumerate() {
                let Some(part) = part.filter(|_| self.deserializer.is_some()) else {
                    continue;
                };
                let schema = match self.cached(part.id) {
                    Some(schema) => schema,
                    None => {
                        // Waiting jobs would keep alive the schemas that the cache evicts.
                        run.convert(std::mem::take(&mut ready), convert.clone())
                            .await;
                        if run.time.is_none() {
                            return run.done;
                        }
                        self.fetch(part.id).await
                    }
                };
                resolved[index] = Some((part, schema));
            }
            ready.push((context, resolved));
        }
        run.convert(ready, convert).await;
        run.done
    }

    /// The outcome for an id, unless the registry must be asked.
    fn cached(&self, id: SchemaId) -> Option<Lookup> {
        let known = self.known.get(&id).and_then(|known| match known {
            Ok(schema) => schema.upgrade().map(Ok),
            Err(reason) => Some(Err(reason.clone())),
        });
        let is_spent = self.lookup_time.is_zero();
        known.or_else(|| is_spent.then(|| Err(TIMED_OUT.to_owned())))
    }

    async fn fetch(&mut self, id: SchemaId) -> Lookup {
        let deserializer = self.deserializer.as_ref();
        let fetching = deserializer.expect("ids are resolved only with a registry");
        let started = Instant::now();
        let fetched = tokio::time::timeout(self.lookup_time, fetching.schema(id)).await;
        self.lookup_time = self.lookup_time.saturating_sub(started.elapsed());
        let schema = match fetched {
            Ok(schema) => schema.map_err(|error| reason(&error)),
            Err(_) => Err(TIMED_OUT.to_owned()),
        };
        if self.known.len() >= IDS_MAX {
            self.known
                .retain(|_, known| known.as_ref().is_ok_and(|schema| schema.strong_count() > 0));
        }
        let known = schema.as_ref().map(Arc::downgrade).map_err(String::clone);
        self.known.insert(id, known);
        schema
    }
}

fn reason(error: &DecodeError) -> String {
    match error {
        DecodeError::Registry(id, error) if error.status() == Some(403) => {
            format!("you are not authorized to read schema {id}")
        }
        error => format!("{:.REASON_MAX$}", error.to_string()),
    }
}

/// The progress of [`Decoder::map`].
struct Run<T> {
    done: Vec<T>,
    /// The time that remains; `None` once the run has stopped.
    time: Option<Duration>,
}

impl<T: Send + 'static> Run<T> {
    async fn convert<C: Send + 'static, const N: usize>(
        &mut self,
        jobs: Vec<Job<C, (Encoded, Lookup), N>>,
        convert: impl Fn(C, [Option<Decoding>; N]) -> T + Send + 'static,
    ) {
        let Some(time) = self.time.filter(|_| !jobs.is_empty()) else {
            return;
        };
        let converted = tokio::task::spawn_blocking(move || {
            let (started, mut done) = (Instant::now(), Vec::new());
            for (context, parts) in jobs {
                let parts = parts.map(|part| part.and_then(|(part, schema)| part.decode(&schema)));
                done.push(convert(context, parts));
                if started.elapsed() >= time {
                    return (done, None);
                }
            }
            (done, Some(time.saturating_sub(started.elapsed())))
        });
        let (done, time) = converted.await.unwrap_or_default();
        self.done.extend(done);
        self.time = time;
    }
}
