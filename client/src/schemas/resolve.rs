//! Fetches the references of a schema, parses it, and caches the result.

use super::cache::Cache;
use super::error::{Error, Result};
use super::model::{Definition, Deleted, Reference, Version};
use super::registry::Registry;
use crate::boxed;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::Arc;
use tidelog_schemas::limits::{DEPENDENCIES_MAX, TOTAL_BYTES_MAX};
use tidelog_schemas::wire::SchemaId;
use tidelog_schemas::{Dependency, Schema, SchemaError};

const CACHED_SCHEMAS_MAX: usize = 10_000;
/// Counts the texts of the schemas and their dependencies.
const CACHED_BYTES_MAX: usize = 32 << 20;

/// The schema of an id never changes, so entries do not expire.
#[derive(Clone)]
pub(super) struct SchemaCache(Arc<Mutex<Cache<SchemaId, Arc<Schema>>>>);

impl SchemaCache {
    pub(super) fn new() -> SchemaCache {
        let cache = Cache::new(CACHED_SCHEMAS_MAX, CACHED_BYTES_MAX);
        SchemaCache(Arc::new(Mutex::new(cache)))
    }

    pub(super) fn get(&self, id: SchemaId) -> Option<Arc<Schema>> {
        self.0.lock().get(&id).cloned()
    }
}

/// The name and the text of a dependency.
type Fetched = (String, String);

impl Registry {
    /// The parsed schema with this id. Up to 10,000 schemas and 32 MiB of their text are cached.
    ///
    /// # Errors
    /// As [`Registry::parse`]; [`Error::is_not_found`] if the id is unknown.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing in the registry.
    #[boxed]
    pub async fn schema(&self, id: SchemaId) -> Result<Arc<Schema>> {
        if let Some(schema) = self.cache.get(id) {
            return Ok(schema);
        }
        let (schema, bytes) = self.resolve(self.definition(id).await?).await?;
        let schema = Arc::new(schema);
        self.cache.0.lock().insert(id, schema.clone(), bytes);
        Ok(schema)
    }

    /// Parses a registered schema, fetching the schemas that it references directly or indirectly.
    ///
    /// # Errors
    /// [`Error::Schema`] if the schema is invalid, a referenced version does not exist, or they
    /// exceed the [limits](super::limits).
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing in the registry.
    #[boxed]
    pub async fn parse(&self, definition: &Definition) -> Result<Schema> {
        Ok(self.resolve(definition.clone()).await?.0)
    }

    /// Returns the schema and the size of all its texts.
    #[crate::boxed]
    async fn resolve(&self, definition: Definition) -> Result<(Schema, usize)> {
        let (fetched, bytes) = self.dependencies(&definition).await?;
        let parsed = tokio::task::spawn_blocking(move || {
            let dependencies = fetched.iter().map(|(name, text)| Dependency { name, text });
            let dependencies: Vec<_> = dependencies.collect();
            Schema::parse_registered(definition.format, &definition.text, &dependencies)
        });
        let parsed = parsed.await.unwrap_or_else(|error| {
            Err(SchemaError::Invalid(format!(
                "parsing was aborted: {error}"
            )))
        });
        Ok((parsed?, bytes))
    }

    /// Lists each name once, after the names that it references. The first reference to a name
    /// decides its version, which also ends cycles.
    async fn dependencies(&self, root: &Definition) -> Result<(Vec<Fetched>, usize)> {
        let mut names = HashSet::new();
        let mut fetched = Vec::new();
        let mut bytes = root.text.len();
        let mut stack = vec![(None, root.references.clone().into_iter())];
        while let Some((owner, references)) = stack.last_mut() {
            let Some(reference) = references.next() else {
                fetched.extend(owner.take());
                stack.pop();
                continue;
            };
            if !names.insert(reference.name.clone()) {
                continue;
            }
            if names.len() > DEPENDENCIES_MAX {
                return Err(too_large(DEPENDENCIES_MAX, "references"));
            }
            let Definition {
                text, references, ..
            } = self.referenced(&reference).await?;
            let names_bytes = references.iter().map(|r| r.name.len() + r.subject.len());
            bytes += text.len() + names_bytes.sum::<usize>();
            if bytes > TOTAL_BYTES_MAX {
                return Err(too_large(TOTAL_BYTES_MAX, "bytes with its references"));
            }
            stack.push((Some((reference.name, text)), references.into_iter()));
        }
        Ok((fetched, bytes))
    }

    async fn referenced(&self, reference: &Reference) -> Result<Definition> {
        let Reference {
            name,
            subject,
            version,
        } = reference;
        // Old records may use a deleted schema, whose references may be deleted too.
        let found = self.version(subject, Version::Number(*version), Deleted::Include);
        match found.await {
            Err(error) if error.is_not_found() => Err(Error::Schema(SchemaError::Invalid(
                format!("reference {name:?}: subject {subject:?} has no version {version}"),
            ))),
            found => Ok(found?.definition),
        }
    }
}

fn too_large(limit: usize, what: &str) -> Error {
    SchemaError::TooLarge(format!("the schema has more than {limit} {what}")).into()
}
