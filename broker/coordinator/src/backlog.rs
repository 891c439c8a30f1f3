//! Requests that wait in [lanes](crate::Shard::lane), which take turns.

use std::collections::{HashMap, VecDeque};

pub struct Backlog<T> {
    /// No lane is empty.
    lanes: HashMap<String, VecDeque<T>>,
    /// The names of the lanes, in the order in which they are served.
    order: VecDeque<String>,
    len: usize,
}

impl<T> Default for Backlog<T> {
    fn default() -> Self {
        Backlog {
            lanes: HashMap::new(),
            order: VecDeque::new(),
            len: 0,
        }
    }
}

impl<T> Backlog<T> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn push(&mut self, lane: String, item: T) {
        if !self.lanes.contains_key(&lane) {
            self.order.push_back(lane.clone());
        }
        self.lanes.entry(lane).or_default().push_back(item);
        self.len += 1;
    }

    /// Takes the oldest item of the next lane.
    pub fn pop(&mut self) -> Option<T> {
        let lane = self.order.pop_front()?;
        let items = self.lanes.get_mut(&lane)?;
        let item = items.pop_front()?;
        if items.is_empty() {
            self.lanes.remove(&lane);
        } else {
            self.order.push_back(lane);
        }
        self.len -= 1;
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_lane_delays_another_by_one_item_and_keeps_its_order() {
        let mut backlog = Backlog::default();
        for item in 0..200 {
            backlog.push("large".to_owned(), item);
        }
        backlog.push("small".to_owned(), -1);
        assert_eq!(backlog.len(), 201);
        assert_eq!([backlog.pop(), backlog.pop()], [Some(0), Some(-1)]);
        assert!(std::iter::from_fn(|| backlog.pop()).eq(1..200));
        assert!(backlog.is_empty() && backlog.lanes.is_empty());
    }
}
