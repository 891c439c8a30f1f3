//! `tidelog bench`: benchmarks a cluster. `records` produces and consumes records, `transactions`
//! commits transactions, `topic` provides their topic and `latencies` computes percentiles.
//! `disk` benchmarks a local disk instead.

mod disk;
mod latencies;
mod records;
mod topic;
mod transactions;

use crate::output::{self, Target};
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use disk::Disk;
use records::Records;
use transactions::Transactions;

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Examples:\n  tidelog bench --records 1000000 --record-bytes 1024\n  \
                  tidelog bench --rate 5000 --records 50000 --compression zstd --output json\n  \
                  tidelog bench transactions --producers 8 --size 100\n  \
                  tidelog bench disk /var/lib/tidelog"
)]
pub struct Bench {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    records: Records,
    #[command(subcommand)]
    load: Option<Load>,
}

#[derive(Debug, Subcommand)]
enum Load {
    /// Benchmark back-to-back transactions from concurrent producers
    #[command(
        after_help = "Example:\n  tidelog bench transactions --producers 8 --size 100 --seconds 10"
    )]
    Transactions(Transactions),
    /// Measure a local disk, and estimate a broker's rate and latency on it; needs no cluster
    #[command(after_help = "Examples:\n  tidelog bench disk /var/lib/tidelog\n  \
                            tidelog bench disk /mnt/volume --seconds 10m --space 4GiB --json")]
    Disk(Disk),
}

impl Bench {
    pub fn run(self) -> Result<()> {
        let target = &self.target;
        match self.load {
            Some(Load::Disk(_)) if target.has_profile_flag() => {
                bail!("--profile does not apply, because the command measures a local disk")
            }
            Some(Load::Disk(disk)) => output::run(disk.run(target.json())),
            Some(Load::Transactions(load)) => {
                target.administer(async |admin, _| load.run(target, admin).await)
            }
            None => target.administer(async |admin, _| self.records.run(target, admin).await),
        }
    }
}

/// Generates a partly compressible value: half of its bytes are pseudo-random.
fn value(bytes: u32, noise: &mut u64) -> Vec<u8> {
    let mut value = vec![b'x'; bytes as usize];
    for word in value.as_chunks_mut::<16>().0 {
        word[..8].copy_from_slice(&next_noise(noise).to_le_bytes());
    }
    value
}

/// Advances a xorshift generator, whose state must not be 0.
fn next_noise(state: &mut u64) -> u64 {
    *state ^= *state << 13;
    *state ^= *state >> 7;
    *state ^= *state << 17;
    *state
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_their_length_and_differ() {
        let mut noise = 1;
        assert_ne!(value(100, &mut noise), value(100, &mut noise));
        assert_eq!(value(7, &mut noise), b"xxxxxxx");
    }
}
