//! Bounds the work of routing one message.

use crate::{Filter, Message};

/// The amount of work that is left. A step takes up to about 50 ns.
#[derive(Debug)]
pub struct Steps {
    left: usize,
    /// The cost of reading all of the message's properties, once a filter has needed it.
    of_properties: Option<usize>,
}

impl Steps {
    pub fn new(steps: usize) -> Steps {
        Steps {
            left: steps,
            of_properties: None,
        }
    }

    /// Uses up `steps`. Returns `None` if fewer are left.
    #[must_use]
    pub(super) fn take(&mut self, steps: usize) -> Option<()> {
        self.left = self.left.checked_sub(steps)?;
        Some(())
    }

    #[must_use]
    pub(super) fn take_for_filter(&mut self, filter: &Filter, message: &Message) -> Option<()> {
        self.take_for_sql(filter.text().len(), message)
    }

    /// Uses up the steps for a selector or an action whose text has this length.
    #[must_use]
    pub(super) fn take_for_sql(&mut self, bytes: usize, message: &Message) -> Option<()> {
        let of_properties = *self.of_properties.get_or_insert_with(|| {
            let texts = [&message.id, &message.correlation_id, &message.subject];
            let text_bytes: usize = texts.into_iter().flatten().map(String::len).sum();
            1 + (crate::table_bytes(&message.properties) + text_bytes) / 32
        });
        // A name with its operator takes at least four bytes, which bounds the number of names.
        self.take(bytes.div_ceil(4).saturating_mul(of_properties))
    }
}
