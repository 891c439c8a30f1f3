//! Compares the keywords for arrays.

use super::Pair;
use super::scalars::LimitKinds;
use crate::comparison::Step;
use crate::json_schema::nodes::{ANYTHING, Arrays};

const ITEMS: LimitKinds = [
    "MIN_ITEMS_ADDED",
    "MIN_ITEMS_INCREASED",
    "MAX_ITEMS_ADDED",
    "MAX_ITEMS_DECREASED",
];
const CONTAINS: LimitKinds = [
    "MIN_CONTAINS_ADDED",
    "MIN_CONTAINS_INCREASED",
    "MAX_CONTAINS_ADDED",
    "MAX_CONTAINS_DECREASED",
];

impl Pair<'_, '_> {
    pub(super) fn arrays(&mut self, reader: &Arrays, writer: &Arrays) {
        self.count(reader.count, writer.count, ITEMS, "items");
        if reader.is_unique && !writer.is_unique {
            self.out.fail(Step::Here, "UNIQUE_ITEMS_ADDED", || {
                "the reader requires unique items, and the writer does not".to_owned()
            });
        }
        let listed = reader.prefix.len().max(writer.prefix.len());
        let length = writer.count.max.unwrap_or(usize::MAX);
        for index in 0..listed.min(length) {
            let (step, nodes) = (Step::Item(index), (reader.item(index), writer.item(index)));
            if index < reader.prefix.len().min(writer.prefix.len()) || nodes.0 == ANYTHING {
                self.out.need(step, self.goal.inner(nodes.0, nodes.1));
                continue;
            }
            let kinds = [
                "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
            ];
            self.remainder(step, nodes, kinds, "this item");
        }
        if length > listed {
            let kinds = ["ADDITIONAL_ITEMS_REMOVED", "ADDITIONAL_ITEMS_NARROWED"];
            self.remainder(
                Step::AnyItem,
                (reader.rest, writer.rest),
                kinds,
                "these items",
            );
        }
        let kinds = ["UNEVALUATED_ITEMS_REMOVED", "UNEVALUATED_ITEMS_NARROWED"];
        let written = Some(writer.rest).filter(|&rest| rest != ANYTHING);
        let nodes = (reader.unevaluated, written.unwrap_or(writer.unevaluated));
        self.remainder(Step::AnyItem, nodes, kinds, "unevaluated items");
        self.contains(reader, writer);
    }

    fn contains(&mut self, reader: &Arrays, writer: &Arrays) {
        let Some((read, limits)) = reader.contains else {
            return;
        };
        let Some((written, written_limits)) = writer.contains else {
            return self.out.fail(Step::Here, "CONTAINS_ADDED", || {
                "the reader has \"contains\", and the writer does not".to_owned()
            });
        };
        self.count(limits, written_limits, CONTAINS, "matching items");
        let goal = self.goal.inner(read, written);
        // With an upper limit, the reader must not count more items than the writer.
        for direction in std::iter::once(goal).chain(limits.max.map(|_| goal.reversed())) {
            self.out
                .any(Step::Here, vec![direction], "CONTAINS_CHANGED", || {
                    "the reader's \"contains\" matches other items than the writer's".to_owned()
                });
        }
    }
}
