//! The result of a life.

use std::fmt;

use crate::check;
use crate::check::life::growth::{Resource, Usage};
use crate::check::life::status::{Source, Timeline};

struct Finding {
    at_ms: u64,
    check: &'static str,
    text: String,
}

/// An event, or the beginning or the end of the life.
struct Chapter {
    title: String,
    began_ms: u64,
    /// The number of brokers afterwards, and the most that one of them used.
    usage: Option<(usize, Usage)>,
    findings: Vec<Finding>,
}

/// The events of a life, with the checks that failed in each.
#[derive(Default)]
pub struct Report {
    pub(super) seed: u64,
    pub(super) skipped: Vec<String>,
    /// The result of the checkers on the complete history.
    pub(super) history: Option<check::Report>,
    chapters: Vec<Chapter>,
    /// How much evidence the check of the status had.
    coverage: Vec<String>,
}

impl Report {
    /// Whether the life has reached its end, and every check has passed.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        self.findings().next().is_none()
            && self.history.as_ref().is_some_and(check::Report::is_valid)
    }

    fn findings(&self) -> impl Iterator<Item = &Finding> {
        self.chapters.iter().flat_map(|chapter| &chapter.findings)
    }

    pub(super) fn begin(&mut self, began_ms: u64, title: String) {
        println!("{:>6} s  {title}", began_ms / 1000);
        self.chapters.push(Chapter {
            title,
            began_ms,
            usage: None,
            findings: Vec::new(),
        });
    }

    /// Adds a finding to the event that was in progress at `at_ms`.
    pub(super) fn add_finding(&mut self, at_ms: u64, check: &'static str, text: String) {
        if let Some(chapter) = self
            .chapters
            .iter_mut()
            .rfind(|chapter| chapter.began_ms <= at_ms)
        {
            chapter.findings.push(Finding { at_ms, check, text });
            chapter.findings.sort_by_key(|finding| finding.at_ms);
        }
    }

    pub(super) fn has_finding(&self, text: &str) -> bool {
        self.findings().any(|finding| finding.text == text)
    }

    pub(super) fn set_usage(&mut self, brokers: usize, usage: Usage) {
        if let Some(chapter) = self.chapters.last_mut() {
            chapter.usage = Some((brokers, usage));
        }
    }

    pub(super) fn set_coverage(&mut self, timeline: &Timeline) {
        let failed = timeline
            .rounds
            .iter()
            .filter(|round| !round.failed.is_empty());
        let (rounds, failed) = (timeline.rounds.len(), failed.count());
        self.coverage = vec![format!(
            "the probe: {rounds} rounds, {failed} with a failed write"
        )];
        for source in Source::ALL {
            let readings = || timeline.readings_of(source);
            let judged = readings().filter(|reading| timeline.outage_at(reading).is_some());
            let (all, judged) = (readings().count(), judged.count());
            self.coverage.push(format!(
                "{source}: {all} readings, {judged} in a lasting outage"
            ));
        }
    }
}

impl fmt::Display for Report {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "a life with seed {}", self.seed)?;
        for line in &self.skipped {
            writeln!(out, "skipped {line}")?;
        }
        write!(out, "{:>8}  {:<36}brokers", "time", "event")?;
        for resource in Resource::ALL {
            write!(out, "  {}", resource.name())?;
        }
        writeln!(out)?;
        for chapter in &self.chapters {
            write!(
                out,
                "{:>6} s  {:<36}",
                chapter.began_ms / 1000,
                chapter.title
            )?;
            if let Some((brokers, usage)) = &chapter.usage {
                write!(out, "{brokers:>7}")?;
                for (resource, amount) in usage {
                    write!(out, "  {amount:>0$}", resource.name().len())?;
                }
            }
            writeln!(out)?;
            for Finding { at_ms, check, text } in &chapter.findings {
                writeln!(out, "{:>6} s    FAILED {check}: {text}", at_ms / 1000)?;
            }
        }
        for line in &self.coverage {
            writeln!(out, "{line}")?;
        }
        match &self.history {
            Some(history) if self.is_valid() => writeln!(out, "{history}verdict: no anomaly"),
            Some(history) => writeln!(out, "{history}verdict: ANOMALIES FOUND"),
            None => writeln!(out, "verdict: not finished"),
        }
    }
}
