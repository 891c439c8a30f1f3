//! Tracks the outcome of each line, and works out how a second run can resume without duplicates.

use super::line_set::LineSet;
use std::collections::VecDeque;
use std::ops::Range;
use tidelog_client::{Deliveries, Delivery, Error};

/// A set with more ranges than this is not listed.
const RANGES_MAX: usize = 8;

/// The delivery state of the lines of a run.
pub struct LineTracker {
    selected: LineSet,
    /// Lines that were written or held no record.
    done: LineSet,
    in_flight: Deliveries,
    /// The line numbers of `in_flight`, in the same order.
    lines: VecDeque<Range<u64>>,
    failure: Option<FailedLine>,
    /// The number of lines that failed because of their own content.
    invalid_lines: u64,
    /// The number of failed lines that may have been written all the same.
    uncertain_lines: u64,
}

/// A line that was not written.
#[derive(Debug, Clone)]
pub struct FailedLine {
    pub line: u64,
    pub error: Error,
}

impl FailedLine {
    /// Whether the line itself caused the error.
    pub fn is_invalid(&self) -> bool {
        self.error.blames_record()
    }
}

impl LineTracker {
    pub fn new(selected: LineSet) -> LineTracker {
        LineTracker {
            selected,
            done: LineSet::default(),
            in_flight: Deliveries::default(),
            lines: VecDeque::new(),
            failure: None,
            invalid_lines: 0,
            uncertain_lines: 0,
        }
    }

    /// Marks a line that holds no record as done.
    pub fn skip(&mut self, line: u64) {
        self.done.insert(line..line + 1);
    }

    pub fn sent(&mut self, line: u64, delivery: Delivery) {
        self.in_flight.push(delivery);
        self.track(line);
    }

    fn track(&mut self, line: u64) {
        match self.lines.back_mut() {
            Some(last) if last.end == line => last.end += 1,
            _ => self.lines.push_back(line..line + 1),
        }
    }

    /// Collects the outcomes of completed deliveries.
    pub fn collect_outcomes(&mut self) {
        while let Some((records, outcome)) = self.in_flight.next_known() {
            self.apply_outcome(records, &outcome);
        }
    }

    /// Applies `outcome` to the next `records` lines.
    fn apply_outcome(&mut self, mut records: u64, outcome: &Result<(), Error>) {
        while records > 0
            && let Some(next) = self.lines.front_mut()
        {
            let end = next.end.min(next.start + records);
            let lines = next.start..end;
            records -= end - next.start;
            next.start = end;
            if next.is_empty() {
                self.lines.pop_front();
            }
            if matches!(outcome, Err(Error::Uncertain { .. })) {
                self.uncertain_lines += lines.end - lines.start;
            }
            match outcome {
                Ok(()) => self.done.insert(lines),
                Err(error) => self.record_failure(lines.start, error),
            }
        }
    }

    /// Keeps the first failure, unless a later line is its actual cause.
    fn record_failure(&mut self, line: u64, error: &Error) {
        self.invalid_lines += u64::from(error.blames_record());
        let known = self.failure.as_ref();
        if known.is_none_or(|known| !known.is_invalid() && error.blames_record()) {
            let error = error.clone();
            self.failure = Some(FailedLine { line, error });
        }
    }

    pub fn failure(&self) -> Option<&FailedLine> {
        self.failure.as_ref()
    }

    /// The message for a run that ended early: how many records were written, and how to resume.
    pub fn advice(&self, written_records: u64) -> String {
        let mut duplicates: u64 = self.lines.iter().map(|range| range.end - range.start).sum();
        duplicates += self.uncertain_lines;
        let mut left = self.selected.without(&self.done);
        if left.range_count() > RANGES_MAX {
            let before = LineSet::from(left.first().unwrap_or(1));
            let earlier = self.selected.without(&before);
            duplicates += self.done.without(&earlier).count();
            left = self.selected.without(&earlier);
        }
        let again = format!("writes up to {} again", count(duplicates, "record"));
        let resume = match (option(&left), duplicates) {
            (None, 0) => None,
            (None, _) => Some(format!("another run {again}")),
            (Some(option), 0) => Some(format!("resume with {option}")),
            (Some(option), _) => Some(format!("resume with {option}, which {again}")),
        };
        let written = count(written_records, "record");
        match (resume, self.without_failed_line(&left)) {
            (None, None) => format!("{written} written"),
            (Some(resume), None) => format!("{written} written; {resume}"),
            (None, Some(without)) => format!("{written} written; resume {without}"),
            (Some(resume), Some(without)) => format!("{written} written; {resume}, or {without}"),
        }
    }

    /// How to resume without the offending line. `None` if there are several, because more may
    /// follow.
    fn without_failed_line(&self, left: &LineSet) -> Option<String> {
        let line = self
            .failure
            .as_ref()
            .filter(|_| self.invalid_lines == 1)?
            .line;
        let mut this = LineSet::default();
        this.insert(line..line + 1);
        let option = option(&left.without(&this))?;
        Some(format!("without line {line} with {option}"))
    }
}

/// The option that selects these lines; `None` for all lines.
fn option(lines: &LineSet) -> Option<String> {
    match lines.first() {
        Some(1) if lines.range_count() == 1 && *lines == LineSet::from(1) => None,
        Some(first) if *lines == LineSet::from(first) => {
            Some(format!("--skip-lines {}", first - 1))
        }
        _ => Some(format!("--lines {lines}")),
    }
}

/// `1 record`, `2 records`.
pub fn count(number: u64, noun: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{number} {noun}{plural}")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A run that has sent `lines`.
    fn run(selected: &str, lines: Range<u64>) -> LineTracker {
        let mut written = LineTracker::new(selected.parse().unwrap());
        lines.for_each(|line| written.track(line));
        written
    }

    fn too_large() -> Result<(), Error> {
        Err(Error::RecordTooLarge {
            bytes: 5,
            limit: 4,
            setting: "buffer_bytes",
        })
    }

    #[test]
    fn a_second_run_resumes_with_the_unwritten_lines() {
        let mut written = run("1-", 1..8);
        written.apply_outcome(5, &Ok(()));
        assert_eq!(
            written.advice(5),
            "5 records written; resume with --skip-lines 5, which writes up to 2 records again"
        );
        written.apply_outcome(1, &too_large());
        written.apply_outcome(1, &Ok(()));
        assert_eq!(
            written.advice(6),
            "6 records written; resume with --lines 6,8-, or without line 6 with --skip-lines 7"
        );
        assert_eq!(written.failure().map(|failure| failure.line), Some(6));
    }

    #[test]
    fn a_line_with_an_unknown_outcome_may_be_written_again() {
        let mut written = run("1-", 1..2);
        let uncertain = Error::Uncertain {
            topic: "t".to_owned(),
            partition: 0,
            reason: String::new(),
        };
        written.apply_outcome(1, &Err(uncertain));
        assert!(written.advice(0).ends_with("writes up to 1 record again"));
    }

    #[test]
    fn unselected_lines_stay_unselected() {
        let mut written = run("3,5-9", 3..4);
        written.skip(5);
        written.track(6);
        written.apply_outcome(2, &Ok(()));
        assert_eq!(
            written.advice(2),
            "2 records written; resume with --lines 7-9"
        );
    }

    #[test]
    fn the_offending_line_is_reported_rather_than_its_neighbours() {
        let mut written = run("1-", 1..4);
        let closed = Err(Error::Closed);
        written.apply_outcome(1, &closed);
        written.apply_outcome(1, &too_large());
        written.apply_outcome(1, &closed);
        let failure = written.failure().unwrap();
        assert!(failure.line == 2 && failure.is_invalid());
        assert_eq!(
            written.advice(0),
            "0 records written; resume without line 2 with --lines 1,3-"
        );
        written.track(4);
        written.apply_outcome(1, &too_large());
        assert_eq!(written.advice(0), "0 records written");
    }

    #[test]
    fn many_ranges_are_not_listed() {
        let mut written = run("1-", 1..101);
        for _ in 0..50 {
            written.apply_outcome(1, &Ok(()));
            written.apply_outcome(1, &Err(Error::Closed));
        }
        assert_eq!(
            written.advice(50),
            "50 records written; resume with --skip-lines 1, which writes up to 49 records again"
        );
    }
}
