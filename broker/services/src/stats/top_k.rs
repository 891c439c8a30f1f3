//! Keeps one hour of history for the top entries of an unbounded set, such as the busiest topics.

use super::ring::Ring;
use std::collections::HashMap;
use std::hash::Hash;

/// The number of entries kept.
pub const CAPACITY: usize = 64;
/// The factor by which an idle entry's weight decays per step. The weight halves in six minutes, so
/// an entry is not evicted as soon as it pauses.
const DECAY: f32 = 0.98;

struct Entry<const N: usize> {
    rings: [Ring; N],
    /// The decayed peak of the first statistic.
    weight: f32,
}

/// `N` statistics per key. The first one decides which keys are kept.
pub struct TopK<K, const N: usize>(HashMap<K, Entry<N>>);

impl<K, const N: usize> Default for TopK<K, N> {
    fn default() -> Self {
        TopK(HashMap::new())
    }
}

impl<K: Hash + Eq + Clone, const N: usize> TopK<K, N> {
    /// Records the values of one step. Keys that are missing get zeros.
    pub fn push(&mut self, step: i64, now: &HashMap<K, [f32; N]>) {
        for (name, entry) in &mut self.0 {
            let values = now.get(name).copied().unwrap_or([0.0; N]);
            entry.push(step, values);
        }
        let new = now.iter().filter(|(name, values)| {
            let is_tracked = self.0.contains_key(*name);
            !is_tracked && values[0] > 0.0
        });
        let mut new: Vec<_> = new.collect();
        new.sort_by(|(_, a), (_, b)| b[0].total_cmp(&a[0]));
        for (name, values) in new.into_iter().take(CAPACITY) {
            if self.0.len() >= CAPACITY && !self.evict_lighter(values[0]) {
                return;
            }
            let mut entry = Entry {
                rings: std::array::from_fn(|_| Ring::default()),
                weight: 0.0,
            };
            entry.push(step, *values);
            self.0.insert(name.clone(), entry);
        }
    }

    /// Evicts the entry with the lowest weight, if that is less than `weight`.
    fn evict_lighter(&mut self, weight: f32) -> bool {
        let entry = self.0.iter();
        let least = entry.min_by(|(_, a), (_, b)| a.weight.total_cmp(&b.weight));
        let least = least.filter(|(_, entry)| entry.weight < weight);
        let least = least.map(|(name, _)| name.clone());
        least.is_some_and(|name| self.0.remove(&name).is_some())
    }

    /// Returns each entry's means over the last minute, in descending order of the first statistic.
    /// Omits entries where that is zero.
    pub fn recent_means(&self) -> Vec<(K, [f32; N])> {
        let now = self.0.iter().map(|(name, entry)| {
            let now = entry.rings.each_ref().map(Ring::recent_mean);
            (name.clone(), now)
        });
        let mut now: Vec<_> = now.filter(|(_, now)| now[0] > 0.0).collect();
        now.sort_by(|(_, a), (_, b)| b[0].total_cmp(&a[0]));
        now
    }

    pub fn get(&self, name: &K) -> Option<&[Ring; N]> {
        self.0.get(name).map(|entry| &entry.rings)
    }
}

impl<const N: usize> Entry<N> {
    fn push(&mut self, step: i64, values: [f32; N]) {
        for (ring, value) in self.rings.iter_mut().zip(values) {
            ring.push(step, value);
        }
        self.weight = values[0].max(self.weight * DECAY);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_busiest_keys_survive_a_pause() {
        let mut top = TopK::default();
        let busy = |names: std::ops::Range<u16>| names.map(|n| (n, [f32::from(n)])).collect();
        top.push(1, &busy(0..1000));
        assert!(top.get(&936).is_some() && top.get(&935).is_none());
        // One idle step, then a step with less busy keys.
        top.push(2, &HashMap::new());
        top.push(3, &busy(0..500));
        assert!(top.get(&936).is_some() && top.get(&499).is_none());
        let (end, values) = top.get(&999).expect("the busiest")[0].values();
        assert_eq!((end, values), (3, vec![999.0, 0.0, 0.0]));
        let recent_means = top.recent_means();
        assert_eq!(
            (recent_means.len(), &recent_means[0]),
            (64, &(999, [333.0]))
        );
        // After an hour the idle keys are evicted.
        (4..364).for_each(|step| top.push(step, &busy(0..500)));
        assert!(top.get(&999).is_none() && top.get(&499).is_some());
        assert_eq!(top.0.len(), CAPACITY);
    }
}
