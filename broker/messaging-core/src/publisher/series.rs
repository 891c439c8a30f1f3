//! Keeps messages in order although their queue may refuse some of them.

use super::{BatchOutcome, Offsets};
use std::sync::{Arc, OnceLock};
use tidelog_messaging::Error;

/// Messages for one queue that their publisher will repeat if they fail. Once one has failed, the
/// later batches fail in the same way without being sent. They would otherwise overtake it if a
/// consumer made space in between.
#[derive(Clone, Default)]
pub struct Series(Arc<OnceLock<Error>>);

impl Series {
    /// Remembers the first failure. An invalid message never succeeds, and holds up no other.
    pub(super) fn observe(&self, outcome: &BatchOutcome) {
        let is_temporary = |error: &&Error| !matches!(error, Error::Invalid(_));
        let failure = match outcome {
            Ok(Offsets::From(_)) => None,
            Ok(Offsets::Each(all)) => all.iter().find_map(|it| it.as_ref().err()),
            Err(error) => Some(error),
        };
        if let Some(error) = failure.filter(is_temporary) {
            self.0.get_or_init(|| error.clone());
        }
    }

    pub(super) fn failure(&self) -> Option<Error> {
        self.0.get().cloned()
    }
}

impl PartialEq for Series {
    fn eq(&self, other: &Series) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
