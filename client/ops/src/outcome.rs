//! The outcome of a change that has several parts.

use std::fmt;
use tidelog_client::Error;

/// The outcomes of the parts of a change that is not atomic, by their names.
#[derive(Debug, Default)]
pub struct Parts {
    pub done: Vec<String>,
    pub failed: Vec<(String, Error)>,
    pub untried: Vec<String>,
}

impl Parts {
    pub fn add(&mut self, name: String, result: Result<(), Error>) {
        match result {
            Ok(()) => self.done.push(name),
            Err(error) => self.failed.push((name, error)),
        }
    }

    pub fn is_done(&self) -> bool {
        self.failed.is_empty() && self.untried.is_empty()
    }
}

/// Such as `done for a; refused for b (the cause); not tried for c`.
impl fmt::Display for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const NAMED_MAX: usize = 20;
        let list = |outcome: &str, names: Vec<&str>| {
            let more = match names.len().saturating_sub(NAMED_MAX) {
                0 => String::new(),
                more => format!(" and {more} more"),
            };
            let named = names[..names.len().min(NAMED_MAX)].join(", ");
            (!names.is_empty()).then(|| format!("{outcome} for {named}{more}"))
        };
        let failures = |outcome, unknown| {
            let mut all = self
                .failed
                .iter()
                .filter(|it| it.1.is_outcome_unknown() == unknown)
                .peekable();
            let cause = all.peek()?.1.to_string();
            Some(format!(
                "{} ({cause})",
                list(outcome, all.map(|it| &*it.0).collect())?
            ))
        };
        let clauses = [
            list("done", self.done.iter().map(String::as_str).collect()),
            failures("refused", false),
            failures("unknown", true),
            list(
                "not tried",
                self.untried.iter().map(String::as_str).collect(),
            ),
        ];
        f.write_str(&Vec::from_iter(clauses.into_iter().flatten()).join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_has_its_own_outcome() {
        let mut parts = Parts::default();
        parts.add("a".into(), Ok(()));
        parts.add("b".into(), Err(Error::Closed));
        parts.add("c".into(), Err(Error::connection("b:1", "reset", None)));
        let expected =
            "done for a; refused for b (closed); unknown for c (connection to b:1: reset)";
        assert_eq!(parts.to_string(), expected);
    }
}
