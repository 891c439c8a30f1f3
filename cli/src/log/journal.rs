//! `tidelog log journal`: prints the contents of the journal.

use anyhow::{Result, anyhow, bail};
use clap::Args;
use serde_json::{Value, json};
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use tidelog_replication::entry_kind_name;
use tidelog_replication::journal_volume::locate;
use tidelog_storage::journal::Record;
use tidelog_storage::journal::inspect::{JournalBatch, JournalFile, files, read_file};

#[derive(Debug, Args)]
pub struct Journal {
    /// The broker's data.dir or journal.dir, a directory of journal files, or one such file
    pub path: PathBuf,
    /// Also print the records of each batch
    #[arg(long)]
    records: bool,
    /// Only records of this Raft group; 0 is the metadata group
    #[arg(long, value_name = "ID")]
    group: Option<u64>,
}

/// The directory of the journal files of a data directory or a `journal.dir`, or `path` itself.
fn journal_dir(path: &Path) -> Result<PathBuf> {
    let found = locate(path, None).map_err(|error| anyhow!("{error}"))?;
    Ok(found.unwrap_or_else(|| path.to_owned()))
}

impl Journal {
    pub fn run(&self, json: bool) -> Result<()> {
        let paths = if self.path.is_dir() {
            files(&journal_dir(&self.path)?)?
        } else {
            vec![self.path.clone()]
        };
        if paths.is_empty() {
            bail!(
                "{} has no *.journal files; specify a broker's data.dir or its journal directory",
                self.path.display()
            );
        }
        let mut out = BufWriter::new(std::io::stdout());
        for path in paths {
            let file = read_file(&path)?;
            if !json {
                writeln!(
                    out,
                    "file {}  batches {}  used {} of {} bytes",
                    path.display(),
                    file.batches.len(),
                    file.used_bytes,
                    file.file_bytes
                )?;
            }
            for batch in &file.batches {
                self.print(&mut out, &file, batch, json)?;
            }
        }
        Ok(out.flush()?)
    }

    fn print(
        &self,
        out: &mut impl Write,
        file: &JournalFile,
        batch: &JournalBatch,
        json: bool,
    ) -> Result<()> {
        let is_selected = |record: &&Record| self.group.is_none_or(|id| group(record) == id);
        let records: Vec<&Record> = batch.records.iter().filter(is_selected).collect();
        if records.is_empty() {
            return Ok(());
        }
        if json {
            let mut line = json!({
                "file": file.sequence, "position": batch.position, "batch": batch.number,
                "bytes": batch.payload_bytes, "records": batch.records.len(),
            });
            if self.records {
                line["records"] = records.iter().map(|record| as_json(record)).collect();
            }
            writeln!(out, "{line}")?;
            return Ok(());
        }
        writeln!(
            out,
            "  position {}  batch {}  records {}  bytes {}",
            batch.position,
            batch.number,
            batch.records.len(),
            batch.payload_bytes
        )?;
        if self.records {
            for record in records {
                writeln!(out, "    group {}  {}", group(record), as_text(record))?;
            }
        }
        Ok(())
    }
}

fn group(record: &Record) -> u64 {
    match record {
        Record::Entry { group, .. }
        | Record::Reference { group, .. }
        | Record::Vote { group, .. }
        | Record::Truncate { group, .. }
        | Record::Checkpoint { group, .. }
        | Record::StateFile { group, .. }
        | Record::Committed { group, .. }
        | Record::Remove { group } => group.0,
    }
}

fn as_text(record: &Record) -> String {
    match record {
        Record::Entry { entry, .. } => format!(
            "entry {}  term {}  {}  bytes {}",
            entry.index,
            entry.term,
            entry_kind_name(entry.kind),
            entry.body.len()
        ),
        Record::Reference { entry, .. } => format!(
            "entry {}  term {}  {}  bytes {}  in {} at {}",
            entry.index,
            entry.term,
            entry_kind_name(entry.kind),
            entry.body_bytes(),
            entry.segment,
            entry.position
        ),
        Record::Vote { .. } => "vote".to_owned(),
        Record::Truncate { after: None, .. } => "truncate all entries".to_owned(),
        Record::Truncate {
            after: Some(after), ..
        } => format!("truncate after {after}"),
        Record::Checkpoint { applied, state, .. } => {
            let applied = applied.map_or("nothing".to_owned(), |(index, _)| index.to_string());
            format!("checkpoint  applied {applied}  state bytes {}", state.len())
        }
        Record::StateFile { group, reference } => format!(
            "state in {} up to {}",
            reference.path(*group).display(),
            reference.end
        ),
        Record::Committed { index, term, .. } => format!("committed {index}  term {term}"),
        Record::Remove { .. } => "removed".to_owned(),
    }
}

fn as_json(record: &Record) -> Value {
    let group = group(record);
    match record {
        Record::Entry { entry, .. } => json!({
            "group": group, "type": "entry", "index": entry.index, "term": entry.term,
            "kind": entry_kind_name(entry.kind), "bytes": entry.body.len(),
        }),
        Record::Reference { entry, .. } => json!({
            "group": group, "type": "entry", "index": entry.index, "term": entry.term,
            "kind": entry_kind_name(entry.kind), "bytes": entry.body_bytes(),
            "segment": &*entry.segment, "position": entry.position,
        }),
        Record::Vote { .. } => json!({"group": group, "type": "vote"}),
        Record::Truncate { after, .. } => {
            json!({"group": group, "type": "truncate", "after": after})
        }
        Record::Checkpoint { applied, state, .. } => json!({
            "group": group, "type": "checkpoint", "applied": applied.map(|(index, _)| index),
            "state_bytes": state.len(),
        }),
        Record::StateFile { group, reference } => json!({
            "group": group.0, "type": "state_file", "file": reference.path(*group), "end": reference.end,
        }),
        Record::Committed { index, term, .. } => {
            json!({"group": group, "type": "committed", "index": index, "term": term})
        }
        Record::Remove { .. } => json!({"group": group, "type": "removed"}),
    }
}
