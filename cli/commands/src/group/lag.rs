//! `tidelog group lag`: the lag of all groups, highest first.

use super::{dash, fail_if_incomplete};
use crate::color::plain;
use crate::output::Table;
use anyhow::Result;
use serde_json::json;
use std::cmp::Reverse;
use std::io::Write;
use tidelog_client::Admin;
use tidelog_ops::lag::{Bounds, Progress, load_groups, reads_topics, total};
use tidelog_ops::listing;
use tidelog_values::cold::ColdSort as _;

/// A group and its lag.
struct Row {
    group: String,
    state: String,
    members: usize,
    lag: Option<i64>,
    /// The partition with the highest lag.
    worst: Option<Progress>,
}

/// # Errors
/// Fails if a group cannot be described; the other groups are still printed.
pub async fn lag(admin: &Admin, json: bool) -> Result<()> {
    let (listed, gap) = listing::groups(admin).await?;
    let reading = listed.iter().filter(|group| reads_topics(group));
    let names: Vec<&str> = reading.map(|group| &*group.group_id).collect();
    let (mut found, mut failed) = (Vec::new(), Vec::new());
    for (name, result) in names.iter().zip(load_groups(admin, &names).await) {
        match result {
            // The group may have been deleted since it was listed.
            Ok(group) if group.exists() => found.push(group),
            Ok(_) => {}
            Err(error) => failed.push(format!("group {name:?}: {error}")),
        }
    }
    let bounds = Bounds::find(admin, &found).await?;
    let rows = found.into_iter().map(|group| {
        let progress = group.progress(&bounds);
        Row {
            lag: total(&progress),
            worst: progress.into_iter().max_by_key(|one| one.lag),
            members: group.description.members.len(),
            group: group.description.group_id,
            state: group.description.state,
        }
    });
    let mut rows: Vec<Row> = rows.collect();
    // The sort is stable, so groups with equal lag stay ordered by name.
    rows.cold_sort_by_key(|row| Reverse(row.lag));
    print(rows, json)?;
    failed.extend(gap.iter().map(ToString::to_string));
    fail_if_incomplete(failed.into_iter().chain(bounds.gap()))
}

fn print(rows: Vec<Row>, json: bool) -> Result<()> {
    let mut out = std::io::stdout().lock();
    let mut table = Table::new(["GROUP", "STATE", "MEMBERS", "LAG", "MAX LAG IN"]);
    for row in rows {
        let worst = row.worst.filter(|one| one.lag > Some(0));
        if json {
            let worst = worst.map(|one| {
                json!({
                    "topic": &*one.topic_partition.topic, "partition": one.topic_partition.partition, "lag": one.lag,
                })
            });
            let line = json!({
                "group": row.group, "state": row.state, "members": row.members, "lag": row.lag,
                "max_lag_partition": worst,
            });
            writeln!(out, "{line}")?;
            continue;
        }
        table.row([
            plain(&row.group),
            dash(row.state),
            row.members.to_string(),
            row.lag.map_or("-".to_owned(), |lag| lag.to_string()),
            worst.map_or("-".to_owned(), |one| one.topic_partition.to_string()),
        ]);
    }
    if !json {
        table.print(&mut out)?;
    }
    Ok(())
}
