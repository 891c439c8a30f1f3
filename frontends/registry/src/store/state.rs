//! The registry's state: the result of applying the records of `_schemas` in order.

use super::definition::Definition;
use super::record::{self, Fields, Key, Scope, Version};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;
use std::sync::Arc;
use tidelog_broker_api::{LogPosition, StateRecord};
use tidelog_schemas::wire::Guid;

/// The field of the `NOOP` record that holds the highest id.
const MAX_ID: &str = "maxId";

/// A subject and a version number.
pub type VersionKey = (Arc<str>, i32);

/// The versions of a subject, including soft-deleted ones.
pub type Versions = BTreeMap<i32, Version>;

/// Every method is quick, because a lock is held meanwhile.
#[derive(Debug, Default, PartialEq)]
pub struct State {
    /// The end of the records that have been applied.
    pub position: LogPosition,
    /// The highest id that was ever given.
    pub max_id: i32,
    pub configs: HashMap<Scope, Fields>,
    pub modes: HashMap<Scope, Fields>,
    subjects: BTreeMap<Arc<str>, Versions>,
    definitions: HashMap<i32, Arc<Definition>>,
    /// The versions that hold each id.
    holders: BTreeSet<(i32, VersionKey)>,
    /// Referenced and referencing versions.
    referrers: BTreeSet<(VersionKey, VersionKey)>,
    ids_by_guid: BTreeSet<([u8; 16], i32)>,
    ids_by_fingerprint: BTreeSet<(u64, i32)>,
    /// The bytes of keys that another registry has written differently. Each needs its own tombstone.
    other_spellings: HashMap<Key, BTreeSet<Bytes>>,
}

/// Sorts before every version.
fn first_key() -> VersionKey {
    (Arc::default(), i32::MIN)
}

impl State {
    pub fn versions(&self, subject: &str) -> Option<&Versions> {
        self.subjects.get(subject)
    }

    pub fn version(&self, subject: &str, version: i32) -> Option<&Version> {
        self.versions(subject)?.get(&version)
    }

    /// A subject's versions that are not deleted, oldest first.
    pub fn live_versions(&self, subject: &str) -> impl DoubleEndedIterator<Item = (i32, &Version)> {
        let all = self.versions(subject).into_iter().flatten();
        all.filter_map(|(number, version)| (!version.is_deleted).then_some((*number, version)))
    }

    /// The subjects whose names begin with `prefix`, in order.
    pub fn subjects<'a>(
        &'a self,
        prefix: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Versions)> {
        let from = (Bound::Included(prefix), Bound::Unbounded);
        let subjects = self.subjects.range::<str, _>(from);
        subjects.take_while(move |(name, _)| name.starts_with(prefix))
    }

    pub fn definition(&self, id: i32) -> Option<&Arc<Definition>> {
        self.definitions.get(&id)
    }

    /// The versions that have this id, including soft-deleted ones.
    pub fn holders(&self, id: i32) -> impl Iterator<Item = &VersionKey> {
        let from = self.holders.range((id, first_key())..);
        from.map_while(move |(held, holder)| (*held == id).then_some(holder))
    }

    /// The versions of one subject that have this id.
    pub fn holders_in<'a>(
        &'a self,
        id: i32,
        subject: &'a str,
    ) -> impl Iterator<Item = (i32, &'a Version)> {
        let found = self.subjects.get_key_value(subject).into_iter();
        found.flat_map(move |(name, versions)| {
            let range = (id, (name.clone(), i32::MIN))..=(id, (name.clone(), i32::MAX));
            let holders = self.holders.range(range);
            holders.filter_map(|(_, (_, number))| Some((*number, versions.get(number)?)))
        })
    }

    /// The versions that reference `key`, including soft-deleted ones.
    pub fn referrers(&self, key: VersionKey) -> impl Iterator<Item = (&VersionKey, &Version)> {
        let from = self.referrers.range((key.clone(), first_key())..);
        from.take_while(move |(referenced, _)| *referenced == key)
            .filter_map(|(_, referrer)| Some((referrer, self.version(&referrer.0, referrer.1)?)))
    }

    /// One schema has several ids if it was imported with them.
    pub fn ids_with_guid(&self, guid: Guid) -> impl Iterator<Item = i32> {
        let range = (guid.0, i32::MIN)..=(guid.0, i32::MAX);
        self.ids_by_guid.range(range).map(|(_, id)| *id)
    }

    pub fn ids_with_fingerprint(&self, fingerprint: u64) -> impl Iterator<Item = i32> {
        let range = (fingerprint, i32::MIN)..=(fingerprint, i32::MAX);
        self.ids_by_fingerprint.range(range).map(|(_, id)| *id)
    }

    /// The numbers of ids and of subjects.
    pub fn counts(&self) -> (usize, usize) {
        (self.definitions.len(), self.subjects.len())
    }

    /// The tombstones that remove a key in every spelling.
    pub fn tombstones(&self, key: &Key) -> Vec<StateRecord> {
        let others = self.other_spellings.get(key).into_iter().flatten().cloned();
        let keys = others.chain([key.to_bytes()]);
        keys.map(|key| StateRecord { key, value: None }).collect()
    }

    /// The record that keeps the highest id known after its schema is deleted and compacted away.
    pub fn max_id_record(&self) -> StateRecord {
        Key::Noop.with_value(&serde_json::json!({MAX_ID: self.max_id}))
    }

    /// Applies a record. One that is malformed is logged and skipped, as by every other broker.
    pub fn apply(&mut self, record: &StateRecord) {
        let applied = Key::parse(&record.key).and_then(|key| {
            let Some(key) = key else { return Ok(()) };
            self.note_spelling(&key, record);
            match &record.value {
                Some(value) => self.apply_value(key, value),
                None => {
                    self.apply_tombstone(key);
                    Ok(())
                }
            }
        });
        if let Err(reason) = applied {
            let key = String::from_utf8_lossy(&record.key[..record.key.len().min(200)]);
            tracing::warn!("skipping the malformed record {key:?} of _schemas: {reason:.200}");
        }
    }

    fn note_spelling(&mut self, key: &Key, record: &StateRecord) {
        if record.key == key.to_bytes() {
            return;
        }
        let spellings = self.other_spellings.entry(key.clone()).or_default();
        if record.value.is_some() {
            // A copy, because the record's key shares the buffer of a whole read.
            spellings.insert(Bytes::copy_from_slice(&record.key));
        } else {
            spellings.remove(&record.key);
        }
        if spellings.is_empty() {
            self.other_spellings.remove(key);
        }
    }

    fn apply_value(&mut self, key: Key, value: &[u8]) -> Result<(), String> {
        match key {
            Key::Schema(subject, number) => {
                // The id is taken even if the schema is of an unknown type.
                let version = Version::parse(value)
                    .inspect_err(|_| self.raise_max_id(record::number(value, "id")))?;
                self.insert((subject, number), version);
            }
            Key::Config(scope) => drop(self.configs.insert(scope, record::unscoped(value)?)),
            Key::Mode(scope) => drop(self.modes.insert(scope, record::unscoped(value)?)),
            Key::DeleteSubject(subject) => {
                let last = record::number(value, "version").ok_or("the value has no version")?;
                if let Some(versions) = self.subjects.get_mut(&subject) {
                    let deleted = versions.range_mut(..=last);
                    deleted.for_each(|(_, version)| version.is_deleted = true);
                }
            }
            Key::ClearSubject(scope) => self.clear_deleted(&scope),
            Key::Noop => self.raise_max_id(record::number(value, MAX_ID)),
        }
        Ok(())
    }

    fn apply_tombstone(&mut self, key: Key) {
        match key {
            Key::Schema(subject, number) => self.remove(&(subject, number)),
            Key::Config(scope) => drop(self.configs.remove(&scope)),
            Key::Mode(scope) => drop(self.modes.remove(&scope)),
            Key::DeleteSubject(_) | Key::ClearSubject(_) | Key::Noop => {}
        }
    }

    /// Records and clients may still have the ids of schemas that forced recoveries have lost.
    pub fn skip_lost_ids(&mut self, loss_count: usize) {
        const IDS_PER_LOSS: usize = 1_000_000;
        self.raise_max_id(i32::try_from(loss_count * IDS_PER_LOSS).ok());
    }

    fn raise_max_id(&mut self, id: Option<i32>) {
        self.max_id = self.max_id.max(id.unwrap_or(0));
    }

    fn clear_deleted(&mut self, scope: &Scope) {
        let mut deleted = Vec::new();
        for (subject, versions) in self.subjects(scope.as_deref().unwrap_or_default()) {
            if scope.as_ref().is_none_or(|name| name == subject) {
                let versions = versions.iter().filter(|(_, version)| version.is_deleted);
                deleted.extend(versions.map(|(number, _)| (subject.clone(), *number)));
            }
        }
        deleted.iter().for_each(|key| self.remove(key));
    }

    fn insert(&mut self, key: VersionKey, mut version: Version) {
        self.remove(&key);
        let id = version.id;
        self.raise_max_id(Some(id));
        match self.definitions.get(&id) {
            Some(first) if *first == version.definition => version.definition = first.clone(),
            Some(_) => tracing::warn!(
                "version {} of subject {:?} has the id {id} of a different schema, which keeps it",
                key.1,
                key.0
            ),
            None => {
                let definition = &version.definition;
                self.ids_by_guid.insert((definition.guid.0, id));
                self.ids_by_fingerprint.insert((definition.fingerprint, id));
                self.definitions.insert(id, definition.clone());
            }
        }
        for reference in &version.definition.references {
            let referenced = (Arc::from(&*reference.subject), reference.version);
            self.referrers.insert((referenced, key.clone()));
        }
        self.holders.insert((id, key.clone()));
        let versions = self.subjects.entry(key.0).or_default();
        versions.insert(key.1, version);
    }

    fn remove(&mut self, key: &VersionKey) {
        let Some(versions) = self.subjects.get_mut(&key.0) else {
            return;
        };
        let Some(Version { id, definition, .. }) = versions.remove(&key.1) else {
            return;
        };
        if versions.is_empty() {
            self.subjects.remove(&key.0);
        }
        for reference in &definition.references {
            let referenced = (Arc::from(&*reference.subject), reference.version);
            self.referrers.remove(&(referenced, key.clone()));
        }
        self.holders.remove(&(id, key.clone()));
        if self.holders(id).next().is_none()
            && let Some(definition) = self.definitions.remove(&id)
        {
            self.ids_by_guid.remove(&(definition.guid.0, id));
            self.ids_by_fingerprint
                .remove(&(definition.fingerprint, id));
        }
    }
}
