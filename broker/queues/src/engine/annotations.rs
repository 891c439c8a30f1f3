//! Annotations: the properties that consumers add to a message. The record does not change. The
//! annotations are part of the replicated state, and are merged into each delivery and into the
//! dead letter.

use super::Engine;
use crate::source::{Record, Source};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::sync::Arc;
use tidelog_messaging::record::{decode, decode_table, encode, encode_table};
use tidelog_messaging::{ANNOTATION_BYTES_MAX, Table};

/// The most bytes of annotations for all messages of a partition. The size is limited because every
/// checkpoint stores them.
const PARTITION_BYTES_MAX: u64 = 8 << 20;

fn merge(table: &mut Table, encoded: &Bytes) {
    let added = decode_table(encoded.clone());
    let names: BTreeSet<&String> = added.iter().map(|(name, _)| name).collect();
    table.retain(|(name, _)| !names.contains(name));
    table.extend(added);
}

pub(super) fn annotated(mut record: Record, annotations: Option<&Bytes>) -> Record {
    if let Some(annotations) = annotations {
        let mut message = decode(record.fields);
        merge(&mut message.properties, annotations);
        record.fields = encode(&message);
    }
    record
}

impl<S: Source> Engine<S> {
    /// Adds annotations to a message. Returns false, and changes nothing, if the annotations would
    /// exceed a limit.
    pub(super) fn annotate(&mut self, offset: i64, added: &Bytes) -> bool {
        let earlier = self.annotations_of(offset).cloned().unwrap_or_default();
        let others = self.index.counts().annotation_bytes + self.outbox.annotation_bytes()
            - earlier.len() as u64;
        let mut table = decode_table(earlier);
        merge(&mut table, added);
        let encoded = encode_table(&table);
        let fits = encoded.len() <= ANNOTATION_BYTES_MAX
            && others + encoded.len() as u64 <= PARTITION_BYTES_MAX;
        if fits && !encoded.is_empty() {
            self.index
                .change(offset, |entry| entry.annotations = Some(Arc::new(encoded)));
        }
        fits
    }

    fn annotations_of(&self, offset: i64) -> Option<&Bytes> {
        self.index.get(offset)?.annotations.as_deref()
    }

    pub(super) fn with_annotations(&self, record: Record) -> Record {
        let has_any = self.index.counts().annotation_bytes > 0;
        let annotations = has_any.then(|| self.annotations_of(record.offset));
        annotated(record, annotations.flatten())
    }
}
