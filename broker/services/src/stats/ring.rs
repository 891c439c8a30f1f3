//! A ring buffer with the last hour of one statistic.

/// The interval between two values.
pub const STEP_MS: i64 = 10_000;
/// The number of values kept: one hour.
pub const LENGTH: usize = 360;

/// One value per step of wall-clock time. Steps without a sample are NaN.
#[derive(Debug, Clone)]
pub struct Ring {
    /// The step of the first recorded value, counted from the Unix epoch.
    begin: i64,
    /// The step of the newest value.
    end: i64,
    /// Indexed by step modulo the length.
    values: Box<[f32]>,
}

impl Default for Ring {
    fn default() -> Ring {
        Ring {
            begin: i64::MAX,
            end: 0,
            values: vec![f32::NAN; LENGTH].into(),
        }
    }
}

impl Ring {
    /// Records the value of a step. If the clock went backwards, later values are discarded.
    pub fn push(&mut self, step: i64, value: f32) {
        let passed = self.end.min(step) + 1..=self.end.max(step);
        for passed in passed.take(LENGTH) {
            *self.at(passed) = f32::NAN;
        }
        (self.begin, self.end) = (self.begin.min(step), step);
        *self.at(step) = value;
    }

    fn at(&mut self, step: i64) -> &mut f32 {
        &mut self.values[slot(step)]
    }

    /// Returns the step of the newest value, and the values of the hour up to it (fewer if
    /// recording began later).
    pub fn values(&self) -> (i64, Vec<f32>) {
        let begin = self.begin.max(self.end - LENGTH as i64 + 1);
        let steps = begin..=self.end;
        (
            self.end,
            steps.map(|step| self.values[slot(step)]).collect(),
        )
    }
}

/// The number of values that count as recent: one minute.
const RECENT_STEPS: usize = 6;

impl Ring {
    /// The mean of the newest values.
    pub fn recent_mean(&self) -> f32 {
        let (_, values) = self.values();
        let known = values
            .iter()
            .rev()
            .take(RECENT_STEPS)
            .filter(|v| !v.is_nan());
        let count = known.clone().count().max(1);
        known.sum::<f32>() / count as f32
    }
}

fn slot(step: i64) -> usize {
    step.rem_euclid(LENGTH as i64) as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    #[test]
    fn the_recent_mean_covers_one_minute() {
        let mut ring = Ring::default();
        assert_eq!(ring.recent_mean(), 0.0);
        (0..20).for_each(|step| ring.push(step, 600.0));
        (20..23).for_each(|step| ring.push(step, 0.0));
        assert_eq!(ring.recent_mean(), 300.0);
        // A step without a sample.
        ring.push(24, 0.0);
        assert_eq!(ring.recent_mean(), 120.0);
    }

    proptest! {
        /// The model is a map that drops values that are older than an hour or in the future.
        #[test]
        fn a_ring_has_the_last_hour(
            moves in prop::collection::vec((prop_oneof![8 => 0..3i64, 1 => -500..1000i64], 0..100u8), 1..500)
        ) {
            let (mut ring, mut model) = (Ring::default(), BTreeMap::new());
            let (mut step, mut begin) = (176_000_000, i64::MAX);
            for (by, value) in moves {
                step += by;
                begin = begin.min(step);
                ring.push(step, f32::from(value));
                model.retain(|at, _| *at < step && *at > step - LENGTH as i64);
                model.insert(step, f32::from(value));
            }
            let (end, values) = ring.values();
            prop_assert_eq!(end, step);
            let first = end + 1 - values.len() as i64;
            let known = values.iter().enumerate().filter(|(_, value)| !value.is_nan());
            let known: BTreeMap<i64, f32> = known.map(|(at, v)| (first + at as i64, *v)).collect();
            prop_assert_eq!(first, begin.max(end - LENGTH as i64 + 1));
            prop_assert_eq!(known, model);
        }
    }
}
