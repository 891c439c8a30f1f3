//! Finds the gaps between a partition's acknowledged appends, and explains them with the
//! [probes](super::probes).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use serde::Serialize;

use super::recorder::{Answer, Observed, Placement, Probe, Span};
use crate::history::Kind;

/// The gap between two consecutive acknowledged appends to a partition, or between the last one
/// and the end of the load. It can span several faults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Stall {
    pub partition: i32,
    pub began_ms: u64,
    pub ended_ms: u64,
    /// The time within the gap during which no fault was active.
    pub fault_free_ms: u64,
    /// The parts of that time, which faults separate.
    pub periods: Vec<Period>,
}

/// A part of a stall without any fault, divided by what the probes saw.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Period {
    pub began_ms: u64,
    /// The partition's replicas when the period began, as far as they are known.
    pub replicas: Vec<i32>,
    /// The partition had no leader, and a broker did not listen yet.
    pub starting_ms: u64,
    /// The partition had no leader, although all brokers listened.
    pub electing_ms: u64,
    /// The partition had a leader that a majority confirmed.
    pub led_ms: u64,
}

/// What the probes show of a partition at one moment.
#[derive(Clone, Copy)]
enum State {
    Starting,
    Electing,
    Led,
}

/// Every gap after an acknowledged append, however short.
pub(super) fn stalls(observed: &Observed, load_end_ms: u64) -> Vec<Stall> {
    let mut acknowledged: BTreeMap<i32, Vec<u64>> = BTreeMap::new();
    for timed in &observed.timed {
        if let ("send", Kind::Ok, Some(partition)) = (timed.f, timed.kind, timed.partition) {
            let times = acknowledged.entry(partition).or_default();
            times.push(timed.ended_ms);
        }
    }
    let faults = fault_periods(&observed.spans);
    let mut found = Vec::new();
    for (partition, mut times) in acknowledged {
        times.sort_unstable();
        if times.last().is_some_and(|last| *last < load_end_ms) {
            times.push(load_end_ms);
        }
        let states = states(&observed.probes, partition);
        for (&began_ms, &ended_ms) in times.iter().zip(times.iter().skip(1)) {
            let period = |time: Range<u64>| Period {
                replicas: replicas(&observed.placements, partition, time.start),
                ..divide(&states, time)
            };
            let free = fault_free(&faults, began_ms..ended_ms);
            found.push(Stall {
                partition,
                began_ms,
                ended_ms,
                fault_free_ms: free.iter().map(|time| time.end - time.start).sum(),
                periods: free.into_iter().map(period).collect(),
            });
        }
    }
    found
}

/// The periods in which any fault was active, sorted and disjoint. The spans of one step overlap.
fn fault_periods(spans: &[Span]) -> Vec<Range<u64>> {
    let mut sorted: Vec<&Span> = spans.iter().collect();
    sorted.sort_by_key(|span| span.began_ms);
    let mut periods: Vec<Range<u64>> = Vec::new();
    for span in sorted {
        match periods.last_mut() {
            Some(last) if span.began_ms <= last.end => last.end = last.end.max(span.ended_ms),
            _ => periods.push(span.began_ms..span.ended_ms),
        }
    }
    periods
}

/// The parts of `gap` that are outside `faults`, which must be sorted and disjoint.
fn fault_free(faults: &[Range<u64>], gap: Range<u64>) -> Vec<Range<u64>> {
    let first = faults.partition_point(|fault| fault.end <= gap.start);
    let within = faults[first..].iter();
    let (mut parts, mut from) = (Vec::new(), gap.start);
    for fault in within.take_while(|fault| fault.start < gap.end) {
        parts.push(from..fault.start);
        from = fault.end;
    }
    parts.push(from..gap.end);
    parts.retain(|part| !part.is_empty());
    parts
}

/// The states of a partition, each with the time at which it began. The first begins at 0.
fn states(probes: &[Probe], partition: i32) -> Vec<(u64, State)> {
    let mut states = vec![(0, State::Electing)];
    let mut answers = BTreeMap::new();
    let mut joined = BTreeSet::new();
    for probe in probes.iter().filter(|probe| probe.partition == partition) {
        if probe.answer != Answer::Refused {
            joined.insert(probe.broker);
        }
        answers.insert(probe.broker, probe.answer);
        let has = |answer| joined.iter().any(|broker| answers[broker] == answer);
        let state = match (has(Answer::Leader), has(Answer::Refused)) {
            (true, _) => State::Led,
            (false, true) => State::Starting,
            (false, false) => State::Electing,
        };
        states.push((probe.at_ms, state));
    }
    states
}

fn replicas(placements: &[Placement], partition: i32, at_ms: u64) -> Vec<i32> {
    let earlier = &placements[..placements.partition_point(|placement| placement.at_ms <= at_ms)];
    let last = earlier.iter().rfind(|last| last.partition == partition);
    last.map(|last| last.replicas.clone()).unwrap_or_default()
}

fn divide(states: &[(u64, State)], time: Range<u64>) -> Period {
    let mut period = Period {
        began_ms: time.start,
        ..Period::default()
    };
    let first = states.partition_point(|(since, _)| *since <= time.start) - 1;
    for (index, (since, state)) in states.iter().enumerate().skip(first) {
        if *since >= time.end {
            break;
        }
        let until = states.get(index + 1).map_or(time.end, |(next, _)| *next);
        *match state {
            State::Starting => &mut period.starting_ms,
            State::Electing => &mut period.electing_ms,
            State::Led => &mut period.led_ms,
        } += until.min(time.end) - time.start.max(*since);
    }
    period
}

impl fmt::Display for Stall {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{} ms fault-free, partition {}, no append from {} to {} ms",
            self.fault_free_ms, self.partition, self.began_ms, self.ended_ms
        )?;
        for period in &self.periods {
            write!(
                out,
                "\n    from {} ms, on {:?}: brokers started for {} ms, no leader for {} ms, a leader \
                 for {} ms",
                period.began_ms,
                period.replicas,
                period.starting_ms,
                period.electing_ms,
                period.led_ms
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::recorder::TimedOp;
    use super::*;

    fn append(partition: i32, ended_ms: u64) -> TimedOp {
        TimedOp {
            process: 1,
            f: "send",
            kind: Kind::Ok,
            partition: Some(partition),
            began_ms: ended_ms,
            ended_ms,
            records: 1,
        }
    }

    fn span(began_ms: u64, ended_ms: u64) -> Span {
        Span {
            fault: String::new(),
            began_ms,
            ended_ms,
        }
    }

    #[test]
    fn a_stall_adds_up_the_time_between_faults() {
        let unacknowledged = TimedOp {
            kind: Kind::Info,
            ..append(0, 12_000)
        };
        let observed = Observed {
            timed: vec![
                append(0, 500),
                append(1, 2_000),
                append(1, 11_000),
                unacknowledged,
                append(0, 22_000),
            ],
            // The first two faults overlap.
            spans: vec![
                span(1_000, 5_000),
                span(1_200, 5_000),
                span(9_000, 13_000),
                span(17_000, 20_000),
            ],
            ..Observed::default()
        };
        let found = stalls(&observed, 22_000);
        let found: Vec<_> = found
            .iter()
            .map(|stall| {
                let gap = stall.began_ms..stall.ended_ms;
                (
                    stall.partition,
                    gap,
                    stall.fault_free_ms,
                    stall.periods.len(),
                )
            })
            .collect();
        assert_eq!(
            found,
            [
                (0, 500..22_000, 10_500, 4),
                (1, 2_000..11_000, 4_000, 1),
                (1, 11_000..22_000, 6_000, 2),
            ]
        );
    }

    #[test]
    fn the_probes_divide_each_period_of_a_stall() {
        let probe = |at_ms, broker, partition, answer| Probe {
            at_ms,
            broker,
            partition,
            answer,
        };
        let placement = |at_ms, partition, replicas: &[i32]| Placement {
            at_ms,
            partition,
            replicas: replicas.to_vec(),
        };
        let observed = Observed {
            timed: vec![append(0, 900), append(0, 13_000)],
            spans: vec![span(1_000, 5_000), span(9_000, 12_000)],
            probes: vec![
                probe(10, 1, 0, Answer::Leader),
                probe(10, 2, 0, Answer::NoLeader),
                // Broker 3 never joins, and another partition has a leader all the time.
                probe(10, 3, 0, Answer::Refused),
                probe(10, 2, 1, Answer::Leader),
                probe(1_100, 1, 0, Answer::Refused),
                probe(7_000, 1, 0, Answer::NoLeader),
                probe(7_500, 2, 0, Answer::Leader),
                probe(10_000, 2, 0, Answer::Silent),
                probe(12_300, 1, 0, Answer::Leader),
            ],
            placements: vec![
                placement(10, 0, &[1, 2]),
                placement(20, 1, &[2]),
                placement(6_000, 0, &[1, 2, 4]),
            ],
            ..Observed::default()
        };
        let period = |began_ms, replicas: &[i32], starting_ms, electing_ms, led_ms| Period {
            began_ms,
            replicas: replicas.to_vec(),
            starting_ms,
            electing_ms,
            led_ms,
        };
        assert_eq!(
            stalls(&observed, 13_000)[0].periods,
            [
                period(900, &[1, 2], 0, 0, 100),
                period(5_000, &[1, 2], 2_000, 500, 1_500),
                period(12_000, &[1, 2, 4], 0, 300, 700),
            ]
        );
    }
}
