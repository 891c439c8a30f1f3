//! Compares recursive schemas without recursion. Avro and JSON Schema supply the rules.
//!
//! A *goal* is a claim such as "this type reads that one". It holds if all its *conditions* hold,
//! and a condition holds if one of its *alternatives*, which are goals, holds. Every goal is assumed
//! to hold until it fails, so a cycle counts as compatible. A condition watches one alternative at a
//! time, and each goal is expanded once.

use crate::error::{Incompatibility, SchemaError};
use crate::json::{excerpt, path};
use crate::limits::{COMPARISONS_MAX, INCOMPATIBILITIES_MAX};
use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::Hash;

/// Where a condition applies, relative to its goal.
#[derive(Debug, Clone, Copy)]
pub enum Step<'a> {
    Here,
    Field(&'a str),
    Item(usize),
    AnyItem,
    AnyField,
}

impl Step<'_> {
    fn text(self) -> Option<String> {
        match self {
            Step::Here => None,
            Step::Field(name) => Some(format!(".{}", excerpt(name))),
            Step::Item(index) => Some(format!("[{index}]")),
            Step::AnyItem => Some("[]".to_owned()),
            Step::AnyField => Some(".*".to_owned()),
        }
    }
}

struct Condition<'a, G> {
    step: Step<'a>,
    alternatives: Vec<G>,
    /// The kind and the reason. Without them, the first alternative explains a failure.
    reason: Option<(&'static str, String)>,
}

/// Collects the conditions of a goal, and counts the work of the whole comparison.
pub struct Conditions<'a, G> {
    list: Vec<Condition<'a, G>>,
    wants_reasons: bool,
    comparisons: usize,
}

impl<'a, G> Conditions<'a, G> {
    fn new(wants_reasons: bool) -> Self {
        Conditions {
            list: Vec::new(),
            wants_reasons,
            comparisons: 0,
        }
    }

    /// Requires another goal.
    pub fn need(&mut self, step: Step<'a>, goal: G) {
        self.either(step, vec![goal]);
    }

    /// Requires one of at least one alternative. The first explains a failure.
    pub fn either(&mut self, step: Step<'a>, alternatives: Vec<G>) {
        debug_assert!(!alternatives.is_empty(), "a failure needs a reason");
        self.comparisons += alternatives.len();
        self.list.push(Condition {
            step,
            alternatives,
            reason: None,
        });
    }

    /// Requires one of the alternatives, and gives the reason if none holds.
    pub fn any(
        &mut self,
        step: Step<'a>,
        alternatives: Vec<G>,
        kind: &'static str,
        reason: impl FnOnce() -> String,
    ) {
        self.comparisons += alternatives.len().max(1);
        self.list.push(Condition {
            step,
            alternatives,
            reason: self.wants_reasons.then(|| (kind, reason())),
        });
    }

    /// Makes the goal fail.
    pub fn fail(&mut self, step: Step<'a>, kind: &'static str, reason: impl FnOnce() -> String) {
        self.any(step, Vec::new(), kind, reason);
    }

    /// Counts work other than adding a condition, and checks the limit.
    pub fn spend(&mut self, comparisons: usize) -> Result<(), SchemaError> {
        self.comparisons += comparisons;
        if self.comparisons <= COMPARISONS_MAX {
            return Ok(());
        }
        Err(SchemaError::TooLarge(format!(
            "the compatibility check exceeds the limit of {COMPARISONS_MAX} comparisons"
        )))
    }

    /// Counts the work of looking up a name.
    pub fn spend_on(&mut self, name: &str) -> Result<(), SchemaError> {
        self.spend(1 + name.len() / 64)
    }
}

/// The compatibility rules of a format.
pub trait Rules<'a> {
    type Goal: Copy + Eq + Hash;

    /// Adds the conditions of a goal, which are the same at each call.
    fn expand(
        &mut self,
        goal: Self::Goal,
        conditions: &mut Conditions<'a, Self::Goal>,
    ) -> Result<(), SchemaError>;
}

/// The reasons why `root` fails, with paths that begin with `name`. Empty if it holds.
pub fn check<'a, R: Rules<'a>>(
    rules: &mut R,
    root: R::Goal,
    name: &str,
) -> Result<Vec<Incompatibility>, SchemaError> {
    let goals = solve(rules, root)?;
    let has_failed = |goal: &R::Goal| matches!(goals.get(goal), Some(State::Failed));
    let mut found = Vec::new();
    let mut conditions = Conditions::new(true);
    let mut seen = HashSet::from([root]);
    // The steps that lead to the failed goals, each with the index of the step before it.
    let mut trail: Vec<(Step<'a>, Option<usize>)> = Vec::new();
    let mut queue = VecDeque::from_iter(has_failed(&root).then_some((root, None)));
    let mut reported = 0;
    while let Some((goal, before)) = queue.pop_front() {
        rules.expand(goal, &mut conditions)?;
        let list = conditions.list.drain(..);
        for condition in list.filter(|condition| condition.alternatives.iter().all(has_failed)) {
            trail.push((condition.step, before));
            let Some((kind, reason)) = condition.reason else {
                let first = condition.alternatives[0];
                queue.extend(seen.insert(first).then_some((first, Some(trail.len() - 1))));
                continue;
            };
            let path = last_path(name, &trail);
            let incompatibility = Incompatibility { kind, path, reason };
            if !found.contains(&incompatibility) {
                found.push(incompatibility);
            }
            reported += 1;
            if reported == INCOMPATIBILITIES_MAX {
                return Ok(found);
            }
        }
    }
    Ok(found)
}

fn last_path(name: &str, trail: &[(Step<'_>, Option<usize>)]) -> String {
    let steps = std::iter::successors(trail.last(), |(_, before)| Some(&trail[(*before)?]));
    let texts: Vec<String> = steps.filter_map(|(step, _)| step.text()).collect();
    path(name, texts.iter().rev().map(String::as_str).collect())
}

enum State<G> {
    /// The goal holds so far, and these conditions rely on it.
    Assumed(Vec<Watcher<G>>),
    Failed,
}

/// A condition of `owner`, with the alternatives that it has not tried.
struct Watcher<G> {
    owner: G,
    untried: std::vec::IntoIter<G>,
}

fn solve<'a, R: Rules<'a>>(
    rules: &mut R,
    root: R::Goal,
) -> Result<HashMap<R::Goal, State<R::Goal>>, SchemaError> {
    let mut goals = HashMap::from([(root, State::Assumed(Vec::new()))]);
    let mut conditions = Conditions::new(false);
    let mut unexpanded = vec![root];
    let mut idle = Vec::new();
    while let Some(owner) = unexpanded.pop() {
        rules.expand(owner, &mut conditions)?;
        conditions.spend(1)?;
        idle.extend(conditions.list.drain(..).map(|condition| Watcher {
            owner,
            untried: condition.alternatives.into_iter(),
        }));
        while let Some(mut watcher) = idle.pop() {
            let Some(next) = watcher.untried.next() else {
                if let Some(State::Assumed(watchers)) = goals.insert(watcher.owner, State::Failed) {
                    idle.extend(watchers);
                }
                continue;
            };
            let state = goals.entry(next).or_insert_with(|| {
                unexpanded.push(next);
                State::Assumed(Vec::with_capacity(1))
            });
            match state {
                State::Assumed(watchers) => watchers.push(watcher),
                State::Failed => idle.push(watcher),
            }
        }
    }
    Ok(goals)
}
