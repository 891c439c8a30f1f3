//! `tidelog log verify`: reads all files and reports corruption, what the broker will repair by
//! itself, and what the operator must do.

use super::checkpoints::short_replicas;
use super::removals::is_removed;
use super::{name, partition_dirs, readings};
use anyhow::{Result, anyhow, bail};
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap};
use std::io::Write;
use std::path::{Path, PathBuf};
use tidelog_broker::data_dir::has_identity;
use tidelog_broker::data_dir::verify::corrupt_files;
use tidelog_commands::progress::ProgressLine;
use tidelog_replication::FileLock;
use tidelog_replication::journal_volume::{JOURNAL, JournalDirError, locate};
use tidelog_storage::journal::inspect::{JournalState, state};
use tidelog_storage::log::inspect::{
    IndexedOffset, SegmentPart, SegmentReader, aborted_transactions, gaps_below, offset_index,
    remote_ranges, segments, time_index,
};

const REMEDY_REPAIR: &str = "start the broker: it copies these records from another replica once it meets them, and \
     `tidelog cluster scrub` makes it look. Without another replica they are lost";
const REMEDY_REPLAY: &str = "nothing to do: this was an incomplete write; on startup the broker returns to the last \
     checkpoint and replays the journal";
const REMEDY_INDEX: &str =
    "stop the broker and delete this file; it is rebuilt from the segment on startup";
const REMEDY_TXN_INDEX: &str =
    "start the broker: it rebuilds this file from the segments; do not delete it";
const REMEDY_COMPACTION: &str =
    "start the broker: it replaces this file, and compacts the partition again";
const REMEDY_REMOTE: &str = "start the broker: it restores this file from its copy. If it cannot open the replica, see \
     docs/runbooks/damaged-files.md";
const REMEDY_JOURNAL: &str = "start the broker: it moves the journal aside and rebuilds all its replicas from the other \
     brokers, which must be up. A single-broker cluster will not start; see docs/runbooks/damaged-files.md";
const REMEDY_VOLUME: &str = "the broker does not start like this; if the journal's volume is mounted elsewhere, repeat \
     this command with --journal-dir";

/// A problem found at one location.
struct Finding {
    /// `false` for an incomplete write left by a crash, which loses nothing.
    is_corrupt: bool,
    location: String,
    description: String,
    remedy: &'static str,
}

fn corrupt_locations(findings: &[Finding]) -> BTreeSet<String> {
    let corrupt = findings.iter().filter(|finding| finding.is_corrupt);
    corrupt.map(|finding| finding.location.clone()).collect()
}

#[derive(Default)]
struct Report {
    partitions: u64,
    segments: u64,
    batches: u64,
    records: u64,
    bytes: u64,
    journal_files: usize,
    groups: usize,
    findings: Vec<Finding>,
    /// Why a part was not verified. It is reported only without corruption, which is its usual cause.
    failure: Option<anyhow::Error>,
    /// Whether a broker is running on the directory.
    in_use: bool,
    /// See [`JournalState::referred`]; keyed by full path.
    rewritten_from: HashMap<PathBuf, u64>,
    /// The progress line on the terminal.
    progress: ProgressLine,
}

/// `volume` replaces the `journal.dir` that the data directory has recorded.
pub fn run(path: &Path, volume: Option<&Path>, json: bool) -> Result<()> {
    let report = readings::allow_for_a_start(
        // The path may also be that of one partition.
        || path.is_dir() && path.ancestors().take(3).any(is_in_use),
        |in_use| read_all(path, volume, in_use),
        |report| report.corrupt_count() == 0,
    )?;
    report.print(json)?;
    match report.corrupt_count() {
        0 => report.failure.map_or(Ok(()), Err),
        count => bail!("corruption found in {count} of the locations above"),
    }
}

fn read_all(path: &Path, volume: Option<&Path>, in_use: bool) -> Result<Report> {
    let mut report = Report {
        in_use,
        progress: ProgressLine::new(),
        ..Report::default()
    };
    if path.is_dir() {
        if report.in_use {
            eprintln!(
                "a broker is running on {}; data that it is writing may appear incomplete",
                path.display()
            );
        }
        for file in corrupt_files(path).map_err(|error| anyhow!("{error}"))? {
            let location = file.path.display().to_string();
            report.add(true, location, file.description, file.remedy);
        }
        let journal_dir = report.locate_journal(path, volume)?;
        let journal = journal_dir
            .as_ref()
            .map(|dir| read_journal(dir, path, report.in_use));
        let journal = journal.transpose()?;
        if let Some(journal) = &journal {
            let referred = journal.referenced.iter();
            report.rewritten_from = referred.map(|(s, at)| (path.join(&**s), *at)).collect();
        }
        // A broker may have no replica yet.
        if path.join("partitions").exists() || !has_identity(path) {
            for dir in partition_dirs(path)? {
                report.partition(&dir)?;
            }
        }
        if let Some((journal, dir)) = journal.zip(journal_dir) {
            report.journal(journal);
            report.checkpoints(path, &dir);
        }
    } else if path.extension().is_none_or(|end| end != "log") {
        bail!(
            "{} is not a segment (.log); use `tidelog log dump` for indexes and `tidelog log \
             journal` for the journal",
            path.display()
        );
    } else {
        let mut from = None;
        report.segment(path, None, &mut from, i64::MAX)?;
    }
    Ok(report)
}

fn is_in_use(data: &Path) -> bool {
    FileLock::is_held(&data.join("broker.lock"))
}

/// Reads the journal in `dir`. Beside a running broker, only confirmed corruption is returned.
fn read_journal(dir: &Path, data: &Path, in_use: bool) -> Result<JournalState> {
    if !in_use {
        return Ok(state(dir, data)?);
    }
    let faults = |journal: &JournalState| -> BTreeSet<String> {
        let damage = journal.recovered.corruption.iter();
        // The broker may have deleted a segment that the journal referred to.
        let own = damage.filter(|d| d.file.starts_with(dir));
        own.map(|d| format!("{}:{}", d.file.display(), d.position))
            .collect()
    };
    let (mut journal, confirmed) = readings::confirm(|| Ok(state(dir, data)?), faults)?;
    if confirmed.is_empty() {
        journal.recovered.corruption = None;
    }
    Ok(journal)
}

impl Report {
    fn add(&mut self, damage: bool, location: String, description: String, remedy: &'static str) {
        self.findings.push(Finding {
            is_corrupt: damage,
            location,
            description,
            remedy,
        });
    }

    /// The directory of the journal's files. A volume that the broker would refuse is a finding.
    fn locate_journal(&mut self, data: &Path, volume: Option<&Path>) -> Result<Option<PathBuf>> {
        let stamp = data.join(JOURNAL);
        match locate(data, volume) {
            Ok(dir) => Ok(dir.filter(|dir| dir.is_dir())),
            Err(error @ (JournalDirError::Io { .. } | JournalDirError::Storage(_))) => {
                bail!("{error}")
            }
            Err(error) if !stamp.is_file() => bail!("{error}"),
            Err(refusal) => {
                let location = stamp.display().to_string();
                self.add(true, location, refusal.to_string(), REMEDY_VOLUME);
                Ok(None)
            }
        }
    }

    fn corrupt_count(&self) -> usize {
        self.findings.iter().filter(|f| f.is_corrupt).count()
    }

    fn partition(&mut self, dir: &Path) -> Result<()> {
        self.partitions += 1;
        if !self.in_use {
            return self.read_partition(dir);
        }
        let first = self.findings.len();
        let counts = (self.segments, self.batches, self.records, self.bytes);
        let read = || {
            (self.segments, self.batches, self.records, self.bytes) = counts;
            let outcome = self.read_partition(dir);
            let findings = self.findings.split_off(first);
            match dir.exists() {
                true => outcome.map(|()| findings),
                false => Ok(Vec::new()),
            }
        };
        let (mut findings, confirmed) = readings::confirm(read, |all| corrupt_locations(all))?;
        findings.retain(|finding| !finding.is_corrupt || confirmed.contains(&finding.location));
        self.findings.extend(findings);
        Ok(())
    }

    fn read_partition(&mut self, dir: &Path) -> Result<()> {
        let gaps_below = match gaps_below(dir) {
            Ok(offset) => offset,
            Err(error) => {
                let location = dir.join("compaction").display().to_string();
                self.add(true, location, error.to_string(), REMEDY_COMPACTION);
                i64::MAX
            }
        };
        if let Err(error) = remote_ranges(dir) {
            let location = dir.join("*.remote").display().to_string();
            self.add(true, location, error.to_string(), REMEDY_REMOTE);
        }
        let segments = segments(dir)?;
        let mut next = None;
        for (i, (_, path)) in segments.iter().enumerate() {
            self.show(dir);
            let end = segments.get(i + 1).map(|(base, _)| *base);
            self.segment(path, end, &mut next, gaps_below)?;
        }
        Ok(())
    }

    /// Verifies one segment. `end` is the base offset of the next segment, if any. `next` holds the
    /// expected first offset on entry, and the offset that must follow on return.
    fn segment(
        &mut self,
        path: &Path,
        end: Option<i64>,
        next: &mut Option<i64>,
        gaps_below: i64,
    ) -> Result<()> {
        let last = end.is_none();
        let rewritten_from = self.rewritten_from.get(path).copied().unwrap_or(u64::MAX);
        let mut reader = match SegmentReader::open(path) {
            Ok(reader) => reader,
            // Retention or compaction deleted the segment in the meantime.
            Err(_) if !path.exists() && path.parent().is_some_and(Path::exists) => return Ok(()),
            Err(error) => return Err(error.into()),
        };
        self.segments += 1;
        let base = path.file_stem().and_then(|s| s.to_str()?.parse().ok());
        let base: i64 = base.unwrap_or(0);
        let aborted = path.with_extension("txnindex");
        if let Err(error) = aborted_transactions(&aborted) {
            let remedy = if last {
                REMEDY_REPLAY
            } else {
                REMEDY_TXN_INDEX
            };
            self.add(
                !last,
                aborted.display().to_string(),
                error.to_string(),
                remedy,
            );
        }
        let mut index = IndexCheck::new(path, self);
        let mut hole = next.is_some_and(|next| next < base).then_some(0);
        next.get_or_insert(base);
        // Data past the end of a closed segment was written speculatively, before it was committed,
        // and is obsolete.
        while next.is_none_or(|next| end != Some(next))
            && let Some(part) = reader.next_part()?
        {
            match part {
                SegmentPart::Batch(batch) => {
                    let header = &batch.header;
                    if next.is_some_and(|next| next < header.base_offset) {
                        hole.get_or_insert(batch.position);
                    }
                    if let Some(at) = hole.take()
                        && base >= gaps_below
                        && !is_removed(path, header.base_offset, gaps_below)?
                    {
                        let (from, to) = (next.unwrap_or(0), header.base_offset);
                        let location = format!("{}:{at}", path.display());
                        let is_lost = at < rewritten_from;
                        self.add(
                            is_lost,
                            location,
                            format!("offsets [{from}, {to}) are missing"),
                            if is_lost {
                                REMEDY_REPAIR
                            } else {
                                REMEDY_REPLAY
                            },
                        );
                    }
                    *next = Some(header.last_offset() + 1);
                    self.batches += 1;
                    self.records += u64::try_from(header.record_count).unwrap_or(0);
                    self.bytes += batch.bytes.len() as u64;
                    index.batch(batch.position, header.last_offset());
                }
                SegmentPart::Unreadable { from, to, reason } => {
                    let at_end = last && to == reader.file_bytes() || from >= rewritten_from;
                    let location = format!("{}:{from}", path.display());
                    let description =
                        format!("{} bytes are not a valid batch: {reason}", to - from);
                    self.add(
                        !at_end,
                        location,
                        description,
                        if at_end { REMEDY_REPLAY } else { REMEDY_REPAIR },
                    );
                    index.unreadable(from, to);
                    if !at_end {
                        // The gap has been reported already.
                        *next = None;
                    }
                }
                SegmentPart::Reserved { .. } => {}
            }
        }
        index.end(last, self);
        Ok(())
    }

    fn journal(&mut self, found: JournalState) {
        self.journal_files = found.files;
        self.groups = found.recovered.groups.len();
        if let Some(damage) = found.recovered.corruption {
            let location = format!("{}:{}", damage.file.display(), damage.position);
            self.add(true, location, damage.reason, REMEDY_JOURNAL);
        }
        for torn in found.unfinished {
            let location = format!("{}:{}", torn.file.display(), torn.position);
            self.add(
                false,
                location,
                "a batch was partly written and never acknowledged".to_owned(),
                "nothing to do: it is truncated on startup",
            );
        }
    }

    /// Reports the replicas that lack synced records at their end.
    fn checkpoints(&mut self, data: &Path, journal: &Path) {
        let short = match short_replicas(data, journal, self.in_use) {
            Ok(short) => short,
            Err(error) => {
                let context = "cannot compare the segments with their checkpoints";
                self.failure = Some(error.context(context));
                return;
            }
        };
        for replica in short {
            // The journal cannot replay what its checkpoint covers.
            for finding in &mut self.findings {
                if !finding.is_corrupt && Path::new(&finding.location).starts_with(&replica.dir) {
                    finding.remedy = REMEDY_REPAIR;
                }
            }
            let location = replica.dir.display().to_string();
            self.add(true, location, replica.reason, REMEDY_REPAIR);
        }
    }

    /// Updates the progress line on the terminal.
    fn show(&self, dir: &Path) {
        let (partitions, megabytes) = (self.partitions, self.bytes / 1_000_000);
        let name = name(dir);
        self.progress
            .show(&format!("{partitions} partitions, {megabytes} MB; {name}"));
    }

    fn print(&self, json: bool) -> Result<()> {
        let mut out = std::io::stdout().lock();
        self.progress.clear();
        if json {
            writeln!(out, "{}", self.as_json())?;
            return Ok(());
        }
        for finding in &self.findings {
            let kind = if finding.is_corrupt {
                "corrupt"
            } else {
                "incomplete"
            };
            writeln!(out, "{kind} {}", finding.location)?;
            writeln!(out, "  found   {}", finding.description)?;
            writeln!(out, "  remedy  {}", finding.remedy)?;
        }
        writeln!(
            out,
            "{} partitions, {} segments, {} batches, {} records, {} bytes; journal: {} files, {} groups",
            self.partitions,
            self.segments,
            self.batches,
            self.records,
            self.bytes,
            self.journal_files,
            self.groups
        )?;
        match self.corrupt_count() {
            0 => writeln!(out, "no corruption found")?,
            count => writeln!(out, "{count} corrupt")?,
        }
        Ok(())
    }

    fn as_json(&self) -> Value {
        let findings = self.findings.iter().map(|finding| {
            json!({
                "damage": finding.is_corrupt, "place": finding.location, "found": finding.description,
                "remedy": finding.remedy,
            })
        });
        json!({
            "partitions": self.partitions, "segments": self.segments, "batches": self.batches,
            "records": self.records, "bytes": self.bytes, "journal_files": self.journal_files,
            "groups": self.groups, "damaged": self.corrupt_count(),
            "findings": findings.collect::<Vec<_>>(),
        })
    }
}

/// Checks a segment's offset index against its batches.
struct IndexCheck {
    location: String,
    entries: std::vec::IntoIter<IndexedOffset>,
    next_entry: Option<IndexedOffset>,
    mismatch: Option<String>,
}

impl IndexCheck {
    fn new(segment: &Path, report: &mut Report) -> IndexCheck {
        let path = segment.with_extension("index");
        let time_path = segment.with_extension("timeindex");
        if let Err(error) = time_index(&time_path) {
            report.add(
                true,
                time_path.display().to_string(),
                error.to_string(),
                REMEDY_INDEX,
            );
        }
        let mut entries = match offset_index(&path) {
            Ok(entries) => entries.into_iter(),
            Err(error) => {
                report.add(
                    true,
                    path.display().to_string(),
                    error.to_string(),
                    REMEDY_INDEX,
                );
                Vec::new().into_iter()
            }
        };
        IndexCheck {
            location: path.display().to_string(),
            next_entry: entries.next(),
            entries,
            mismatch: None,
        }
    }

    fn batch(&mut self, position: u64, last_offset: i64) {
        while let Some(next_entry) = self.next_entry
            && next_entry.position <= position
        {
            if next_entry.position != position || next_entry.offset != last_offset {
                let (offset, at) = (next_entry.offset, next_entry.position);
                self.mismatch.get_or_insert_with(|| {
                    format!(
                        "the index has the batch ending at offset {offset} starting at byte {at}"
                    )
                });
            }
            self.next_entry = self.entries.next();
        }
    }

    /// Entries that point into an unreadable range cannot be checked.
    fn unreadable(&mut self, from: u64, to: u64) {
        while let Some(next_entry) = self.next_entry
            && next_entry.position < to
        {
            if next_entry.position < from {
                self.mismatch.get_or_insert_with(|| {
                    format!(
                        "the index has a batch starting at byte {}",
                        next_entry.position
                    )
                });
            }
            self.next_entry = self.entries.next();
        }
    }

    fn end(mut self, last: bool, report: &mut Report) {
        // The active segment may lose its tail in a crash; startup truncates the index too.
        if let Some(next_entry) = self.next_entry
            && !last
        {
            self.mismatch.get_or_insert_with(|| {
                format!(
                    "the index has a batch starting at byte {}, past the end of the segment",
                    next_entry.position
                )
            });
        }
        if let Some(mismatch) = self.mismatch {
            report.add(true, self.location, mismatch, REMEDY_INDEX);
        }
    }
}
