//! Attaches schemas to topics, and validates messages against their revisions.
//!
//! A topic stores the name of its schema with `@` and the schema's origin. A schema that is created
//! under the name of a deleted one, perhaps by another user, therefore does not apply to the topic.

use crate::call::Call;
use crate::entries::resource;
use crate::name::Collection::Schemas;
use crate::schema::{self, PARSED_GROWTH, Revision, Revisions};
use crate::status::{Code, Result, invalid, require};
use crate::wire::{Encoding, SchemaSettings};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_messaging::budget::{Account, Upload};
use tidelog_messaging::catalog::QueueId;
use tidelog_messaging::json::tree_bytes;
use tidelog_messaging::{Message, Value};
use tidelog_schemas::Schema;

const DELETED: &str = "_deleted-schema_";
const ATTRIBUTES: [&str; 3] = [
    "googclient_schemaencoding",
    "googclient_schemaname",
    "googclient_schemarevisionid",
];
/// The time after which the validation of a request yields its worker to other requests.
const TURN: Duration = Duration::from_millis(10);

/// Parsed revisions with their ids, the newest first.
pub struct Candidates {
    pub all: Vec<(String, Arc<Schema>)>,
    _memory: Upload,
}

impl Candidates {
    /// Returns the id of the first revision that the data matches, or else the reason why it does
    /// not match the newest.
    fn first_match(&self, encoding: Encoding, data: &[u8]) -> std::result::Result<&str, String> {
        let mut first_reason = None;
        for (id, schema) in &self.all {
            match schema::mismatch(schema, encoding, data) {
                None => return Ok(id),
                Some(reason) => first_reason.get_or_insert(reason),
            };
        }
        Err(first_reason.unwrap_or_default())
    }

    /// Returns the id of the matching revision for each of the bodies. Fails if a body matches no
    /// revision.
    pub async fn matches(
        &self,
        account: &Account,
        encoding: Encoding,
        bodies: &[&[u8]],
    ) -> Result<Vec<&str>> {
        let mut memory = account.upload();
        if encoding == Encoding::Json {
            let largest_tree = || bodies.iter().map(|body| tree_bytes(body)).max();
            let bytes = bodies.iter().map(|body| body.len()).sum();
            memory
                .resize(account.work_on(bytes, largest_tree).await.unwrap_or(0))
                .await?;
        }
        let mut ids = Vec::with_capacity(bodies.len());
        while ids.len() < bodies.len() {
            // The validation always runs on a worker, because even a few bytes can take a long
            // time, for example as an Avro array of a million nulls.
            let turn = || {
                let began = Instant::now();
                for body in &bodies[ids.len()..] {
                    ids.push(self.first_match(encoding, body)?);
                    if began.elapsed() > TURN {
                        break;
                    }
                }
                Ok(())
            };
            let turn: std::result::Result<(), String> = account.work(turn).await;
            turn.map_err(|reason| {
                let (number, count) = (ids.len() + 1, bodies.len());
                invalid(format!(
                    "message {number} of {count} failed schema validation: {reason}"
                ))
            })?;
        }
        Ok(ids)
    }
}

impl Call {
    /// Returns the revisions in parsed form, and parses those that are not in this broker's cache.
    pub async fn candidates(
        &self,
        (entry, schema): (QueueId, &Revisions),
        revisions: &[&Revision],
    ) -> Result<Candidates> {
        let (cache, mut memory) = (&self.context.schemas, self.account.upload());
        let (mut all, mut text_bytes) = (Vec::new(), 0);
        for revision in revisions {
            let mut parsed = cache.get(entry, revision);
            if parsed.is_none() {
                text_bytes += revision.text_bytes();
                memory.resize(text_bytes * PARSED_GROWTH).await?;
                parsed = Some(
                    self.account
                        .work(|| cache.load(entry, schema.kind(), revision))
                        .await?,
                );
            }
            all.extend(parsed.map(|parsed| (revision.id.clone(), parsed)));
        }
        Ok(Candidates {
            all,
            _memory: memory,
        })
    }

    /// Checks the settings that a client has sent, and turns them into the stored ones.
    pub async fn attach_schema(&self, settings: &mut SchemaSettings) -> Result<()> {
        schema::check_encoding(settings.encoding())?;
        let name = Schemas.parse(&settings.schema)?;
        let schema: Revisions = resource(&*self.entry(name).await?, name)?;
        let (first, last) = (&settings.first_revision_id, &settings.last_revision_id);
        for id in [first, last].into_iter().filter(|id| !id.is_empty()) {
            schema.get(Some(id))?;
        }
        require(
            !schema.between(first, last).is_empty(),
            "first_revision_id must not be newer than last_revision_id",
        )?;
        settings.schema = format!("{name}@{}", schema.origin);
        Ok(())
    }

    /// Returns the name, the entry's id and the revisions of a topic's schema. It checks no ACL,
    /// because using the topic needs no permission on the schema.
    fn attached_schema<'a>(
        &self,
        stored: &'a SchemaSettings,
    ) -> Option<(&'a str, QueueId, Revisions)> {
        let (text, origin) = stored.schema.split_once('@')?;
        let name = Schemas.parse(text).ok()?;
        let entry = self
            .core()
            .find_queue(&self.client(name.project).namespace, &name.entry())?;
        let schema: Revisions = resource(&entry, name).ok()?;
        (origin.parse() == Ok(schema.origin)).then_some((text, entry.id, schema))
    }

    pub fn shown_schema_settings(&self, stored: SchemaSettings) -> SchemaSettings {
        let name = self
            .attached_schema(&stored)
            .map_or(DELETED, |(name, ..)| name);
        SchemaSettings {
            schema: name.to_owned(),
            ..stored
        }
    }

    /// Validates the messages for a topic, and adds the attributes that tell subscribers how to
    /// read them.
    pub async fn validate(&self, stored: &SchemaSettings, messages: &mut [Message]) -> Result<()> {
        let deleted = |what: &str| {
            Code::FailedPrecondition.because(format!(
                "{what} been deleted; update the topic's schema_settings"
            ))
        };
        let (name, entry, schema) = self
            .attached_schema(stored)
            .ok_or_else(|| deleted("the topic's schema has"))?;
        let revisions = schema.between(&stored.first_revision_id, &stored.last_revision_id);
        if revisions.is_empty() {
            return Err(deleted("all revisions that the topic allows have"));
        }
        let candidates = self.candidates((entry, &schema), &revisions).await?;
        let bodies = Vec::from_iter(messages.iter().map(|message| &message.body[..]));
        let ids = candidates
            .matches(&self.account, stored.encoding(), &bodies)
            .await?;
        let encoding = match stored.encoding() {
            Encoding::Json => "JSON",
            _ => "BINARY",
        };
        for (message, id) in messages.iter_mut().zip(ids) {
            message
                .properties
                .retain(|(key, _)| !ATTRIBUTES.contains(&&**key));
            let added = ATTRIBUTES.into_iter().zip([encoding, name, id]);
            message
                .properties
                .extend(added.map(|(key, value)| (key.to_owned(), Value::text(value.to_owned()))));
        }
        Ok(())
    }

    /// Parses a schema that is not stored. The result has one candidate, whose id is empty.
    pub async fn parse_schema(&self, schema: &crate::wire::Schema) -> Result<Candidates> {
        let mut memory = self.account.upload();
        memory
            .resize(schema.definition.len() * PARSED_GROWTH)
            .await?;
        let parsed = self
            .account
            .work(|| schema::parse(schema.r#type(), &schema.definition))
            .await?;
        Ok(Candidates {
            all: vec![(String::new(), Arc::new(parsed))],
            _memory: memory,
        })
    }
}
