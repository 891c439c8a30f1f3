//! A schema as the catalog stores it.
//!
//! The ids of its revisions are consecutive numbers in eight hexadecimal digits, from a random
//! start. They therefore sort by age, so a topic's range of revisions keeps its meaning when the
//! revision at one of its ends is deleted.

use crate::status::{Code, Result, invalid, require};
use crate::wire::SchemaType;
use crate::wire::framing::gunzip;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use prost::Message;
use std::io::Write as _;

const REVISIONS_MAX: usize = 20;
/// The maximum compressed size of all revisions together. An entry of the catalog has 64 KiB, and
/// must also hold an IAM policy.
const COMPRESSED_BYTES_MAX: usize = 56 << 10;
const TEXT_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, PartialEq, Message)]
#[prost(skip_debug)]
pub struct Revisions {
    /// The id of the schema.
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(enumeration = "SchemaType", tag = "2")]
    pub kind: i32,
    /// The number of the first revision, which also distinguishes the schema from a deleted one of
    /// the same name.
    #[prost(uint32, tag = "3")]
    pub origin: u32,
    /// The number of revisions that have been added, including the deleted ones.
    #[prost(uint32, tag = "4")]
    added: u32,
    /// The revisions, the oldest first. A stored schema has at least one.
    #[prost(message, repeated, tag = "5")]
    pub all: Vec<Revision>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Revision {
    #[prost(string, tag = "1")]
    pub id: String,
    #[prost(int64, tag = "2")]
    pub created_ms: i64,
    #[prost(uint32, tag = "3")]
    text_bytes: u32,
    #[prost(bytes = "bytes", tag = "4")]
    compressed: Bytes,
}

impl Revision {
    pub fn text_bytes(&self) -> usize {
        self.text_bytes as usize
    }

    pub fn definition(&self) -> Result<String> {
        let text = gunzip(&self.compressed, self.text_bytes())?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }
}

impl Revisions {
    pub fn new(name: &str, kind: SchemaType) -> Revisions {
        Revisions {
            name: name.to_owned(),
            kind: kind.into(),
            origin: uuid::Uuid::new_v4().as_fields().0 >> 1,
            ..Revisions::default()
        }
    }

    /// Returns the revision with this id, or the newest revision if `id` is `None`.
    pub fn get(&self, id: Option<&str>) -> Result<&Revision> {
        let mut all = self.all.iter().rev();
        all.find(|each| id.is_none_or(|id| each.id == id))
            .ok_or_else(|| {
                let (name, id) = (&self.name, id.unwrap_or_default());
                Code::NotFound.because(format!("the schema {name} has no revision {id:?}"))
            })
    }

    /// Returns the revisions from `first` to `last`, the newest first. An empty id leaves that end
    /// unbounded.
    pub fn between(&self, first: &str, last: &str) -> Vec<&Revision> {
        let is_within =
            |each: &&Revision| *each.id >= *first && (last.is_empty() || *each.id <= *last);
        self.all.iter().rev().filter(is_within).collect()
    }

    pub fn add(&mut self, definition: &str, created_ms: i64) -> Result<()> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        let compressed = encoder
            .write_all(definition.as_bytes())
            .and_then(|()| encoder.finish());
        let compressed = compressed.expect("writing to memory succeeds");
        let total = |bytes: fn(&Revision) -> usize| self.all.iter().map(bytes).sum::<usize>();
        require(
            total(|each| each.compressed.len()) + compressed.len() <= COMPRESSED_BYTES_MAX
                && total(Revision::text_bytes) + definition.len() <= TEXT_BYTES_MAX,
            "the revisions of a schema may together have 1 MiB, and 56 KiB after compression",
        )?;
        let number = self.origin.checked_add(self.added);
        let Some(number) = number.filter(|_| self.all.len() < REVISIONS_MAX) else {
            return Err(Code::FailedPrecondition.because(format!(
                "a schema may have {REVISIONS_MAX} revisions; delete one of them first"
            )));
        };
        self.added += 1;
        self.all.push(Revision {
            id: format!("{number:08x}"),
            created_ms,
            text_bytes: definition.len() as u32,
            compressed: compressed.into(),
        });
        Ok(())
    }

    pub fn remove(&mut self, id: &str) -> Result<()> {
        self.get(Some(id))?;
        if self.all.len() == 1 {
            return Err(invalid(
                "the only revision cannot be deleted; delete the schema instead",
            ));
        }
        self.all.retain(|each| each.id != id);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        /// A step adds a revision, or removes the one at a position.
        #[test]
        fn revisions_behave_as_a_list(origin in 0..1_u32 << 31, steps in prop::collection::vec(prop::option::weighted(0.2, 0..20_usize), 0..50)) {
            let mut revisions = Revisions { origin, ..Revisions::new("s", SchemaType::Avro) };
            // The model has every revision that was added, and whether it still exists.
            let mut model: Vec<(String, String, bool)> = Vec::new();
            for (number, step) in steps.into_iter().enumerate() {
                let live = model.iter().filter(|each| each.2).count();
                if let Some((id, _, exists)) = step.and_then(|at| model.get_mut(at)) {
                    prop_assert_eq!(revisions.remove(id).is_ok(), *exists && live > 1);
                    *exists &= live == 1;
                } else if revisions.add(&number.to_string(), 0).is_ok() {
                    model.push((revisions.get(None).expect("added").id.clone(), number.to_string(), true));
                } else {
                    prop_assert_eq!(live, REVISIONS_MAX);
                }
                revisions = Revisions::decode(&*revisions.encode_to_vec()).expect("valid");
                let range = &model[model.len() / 3..=model.len() * 2 / 3];
                let found = revisions.between(&range[0].0, &range[range.len() - 1].0);
                let found = Vec::from_iter(found.iter().map(|each| each.definition().expect("valid")));
                let expected = range.iter().rev().filter(|each| each.2).map(|each| each.1.clone());
                prop_assert_eq!(found, Vec::from_iter(expected));
            }
        }
    }

    #[test]
    fn the_revisions_have_a_total_size() {
        let mut revisions = Revisions::new("s", SchemaType::Avro);
        let random: String = (0..4000)
            .map(|_| uuid::Uuid::new_v4().to_string())
            .collect();
        assert!(revisions.add(&random, 0).is_err());
        assert_eq!(revisions.add(&" ".repeat(TEXT_BYTES_MAX), 0), Ok(()));
        assert!(revisions.add(" ", 0).is_err());
    }
}
