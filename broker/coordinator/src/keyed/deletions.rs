//! Reports the entries that are deleted without their owners, so that their adapter can clean up.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tidelog_messaging::DeletedEntry;
use tokio::sync::mpsc;

/// The channels for deleted entries, by table. Clones share them.
#[derive(Clone, Default)]
pub struct Deletions(Arc<Mutex<HashMap<&'static str, mpsc::UnboundedSender<DeletedEntry>>>>);

impl Deletions {
    pub fn listen(&self, table: &'static str) -> mpsc::UnboundedReceiver<DeletedEntry> {
        let (sender, entries) = mpsc::unbounded_channel();
        self.0.lock().insert(table, sender);
        entries
    }

    pub fn report(&self, table: &str, entry: DeletedEntry) {
        if let Some(listener) = self.0.lock().get(table) {
            let _ = listener.send(entry);
        }
    }
}
