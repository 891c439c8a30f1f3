//! Lets a unit test run the checks of a fuzz target on mutations of its corpus.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;

pub fn run(corpus: &[&[u8]], check: fn(&[u8])) {
    proptest!(|(copies in vec(any::<(Index, Index)>(), 0..3))| {
        for seed in corpus {
            let mut data = seed.to_vec();
            for (from, to) in &copies {
                data[to.index(seed.len())] = *from.get(seed);
            }
            check(&data);
        }
    });
}
