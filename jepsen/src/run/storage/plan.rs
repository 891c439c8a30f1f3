//! What a case does, and what its seed decides before the brokers start.

use std::fmt;
use std::path::Path;

use anyhow::Result;
use clap::ValueEnum;
use tidelog_faulty_disk::{FaultyDisk, Options};

use super::model::Storage;
use crate::run::process::Directories;
use crate::run::random::Random;

pub const MIB: u64 = 1 << 20;
pub const RESERVE_BYTES: u64 = 8 * MIB;
/// The size of a disk that the broker's own files fill.
pub const SMALL_DISK_BYTES: u64 = 96 * MIB;

/// The faults of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Case {
    /// The segments of one broker, the victim, have unreadable blocks
    BadBlocks,
    /// The segments and indexes of all brokers are damaged
    Rot,
    /// The victim starts with damaged logs
    Start,
    /// The victim starts with a damaged journal, state file or small file
    Journal,
    /// A copy meets damage on all brokers
    Copy,
    /// Compaction meets damage on all brokers
    Compaction,
    /// An upload meets damage on all brokers
    Upload,
    /// All reads of the victim's segments fail
    FailingReads,
    /// The writes or syncs of one kind of the victim's files fail
    FailingWrites,
    /// A whole volume of the victim fails
    Detached,
    /// Another program fills the victim's disk, and records are deleted
    Full,
    /// As `full`, and the disk also hangs
    FullHanging,
    /// The victim's own files fill its disk
    Overflow,
    /// The victim catches up on a disk that retention keeps at 60 %
    FullCopy,
    /// The victim's data disk is full and its journal volume is not, while 320 MiB arrive
    Backlog,
}

impl fmt::Display for Case {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(
            self.to_possible_value()
                .expect("no case is hidden")
                .get_name(),
        )
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Plan {
    pub case: Case,
    pub seed: u64,
    /// The broker that suffers the faults which only a minority may have.
    pub victim: i32,
    pub has_journal_disk: bool,
    pub record_bytes: usize,
}

impl Plan {
    #[must_use]
    pub fn draw(case: Case, seed: u64) -> Self {
        let mut random = Random::new(!seed);
        let has_small_disk = matches!(case, Case::Overflow | Case::FullCopy | Case::Full);
        Self {
            case,
            seed,
            victim: random.pick(&[1, 2, 3]),
            has_journal_disk: random.pick(&[false, true]) || case == Case::Backlog,
            record_bytes: random.pick(if has_small_disk {
                &[300]
            } else {
                &[300, 3_000, 12_000]
            }),
        }
    }

    /// The settings of every broker, besides its directories and its object store.
    #[must_use]
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        let numbers = [
            // Small journal files cause checkpoints, and put even small states into state files.
            (
                "journal.file.bytes",
                if self.case == Case::Backlog {
                    8 * MIB
                } else {
                    MIB
                },
            ),
            ("disk.reserve.bytes", RESERVE_BYTES),
            ("broker.dead.timeout.ms", 600_000),
            ("log.cleaner.backoff.ms", 1_000),
            ("log.retention.check.interval.ms", 1_000),
            ("remote.log.manager.task.interval.ms", 500),
            ("leader.imbalance.check.interval.seconds", 5),
            ("offsets.topic.num.partitions", 1),
            ("transaction.state.log.num.partitions", 1),
        ];
        let numbers = numbers.map(|(name, value)| (name, value.to_string()));
        numbers
            .into_iter()
            .chain([("remote.log.storage.system.enable", "true".to_owned())])
            .collect()
    }
}

/// The disk of a broker's data, possibly a second one for its journal, and the directories on them.
pub struct Disks {
    broker: i32,
    pub all: Vec<FaultyDisk>,
    pub directories: Directories,
}

impl Disks {
    /// # Errors
    /// Fails without root, FUSE, a C compiler or `libfuse3-dev`.
    pub fn mount(plan: &Plan, broker: i32, dir: &Path) -> Result<Self> {
        let mount =
            |name| FaultyDisk::mount_at(&dir.join(format!("{name}-{broker}")), Options::default());
        let data = mount("disk")?;
        if broker == plan.victim && matches!(plan.case, Case::Overflow | Case::FullCopy) {
            data.set_capacity(SMALL_DISK_BYTES)?;
        }
        let journal = plan
            .has_journal_disk
            .then(|| mount("journal"))
            .transpose()?;
        let directories = Directories {
            data: data.data_dir(),
            separate_journal: journal.as_ref().map(|disk| disk.dir().join("volume")),
        };
        Ok(Self {
            broker,
            all: [data].into_iter().chain(journal).collect(),
            directories,
        })
    }

    pub(super) fn storage(&self) -> Storage<'_> {
        Storage {
            broker: self.broker,
            directories: &self.directories,
            disks: &self.all,
        }
    }

    pub(super) fn data(&self) -> &FaultyDisk {
        &self.all[0]
    }
}
