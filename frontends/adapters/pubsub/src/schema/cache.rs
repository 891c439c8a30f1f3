//! Keeps parsed revisions, which never change.

use super::{Revision, parse};
use crate::status::Result;
use crate::wire::SchemaType;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tidelog_messaging::catalog::QueueId;
use tidelog_schemas::Schema;

/// The cache starts again when its definitions exceed this size.
const TEXT_BYTES_MAX: usize = 2 << 20;
/// What a revision counts besides its text.
const REVISION_BYTES: usize = 256;

#[derive(Default)]
pub struct Cache(Mutex<Parsed>);

#[derive(Default)]
struct Parsed {
    by_revision: HashMap<(QueueId, String), Arc<Schema>>,
    text_bytes: usize,
}

impl Cache {
    /// `entry` is the schema's entry in the catalog.
    pub fn get(&self, entry: QueueId, revision: &Revision) -> Option<Arc<Schema>> {
        self.0
            .lock()
            .by_revision
            .get(&(entry, revision.id.clone()))
            .cloned()
    }

    /// Like [`Cache::get`], and parses a missing revision, which may take long.
    pub fn load(
        &self,
        entry: QueueId,
        kind: SchemaType,
        revision: &Revision,
    ) -> Result<Arc<Schema>> {
        if let Some(schema) = self.get(entry, revision) {
            return Ok(schema);
        }
        let schema = Arc::new(parse(kind, &revision.definition()?)?);
        let (mut parsed, bytes) = (self.0.lock(), REVISION_BYTES + revision.text_bytes());
        let _evicted =
            (parsed.text_bytes + bytes > TEXT_BYTES_MAX).then(|| std::mem::take(&mut *parsed));
        parsed.text_bytes += bytes;
        parsed
            .by_revision
            .insert((entry, revision.id.clone()), schema.clone());
        drop(parsed);
        Ok(schema)
    }
}
