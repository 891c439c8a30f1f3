//! Encodes the JSON of the produce form with a subject's schema.

use super::form::{Kind, ProduceForm};
use crate::console::PageRequest;
use crate::console::pages::schemas::{REGISTRY_TIMEOUT, timed_out};
use crate::console::pages::topic::subjects;
use bytes::Bytes;
use tidelog_client::Record;
use tidelog_client::schemas::{Part, Registry, Serializer, Version};
use tokio::time::timeout;

/// The form's fields that select the schema of one part. Empty ones mean the default.
struct Choice<'a> {
    subject: &'a str,
    version: &'a str,
    message: &'a str,
}

/// Replaces the parts of `record` that the form marks as JSON for a schema.
///
/// # Errors
/// Returns the message to show if a schema is unavailable or the JSON does not match it.
pub async fn encode(
    request: &PageRequest,
    form: &ProduceForm,
    record: &mut Record,
) -> Result<(), String> {
    let key = Choice {
        subject: &form.key_subject,
        version: &form.key_version,
        message: &form.key_message,
    };
    let value = Choice {
        subject: &form.value_subject,
        version: &form.value_version,
        message: &form.value_message,
    };
    for (part, kind, choice, payload) in [
        (Part::Key, form.key_kind, key, &mut record.key),
        (Part::Value, form.value_kind, value, &mut record.value),
    ] {
        let (Kind::Schema, Some(json)) = (kind, payload) else {
            continue;
        };
        let registry = request.registry();
        let registry = registry.map_err(|_| "the schema registry is off".to_owned())?;
        let subject = match choice.subject {
            "" => subjects::name(&record.topic, part),
            subject => subject.to_owned(),
        };
        let encoded = choice.encode(&registry, &subject, json.clone()).await;
        *json = encoded
            .map_err(|reason| format!("the {part} cannot be encoded for {subject}: {reason}"))?;
        // The header of a resent message would take precedence over the new prefix.
        record.headers.retain(|header| header.key != part.header());
    }
    Ok(())
}

impl Choice<'_> {
    async fn encode(
        &self,
        registry: &Registry,
        subject: &str,
        json: Bytes,
    ) -> Result<Bytes, String> {
        let version = match self.version.trim() {
            "" | "latest" => Version::Latest,
            text => match text.parse() {
                Ok(number) => Version::Number(number),
                Err(_) => return Err(format!("“{text}” is not a version number")),
            },
        };
        let found = timeout(
            REGISTRY_TIMEOUT,
            Serializer::new(registry, subject, version),
        )
        .await;
        let found = found.unwrap_or_else(|_| Err(timed_out()));
        let mut serializer = found.map_err(|error| error.to_string())?;
        if !self.message.trim().is_empty() {
            serializer = serializer.with_message(self.message.trim());
        }
        let encode = move || serializer.serialize_json(&String::from_utf8_lossy(&json));
        let encoded = tokio::task::spawn_blocking(encode).await;
        let encoded = encoded.map_err(|error| error.to_string())?;
        encoded.map_err(|error| error.to_string())
    }
}
