//! Judges a path by the packets that it has lost.
//!
//! Delay is no evidence, because a leader's paths are slow whenever it is busy, and those of its successor
//! would be too. TCP fills a line while it loses far less than the threshold here.

use super::PathState;
use std::collections::VecDeque;

/// The number of samples that count. A sample covers about a second.
const WINDOW: usize = 20;
/// One sample counts with at most this loss, so that a short outage does not make a path lossy.
const SAMPLE_MAX: f64 = 0.12;
const LOSSY_FROM: f64 = 0.033;
const DOUBTFUL_FROM: f64 = 0.008;
/// A connection that stalls counts like this many samples of the highest loss.
const SAMPLES_PER_STALL: usize = 2;
/// A lossy path stays so for this many good samples. Each relapse quadruples that, so a path that is lossy
/// only under a leader's load cannot make the leadership go back and forth.
const PROBATION_MIN: u32 = 5;
const PROBATION_MAX: u32 = 1_800;
/// After this many good samples, earlier faults are forgotten.
const FORGIVEN_AFTER: u32 = 3_600;

/// The recent losses on the path to one peer.
#[derive(Debug, Default)]
pub struct LossHistory {
    samples: VecDeque<f64>,
    is_lossy: bool,
    /// The number of samples since the loss was last above the threshold.
    good_samples: u32,
    probation: u32,
}

impl LossHistory {
    /// Records that `lost` of `sent` segments were lost since the last sample.
    pub fn record(&mut self, sent: u32, lost: u32) {
        if sent == 0 {
            return;
        }
        self.samples
            .push_front((f64::from(lost) / f64::from(sent)).min(1.0));
        self.samples.truncate(WINDOW);
        let threshold = if self.is_lossy {
            LOSSY_FROM / 2.0
        } else {
            LOSSY_FROM
        };
        if self.mean(SAMPLE_MAX) >= threshold {
            self.good_samples = 0;
            if !std::mem::replace(&mut self.is_lossy, true) {
                self.probation = (self.probation * 4).clamp(PROBATION_MIN, PROBATION_MAX);
            }
            return;
        }
        self.good_samples = self.good_samples.saturating_add(1);
        self.is_lossy &= self.good_samples < self.probation;
        if self.good_samples == FORGIVEN_AFTER {
            self.probation = 0;
        }
    }

    /// Records that a connection has stalled while the peer was responding on others.
    pub fn record_stall(&mut self) {
        (0..SAMPLES_PER_STALL).for_each(|_| self.record(1, 1));
    }

    fn mean(&self, sample_max: f64) -> f64 {
        self.samples
            .iter()
            .fold(0.0, |sum, loss| sum + loss.min(sample_max))
            / WINDOW as f64
    }

    /// The share of the recent segments that was lost, from 0 to 1.
    pub fn ratio(&self) -> f64 {
        self.mean(1.0)
    }

    pub fn state(&self) -> PathState {
        // After a fault of all paths, the first to recover must not make the others look bad.
        let has_just_recovered =
            self.probation > 0 && self.good_samples < self.probation + WINDOW as u32;
        if self.is_lossy {
            PathState::Lossy
        } else if has_just_recovered || self.mean(SAMPLE_MAX) >= DOUBTFUL_FROM {
            PathState::Doubtful
        } else {
            PathState::Good
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of samples with this loss until the path is or is not lossy.
    fn samples_until(history: &mut LossHistory, percent: u32, is_lossy: bool) -> Option<u32> {
        (1..=2 * FORGIVEN_AFTER).find(|_| {
            history.record(100, percent);
            (history.state() == PathState::Lossy) == is_lossy
        })
    }

    #[test]
    fn only_a_lasting_and_heavy_loss_makes_a_path_lossy() {
        let samples = [100, 20, 5, 2]
            .map(|percent| samples_until(&mut LossHistory::default(), percent, true));
        assert_eq!(samples, [Some(6), Some(6), Some(14), None]);
    }

    #[test]
    fn only_repeated_stalls_make_a_path_lossy() {
        let mut history = LossHistory::default();
        for expected in [PathState::Doubtful, PathState::Doubtful, PathState::Lossy] {
            history.record_stall();
            assert_eq!(history.state(), expected);
        }
    }

    #[test]
    fn each_relapse_lengthens_the_probation_up_to_a_bound() {
        let mut history = LossHistory::default();
        let relapse = |history: &mut LossHistory| {
            samples_until(history, 20, true);
            samples_until(history, 0, false).expect("the path recovers")
        };
        let recoveries = [(); 7].map(|()| relapse(&mut history));
        assert_eq!(recoveries, [22, 37, 97, 337, 1_297, 1_817, 1_817]);
        assert_eq!(history.state(), PathState::Doubtful);
        assert_eq!(samples_until(&mut history, 0, true), None);
        assert_eq!(history.state(), PathState::Good);
        assert_eq!(relapse(&mut history), 22);
    }
}
