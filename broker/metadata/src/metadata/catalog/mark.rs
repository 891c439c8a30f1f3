//! The mark of a queue that keeps its former policies.

use tidelog_messaging::catalog::Queue;
use tidelog_messaging::{Table, Value};

/// Marks a queue whose policies are selected as below `metadata.version` 8, regardless of its type.
/// The migration sets it if the other selection would shorten the queue, and an operator removes it.
pub const FORMER_POLICIES: &str = "former.policies";

pub(super) fn keeps_former_policies(queue: &Queue) -> bool {
    queue.definition.attribute(FORMER_POLICIES).is_some()
}

pub(super) fn marked(queue: &Queue) -> Queue {
    let mut queue = queue.clone();
    let mark = (FORMER_POLICIES.to_owned(), Value::Bool(true));
    queue.definition.attributes.push(mark);
    queue
}

/// The new `attributes` of `queue`, with its mark unless they set it to false. An adapter that replaces
/// all attributes does not know the mark.
pub(super) fn keep_mark(queue: &Queue, attributes: &Table) -> Table {
    let mark = |value| (FORMER_POLICIES.to_owned(), Value::Bool(value));
    let mut kept = attributes.clone();
    kept.retain(|(name, _)| name != FORMER_POLICIES);
    if keeps_former_policies(queue) && !attributes.contains(&mark(false)) {
        kept.push(mark(true));
    }
    kept
}
