//! Runs the commands in `tour/transcript.md` and in the operator pages, and checks their output.

use anyhow::{Context, Result, ensure};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::TempDir;
use tidelog_tests::{Cluster, ClusterOptions, cluster};

/// A command and its documented output.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub command: String,
    pub expected: Vec<String>,
}

/// Parses the steps in the page's `console` blocks.
pub(super) fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    let mut inside = false;
    for line in page.lines() {
        if line.starts_with("```") {
            inside = line == "```console";
        } else if !inside {
        } else if let Some(command) = line.strip_prefix("$ ") {
            steps.push(Step {
                command: command.to_owned(),
                expected: Vec::new(),
            });
        } else if let Some(step) = steps.last_mut() {
            step.expected.push(line.to_owned());
        }
    }
    steps
}

/// Whether a printed line matches the expected one. `…` matches any non-empty text, and runs of
/// whitespace are equivalent.
pub(super) fn matches(expected: &str, printed: &str) -> bool {
    let normalize = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let (expected, printed) = (normalize(expected), normalize(printed));
    let mut pieces = expected.split('…');
    let first = pieces.next().unwrap_or_default();
    let Some(mut rest) = printed.strip_prefix(first) else {
        return false;
    };
    let mut pieces = pieces.peekable();
    while let Some(piece) = pieces.next() {
        let at = if pieces.peek().is_none() {
            // The last piece must end the line.
            rest.ends_with(piece).then(|| rest.len() - piece.len())
        } else {
            let from = rest.chars().next().map_or(0, char::len_utf8);
            rest[from..].find(piece).map(|at| at + from)
        };
        match at {
            Some(at) if at > 0 => rest = &rest[at + piece.len()..],
            _ => return false,
        }
    }
    rest.is_empty()
}

/// Runs a shell command, and returns whether it succeeded and the lines that it printed.
pub(super) fn run(command: &str, dir: &Path, bootstrap: &str) -> Result<(bool, Vec<String>)> {
    let binary = cluster::binary()?;
    let binary_dir = binary
        .parent()
        .context("the binary has no parent directory")?;
    let path = std::env::var("PATH")?;
    let output = Command::new("sh")
        .args(["-c", &format!("({command}) 2>&1")])
        .current_dir(dir)
        .env("PATH", format!("{}:{path}", binary_dir.display()))
        .env("TIDELOG_BOOTSTRAP", bootstrap)
        .env_remove("TIDELOG_PROFILE")
        .env("TIDELOG_PROFILES", dir.join("none.toml"))
        .stdin(Stdio::null())
        .output()?;
    let text = String::from_utf8(output.stdout)?;
    // Ignore the wait notice, which appears only on a busy machine.
    let lines = text.lines().filter(|l| !l.starts_with("still trying: "));
    Ok((output.status.success(), lines.map(str::to_owned).collect()))
}

/// Runs the commands of a page in `dir`, and compares their output with the page. `page` is
/// relative to the repository's root.
fn check_page(page: &str, at_least: usize, dir: &Path, bootstrap: &str) -> Result<()> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page);
    let steps = steps(&std::fs::read_to_string(path)?);
    ensure!(steps.len() >= at_least, "only {} steps", steps.len());
    for Step { command, expected } in steps {
        let (_, printed) = run(&command, dir, bootstrap)?;
        let same = printed.len() == expected.len()
            && expected.iter().zip(&printed).all(|(e, p)| matches(e, p));
        ensure!(
            same,
            "{page} documents for `{command}`:\n{}\nactual output:\n{}",
            expected.join("\n"),
            printed.join("\n")
        );
    }
    Ok(())
}

/// Starts the tour's single-broker cluster, and creates a directory that links to its data where
/// `tidelog dev` would put it.
pub(super) async fn cluster_and_dir() -> Result<(Cluster, TempDir)> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let dir = TempDir::new()?;
    std::fs::create_dir(dir.path().join("tidelog-data"))?;
    let data = &cluster.broker(1).data_dir;
    symlink(data, dir.path().join("tidelog-data/1"))?;
    Ok((cluster, dir))
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_tour_matches_the_command_output() -> Result<()> {
    let (cluster, dir) = cluster_and_dir().await?;
    let page = "cli/tests/cluster/tour/transcript.md";
    check_page(page, 79, dir.path(), &cluster.bootstrap())
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_operator_pages_match_the_command_output() -> Result<()> {
    let cluster = Cluster::start().await?;
    let dir = TempDir::new()?;
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy");
    symlink(deploy, dir.path().join("deploy"))?;
    let pages = [
        ("docs/guides/deployment.md", 1),
        ("docs/guides/scaling-and-upgrades.md", 3),
        ("docs/guides/backup.md", 6),
        ("docs/guides/tls.md", 3),
    ];
    for (page, steps) in pages {
        check_page(page, steps, dir.path(), &cluster.bootstrap())?;
    }
    Ok(())
}

#[test]
fn an_ellipsis_matches_non_empty_text() {
    assert!(matches("a  b", "a b"));
    assert!(matches("at … ms, …", "at 1.2 ms, 3"));
    assert!(!matches("at … ms", "at  ms"));
    assert!(!matches("a", "ab"));
    assert!(!matches("… b", "a b c"));
    let read = steps("```text\n$ no\n```\n```console\n$ yes\nx\n```\n");
    assert_eq!(read.len(), 1);
    assert_eq!(read[0].expected, ["x"]);
}
