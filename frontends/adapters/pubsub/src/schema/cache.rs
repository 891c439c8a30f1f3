//! Caches parsed revisions, which never change.

use super::{Revision, parse};
use crate::status::Result;
use crate::wire::SchemaType;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tidelog_messaging::catalog::QueueId;
use tidelog_schemas::Schema;

/// The total size of the cached definitions at which the cache is emptied.
const TEXT_BYTES_MAX: usize = 2 << 20;
/// The size that a revision counts in addition to its text.
const REVISION_BYTES: usize = 256;

#[derive(Default)]
pub struct Cache(Mutex<Parsed>);

#[derive(Default)]
struct Parsed {
    by_revision: HashMap<(QueueId, String), Arc<Schema>>,
    text_bytes: usize,
}

impl Cache {
    /// Returns a revision if it is in the cache. `entry` is the id of the schema's entry in the
    /// catalog.
    pub fn get(&self, entry: QueueId, revision: &Revision) -> Option<Arc<Schema>> {
        self.0
            .lock()
            .by_revision
            .get(&(entry, revision.id.clone()))
            .cloned()
    }

    /// Returns a revision like [`Cache::get`], but parses it if it is missing, which may take a
    /// long time.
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
