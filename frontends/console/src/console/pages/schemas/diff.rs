//! The differences between two versions of a subject, line by line.

use super::view::readable_text;
use super::{blocking, find_version, subject_url};
use crate::console::format::count;
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use futures_util::future::try_join;
use serde::Deserialize;
use similar::algorithms::{Capture, Compact, Replace, myers};
use similar::{DiffOp, DiffTag};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tidelog_client::schemas::Definition;

/// Longer schemas are not compared.
const LINES_MAX: usize = 100_000;
/// Maximum number of lines on the page.
const SHOWN_MAX: usize = 2_000;
/// The number of unchanged lines around a change.
const CONTEXT: usize = 5;
/// After this time, the comparison reports the remaining lines as replaced.
const TIME_LIMIT: Duration = Duration::from_secs(1);

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/schemas/diff", get(show))
}

#[derive(Deserialize)]
struct DiffQuery {
    name: String,
    from: i32,
    to: i32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Same,
    Removed,
    Added,
    /// Stands for unchanged lines that are omitted.
    Gap,
}

#[derive(Debug, Default)]
struct Diff {
    lines: Vec<(Change, String)>,
    /// Whether more lines follow.
    is_cut: bool,
}

#[derive(Template)]
#[template(path = "schema_diff.html")]
struct Page {
    frame: Frame,
    url: String,
    query: DiffQuery,
    /// `None` if a schema is too long.
    diff: Option<Diff>,
}

async fn show(request: PageRequest, Query(query): Query<DiffQuery>) -> Result<Response> {
    let registry = request.registry()?;
    let version = |number| find_version(&registry, &query.name, Some(number));
    let (old, new) = try_join(version(query.from), version(query.to)).await?;
    let diff = blocking(move || compare(&text(&old.definition), &text(&new.definition))).await?;
    let page = Page {
        frame: request.frame(Section::Schemas, format!("Differences in {}", query.name)),
        url: subject_url(&query.name),
        query,
        diff,
    };
    render(&request, &page)
}

/// The schema and its references, because two versions may differ only in those.
fn text(definition: &Definition) -> String {
    let mut text = readable_text(definition);
    for reference in &definition.references {
        let (name, subject, version) = (&reference.name, &reference.subject, reference.version);
        let _ = write!(text, "\nreference {name}: {subject}, version {version}");
    }
    text
}

/// `similar::capture_diff_slices_deadline` would compile all algorithms of the library.
fn operations(old: &[&str], new: &[&str]) -> Vec<DiffOp> {
    let deadline = Some(Instant::now() + TIME_LIMIT);
    let mut hook = Compact::new(Replace::new(Capture::new()), old, new);
    let Ok(()) = myers::diff_deadline(&mut hook, old, 0..old.len(), new, 0..new.len(), deadline);
    hook.into_inner().into_inner().into_ops()
}

fn compare(old: &str, new: &str) -> Option<Diff> {
    let [old, new] = [old, new].map(|text| text.lines().take(LINES_MAX + 1).collect::<Vec<_>>());
    if old.len().max(new.len()) > LINES_MAX {
        return None;
    }
    let mut lines = Vec::new();
    for group in similar::group_diff_ops(operations(&old, &new), CONTEXT) {
        if !lines.is_empty() {
            lines.push((Change::Gap, ""));
        }
        for operation in group {
            let (tag, before, after) = operation.as_tag_tuple();
            if tag == DiffTag::Equal {
                lines.extend(old[before].iter().map(|line| (Change::Same, *line)));
            } else {
                lines.extend(old[before].iter().map(|line| (Change::Removed, *line)));
                lines.extend(new[after].iter().map(|line| (Change::Added, *line)));
            }
        }
    }
    let is_cut = lines.len() > SHOWN_MAX;
    let shown = lines.into_iter().take(SHOWN_MAX);
    let lines = shown.map(|(change, line)| (change, line.to_owned()));
    Some(Diff {
        lines: lines.collect(),
        is_cut,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_client::schemas::{Format, Reference};

    fn numbers(range: std::ops::Range<usize>) -> String {
        range.map(|n| n.to_string() + "\n").collect()
    }

    #[test]
    fn changes_are_shown_with_their_context() {
        let old = numbers(0..100);
        let new = old.replace("\n20\n", "\nx\n").replace("\n80\n", "\n");
        let diff = compare(&old, &new).expect("a diff");
        let lines = diff.lines.iter().map(|(change, line)| (*change, &**line));
        let changes: Vec<_> = lines.filter(|line| line.0 != Change::Same).collect();
        let expected = [
            (Change::Removed, "20"),
            (Change::Added, "x"),
            (Change::Gap, ""),
            (Change::Removed, "80"),
        ];
        assert_eq!(changes, expected);
        assert_eq!(diff.lines.len(), 4 + 4 * CONTEXT);
        assert!(compare(&old, &old).expect("a diff").lines.is_empty());
    }

    #[test]
    fn a_changed_reference_is_a_difference() {
        let [old, new] = [1, 2].map(|version| {
            let reference = Reference {
                name: "Money".to_owned(),
                subject: "money".to_owned(),
                version,
            };
            text(&Definition::new(Format::Avro, "\"Money\"").with_reference(reference))
        });
        let added = (Change::Added, "reference Money: money, version 2".into());
        assert!(compare(&old, &new).expect("a diff").lines.contains(&added));
    }

    #[test]
    fn the_input_and_the_output_are_bounded() {
        let diff = compare(&numbers(0..LINES_MAX), &numbers(LINES_MAX..2 * LINES_MAX));
        let diff = diff.expect("a diff");
        assert_eq!((diff.lines.len(), diff.is_cut), (SHOWN_MAX, true));
        assert!(compare("", &numbers(0..LINES_MAX + 1)).is_none());
    }
}
