//! `--decode`: converts keys and values that have a schema id to JSON.

use crate::color::plain;
use crate::output::Target;
use anyhow::{Context, Error, Result, bail};
use clap::{Args, ValueEnum};
use serde_json::value::RawValue;
use tidelog_client::ConsumerRecord;
use tidelog_client::schemas::{DecodeError, Deserializer, Part, Registry, SchemaId};

/// Further failures are only counted.
const REPORTED_MAX: u64 = 10;

#[derive(Debug, Args)]
pub struct DecodeOption {
    /// Print keys and values that have a schema id as JSON, using the schema registry.
    /// --decode=key or --decode=value decodes only that part
    #[arg(long, value_enum, value_name = "PART", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "all", hide_possible_values = true)]
    decode: Option<Parts>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Parts {
    All,
    Key,
    Value,
}

impl DecodeOption {
    pub fn decoder(&self, target: &Target) -> Result<Decoder> {
        let registry = self.decode.map(|_| target.registry()).transpose()?;
        Ok(Decoder {
            parts: self.decode.unwrap_or(Parts::All),
            ..Decoder::new(registry)
        })
    }
}

/// The result of decoding a key or a value.
#[derive(Debug, Default)]
pub enum Outcome {
    /// The part is null, has no schema id, or was not to be decoded.
    #[default]
    Unchanged,
    Decoded(SchemaId, Box<RawValue>),
    /// The part is printed unchanged, for this reason.
    Failed(String),
}

impl Outcome {
    /// The JSON text, or else the original bytes.
    pub fn or<'a>(&'a self, original: Option<&'a [u8]>) -> Option<&'a [u8]> {
        match self {
            Outcome::Decoded(_, json) => Some(json.get().as_bytes()),
            _ => original,
        }
    }
}

#[derive(Debug, Default)]
pub struct DecodedRecord {
    pub key: Outcome,
    pub value: Outcome,
}

/// Without `--decode` it leaves every record unchanged.
pub struct Decoder {
    registry: Option<Registry>,
    deserializer: Option<Deserializer>,
    parts: Parts,
    failures: u64,
}

impl Decoder {
    /// Decodes keys and values if there is a registry.
    pub fn new(registry: Option<Registry>) -> Decoder {
        Decoder {
            deserializer: registry.clone().map(Deserializer::new),
            registry,
            parts: Parts::All,
            failures: 0,
        }
    }

    /// Fails if the registry is unreachable or rejects the credentials.
    pub async fn check_registry(&self) -> Result<()> {
        let Some(registry) = &self.registry else {
            return Ok(());
        };
        match registry.formats().await {
            Err(error) if error.is_transient() || error.status() == Some(401) => Err(error.into()),
            // Not every registry has this endpoint, or lets every user read it.
            _ => Ok(()),
        }
    }

    /// Reports a part that cannot be decoded on standard error.
    ///
    /// # Errors
    /// Fails if the registry does. The record may be valid, and must not count as consumed.
    pub async fn decode(&mut self, record: &ConsumerRecord) -> Result<DecodedRecord> {
        let mut decoded = DecodedRecord::default();
        let Some(deserializer) = &self.deserializer else {
            return Ok(decoded);
        };
        for (part, payload, outcome, skipped_by) in [
            (Part::Key, &record.key, &mut decoded.key, Parts::Value),
            (Part::Value, &record.value, &mut decoded.value, Parts::Key),
        ] {
            let Some(payload) = payload.as_ref().filter(|_| self.parts != skipped_by) else {
                continue;
            };
            let location = || {
                let (topic, partition) = (&record.topic, record.partition);
                format!("{part} at offset {} of {topic}-{partition}", record.offset)
            };
            *outcome = match deserializer.to_json(part, payload, &record.headers).await {
                Ok(done) => Outcome::Decoded(
                    done.id,
                    RawValue::from_string(done.json).with_context(location)?,
                ),
                Err(DecodeError::NoSchemaId) => Outcome::Unchanged,
                Err(DecodeError::Registry(id, error)) => {
                    let action = format!("fetch schema {id} for the {}", location());
                    return Err(Error::new(error).context(action));
                }
                Err(error) => {
                    self.failures += 1;
                    if self.failures <= REPORTED_MAX {
                        eprintln!("tidelog: {}", plain(&format!("{}: {error}", location())));
                    }
                    Outcome::Failed(error.to_string())
                }
            };
        }
        Ok(decoded)
    }

    /// Fails if any key or value could not be decoded.
    pub fn finish(&self) -> Result<()> {
        match self.failures {
            0 => Ok(()),
            1 => bail!("1 key or value could not be decoded and was printed unchanged"),
            count => {
                bail!("{count} keys or values could not be decoded and were printed unchanged")
            }
        }
    }
}
