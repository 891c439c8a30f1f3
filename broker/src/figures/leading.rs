//! Keeps one hour of history for the top entries of an unbounded set, such as the busiest topics.

use super::ring::Ring;
use std::collections::HashMap;
use std::hash::Hash;

/// The number of entries kept.
const KEPT_MAX: usize = 64;
/// The factor by which an idle entry's weight decays per step. The weight halves in six minutes, so
/// an entry is not evicted as soon as it pauses.
const LEFT: f32 = 0.98;

struct Kept<const N: usize> {
    rings: [Ring; N],
    /// The decayed peak of the first statistic.
    weight: f32,
}

/// `N` statistics per key. The first one decides which keys are kept.
pub struct Leading<K, const N: usize>(HashMap<K, Kept<N>>);

impl<K, const N: usize> Default for Leading<K, N> {
    fn default() -> Self {
        Leading(HashMap::new())
    }
}

impl<K: Hash + Eq + Clone, const N: usize> Leading<K, N> {
    /// Records the values of one step. Keys that are missing get zeros.
    pub fn push(&mut self, step: i64, now: &HashMap<K, [f32; N]>) {
        for (name, kept) in &mut self.0 {
            let values = now.get(name).copied().unwrap_or([0.0; N]);
            kept.push(step, values);
        }
        let new = now.iter().filter(|(name, values)| {
            let is_kept = self.0.contains_key(*name);
            !is_kept && values[0] > 0.0
        });
        let mut new: Vec<_> = new.collect();
        new.sort_by(|(_, a), (_, b)| b[0].total_cmp(&a[0]));
        for (name, values) in new.into_iter().take(KEPT_MAX) {
            if self.0.len() >= KEPT_MAX && !self.make_room(values[0]) {
                return;
            }
            let mut kept = Kept {
                rings: std::array::from_fn(|_| Ring::default()),
                weight: 0.0,
            };
            kept.push(step, *values);
            self.0.insert(name.clone(), kept);
        }
    }

    /// Evicts the entry with the lowest weight, if that is less than `weight`.
    fn make_room(&mut self, weight: f32) -> bool {
        let kept = self.0.iter();
        let least = kept.min_by(|(_, a), (_, b)| a.weight.total_cmp(&b.weight));
        let least = least.filter(|(_, kept)| kept.weight < weight);
        let least = least.map(|(name, _)| name.clone());
        least.is_some_and(|name| self.0.remove(&name).is_some())
    }

    /// Returns each entry's means over the last minute, in descending order of the first statistic.
    /// Omits entries where that is zero.
    pub fn lately(&self) -> Vec<(K, [f32; N])> {
        let now = self.0.iter().map(|(name, kept)| {
            let now = kept.rings.each_ref().map(Ring::lately);
            (name.clone(), now)
        });
        let mut now: Vec<_> = now.filter(|(_, now)| now[0] > 0.0).collect();
        now.sort_by(|(_, a), (_, b)| b[0].total_cmp(&a[0]));
        now
    }

    pub fn get(&self, name: &K) -> Option<&[Ring; N]> {
        self.0.get(name).map(|kept| &kept.rings)
    }
}

impl<const N: usize> Kept<N> {
    fn push(&mut self, step: i64, values: [f32; N]) {
        for (ring, value) in self.rings.iter_mut().zip(values) {
            ring.push(step, value);
        }
        self.weight = values[0].max(self.weight * LEFT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_are_remembered_also_when_they_pause() {
        let mut leading = Leading::default();
        let busy = |names: std::ops::Range<u16>| names.map(|n| (n, [f32::from(n)])).collect();
        leading.push(1, &busy(0..1000));
        assert!(leading.get(&936).is_some() && leading.get(&935).is_none());
        // One idle step, then a step with less busy keys.
        leading.push(2, &HashMap::new());
        leading.push(3, &busy(0..500));
        assert!(leading.get(&936).is_some() && leading.get(&499).is_none());
        let (end, values) = leading.get(&999).expect("the busiest")[0].values();
        assert_eq!((end, values), (3, vec![999.0, 0.0, 0.0]));
        let lately = leading.lately();
        assert_eq!((lately.len(), &lately[0]), (64, &(999, [333.0])));
        // After an hour the idle keys are evicted.
        (4..364).for_each(|step| leading.push(step, &busy(0..500)));
        assert!(leading.get(&999).is_none() && leading.get(&499).is_some());
        assert_eq!(leading.0.len(), KEPT_MAX);
    }
}
