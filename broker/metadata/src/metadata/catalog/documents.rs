//! The [documents](tidelog_messaging::Documents) of adapters. They require `metadata.version` 8.

use super::Catalog;
use super::commands::{Applied, DocumentRecord, Refusal};
use std::sync::Arc;

impl Catalog {
    pub fn document(&self, name: &str) -> Option<&DocumentRecord> {
        self.documents.iter().find(|document| document.name == name)
    }

    pub(super) fn set_document(&mut self, next: DocumentRecord) -> Applied {
        let current = self.document(&next.name);
        if current == Some(&next) {
            return Ok(false);
        }
        if next.version != current.map_or(0, |current| current.version) + 1 {
            return Err((Refusal::Stale, "the document was changed".to_owned()));
        }
        let documents = Arc::make_mut(&mut self.documents);
        documents.retain(|document| document.name != next.name);
        documents.push(next);
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(version: u64, value: &'static str) -> DocumentRecord {
        DocumentRecord {
            name: "layout".to_owned(),
            version,
            value: value.into(),
        }
    }

    #[test]
    fn only_the_next_version_replaces_a_document_and_a_snapshot_keeps_it() {
        let mut catalog = Catalog::default();
        assert!(catalog.set_document(document(2, "early")).is_err());
        assert_eq!(catalog.set_document(document(1, "first")), Ok(true));
        assert_eq!(catalog.set_document(document(1, "first")), Ok(false));
        assert!(catalog.set_document(document(1, "rival")).is_err());
        assert_eq!(catalog.set_document(document(2, "second")), Ok(true));
        let restored = Catalog::from_record(catalog.record().as_ref(), 0);
        assert_eq!(restored.document("layout"), Some(&document(2, "second")));
    }
}
