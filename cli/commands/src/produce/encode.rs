//! `--schema` and `--key-schema`: encodes JSON with the schemas of a registry.

use crate::output::Target;
use crate::schema::selector::{Selector, suggest};
use anyhow::{Context, Result, bail};
use clap::Args;
use tidelog_client::Record;
use tidelog_client::schemas::{Format, Part, Registry, Serializer};

#[derive(Debug, Args)]
pub struct SchemaOptions {
    /// Read each value as JSON and encode it with this schema of the registry; the version defaults
    /// to the latest
    #[arg(long, value_name = "SUBJECT[:VERSION]")]
    schema: Option<Selector>,
    /// The same for each key
    #[arg(long, value_name = "SUBJECT[:VERSION]")]
    key_schema: Option<Selector>,
    /// Protobuf message of the values; defaults to the first of the schema
    #[arg(long, value_name = "NAME", requires = "schema")]
    message: Option<String>,
    /// Protobuf message of the keys
    #[arg(long, value_name = "NAME", requires = "key_schema")]
    key_message: Option<String>,
}

impl SchemaOptions {
    pub fn has_key_schema(&self) -> bool {
        self.key_schema.is_some()
    }
}

/// Without schemas it leaves every record unchanged.
#[derive(Debug, Default)]
pub struct Encoder(Vec<(Part, Serializer)>);

impl Encoder {
    pub async fn load(options: &SchemaOptions, target: &Target) -> Result<Encoder> {
        let mut serializers = Vec::new();
        for (part, selector, message) in [
            (Part::Key, &options.key_schema, &options.key_message),
            (Part::Value, &options.schema, &options.message),
        ] {
            if let Some(selector) = selector {
                let serializer =
                    serializer(&target.registry()?, selector, message.as_deref()).await;
                serializers.push((part, serializer?));
            }
        }
        Ok(Encoder(serializers))
    }

    pub fn encodes(&self, part: Part) -> bool {
        self.0.iter().any(|(encoded, _)| *encoded == part)
    }

    /// Replaces JSON text with its encoding. A null key or value stays null.
    pub fn encode(&self, mut record: Record) -> Result<Record> {
        for (part, serializer) in &self.0 {
            let payload = match part {
                Part::Key => &mut record.key,
                Part::Value => &mut record.value,
            };
            if let Some(payload) = payload {
                let json =
                    str::from_utf8(payload).with_context(|| format!("the {part} is not UTF-8"))?;
                let encoded = serializer.serialize_json(json);
                *payload = encoded.with_context(|| format!("invalid {part}"))?;
            }
            // The id in a copied header would take precedence over the new prefix.
            record.headers.retain(|header| header.key != part.header());
        }
        Ok(record)
    }
}

async fn serializer(
    registry: &Registry,
    selector: &Selector,
    message: Option<&str>,
) -> Result<Serializer> {
    let subject = &selector.subject;
    let serializer = match Serializer::new(registry, subject, selector.or_latest()).await {
        Ok(serializer) => serializer,
        Err(error) => return Err(suggest(registry, subject, error).await),
    };
    match (serializer.schema().format(), message) {
        (_, None) => Ok(serializer),
        (Format::Protobuf, Some(name)) => Ok(serializer.with_message(name)),
        (format, Some(_)) => {
            bail!("only Protobuf schemas have messages, and subject {subject:?} is {format}")
        }
    }
}
