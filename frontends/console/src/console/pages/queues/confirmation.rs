//! The confirmation of a change that can discard the records of a declared queue.

use super::declared::DeclaredQueues;
use crate::console::PageRequest;
use serde::Deserialize;

/// The fields of `queue_confirmation.html`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Confirmation {
    /// The queue's name, as the user has typed it.
    name: String,
    /// The id of the queue that the preview has shown.
    id: String,
}

impl Confirmation {
    /// # Errors
    /// Returns a sentence for the user, unless the user has confirmed the change for this queue.
    pub fn check(&self, request: &PageRequest, name: &str) -> Result<(), String> {
        if self.name.trim() != name {
            return Err(format!(
                "Nothing was changed: to confirm, type the queue name, {name}."
            ));
        }
        let id = DeclaredQueues::of(request)
            .get(name)
            .map(|queue| queue.id.0);
        if id.is_none() || id != self.id.parse().ok() {
            let reason = "the queue was deleted or recreated after this page was loaded";
            return Err(format!("Nothing was changed: {reason}."));
        }
        Ok(())
    }
}
