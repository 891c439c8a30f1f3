//! Reports how many dead letters are redriven, and how.

use crate::color::plain;
use crate::output::Table;
use crate::queue::status::or_dash;
use anyhow::Result;
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;
use tidelog_ops::dead_letters::{CHECKPOINT_GROUP, Counts, Report};

/// Prints the result of a redrive or dry run.
///
/// # Errors
/// Fails if standard output is closed.
pub fn print(report: &Report, dead_letter_topic: &str, executed: bool, json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let header = [
        "QUEUE",
        "TOPIC",
        "REASON",
        "DEAD LETTERS",
        "REDELIVERED",
        "COPIED",
        "GONE",
    ];
    let mut table = Table::new(header);
    for (row, counts) in &report.rows {
        let Counts {
            redelivered,
            copied,
            gone,
        } = counts;
        let all = counts.total();
        if json {
            let line = json!({
                "queue": row.queue, "topic": row.topic, "reason": row.reason, "dead_letters": all,
                "redelivered": redelivered, "copied": copied, "deleted": gone, "executed": executed,
            });
            writeln!(out, "{line}")?;
        }
        table.row([
            or_dash(row.queue.as_deref().map(plain)),
            row.topic.clone(),
            one_line(&row.reason),
            all.to_string(),
            redelivered.to_string(),
            copied.to_string(),
            gone.to_string(),
        ]);
    }
    for (group, count) in &report.deferred {
        eprintln!(
            "tidelog: {count} dead letters were not redriven, because queue {group:?} does not \
             exist or has not started in their partitions; start a worker, then redrive again"
        );
    }
    for ((topic, risk), count) in &report.skipped {
        let why = plain(&risk.explain(topic));
        eprintln!("tidelog: skipping {count} dead letters: {why}; --force redrives them anyway");
    }
    if report.taken > 0 {
        eprintln!(
            "tidelog: {} dead letters were not redriven, because a consumer of {dead_letter_topic} \
             or another redrive holds them or has taken them",
            report.taken
        );
    }
    let is_any_left = report.taken > 0 || !report.deferred.is_empty() || !report.skipped.is_empty();
    if json || (report.rows.is_empty() && is_any_left) {
        return Ok(());
    }
    if report.rows.is_empty() {
        writeln!(
            out,
            "topic {dead_letter_topic} has no dead letters left to redrive"
        )?;
        return Ok(());
    }
    table.print(&mut out)?;
    writeln!(out, "\n{}", summary(report, dead_letter_topic, executed))?;
    Ok(())
}

fn summary(report: &Report, dead_letter_topic: &str, executed: bool) -> String {
    let redriven = report.redriven();
    if executed && report.is_queued {
        return format!("{redriven} redriven; the dead letters have left {dead_letter_topic}");
    }
    if executed {
        return format!(
            "{redriven} redriven; the dead letters remain in {dead_letter_topic}, where the offsets of group \
             {CHECKPOINT_GROUP} mark them as processed"
        );
    }
    let mut text = String::new();
    let named = |topics: &BTreeSet<String>| {
        let topics: Vec<&str> = topics.iter().map(String::as_str).collect();
        topics.join(", ")
    };
    if !report.copied_for_queues.is_empty() {
        let topics = named(&report.copied_for_queues);
        text += &format!("consumer groups that read {topics} will also receive the copies\n");
    }
    if !report.copied_for_all.is_empty() {
        let topics = named(&report.copied_for_all);
        text += &format!("all consumers of {topics} will receive the copies\n");
    }
    text + &format!("nothing was changed; add --execute to redrive {redriven}")
}

fn one_line(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default();
    let line = plain(line).replace('\t', " ");
    if line.is_empty() {
        "-".to_owned()
    } else {
        line
    }
}
