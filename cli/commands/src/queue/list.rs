//! `tidelog queue list`.

use super::status::{or_dash, span};
use crate::color::plain;
use crate::group::fail_if_incomplete;
use crate::output::Table;
use anyhow::Result;
use futures_util::{StreamExt as _, stream};
use serde_json::json;
use std::collections::BTreeSet;
use std::io::Write;
use tidelog_client::Admin;
use tidelog_ops::queue::{QueueDescription, declaration, declarations};
use tidelog_ops::{SHARE, listing};
use tidelog_values::clock::now_ms;

const REQUESTS_MAX: usize = 32;

/// # Errors
/// Fails if a queue cannot be queried; the other queues are still printed.
pub async fn list(admin: &Admin, json: bool) -> Result<()> {
    let (groups, gap) = listing::groups(admin).await?;
    let groups = groups.into_iter().filter(|group| group.kind == SHARE);
    let groups: BTreeSet<String> = groups.map(|group| group.group_id).collect();
    let mut failed: Vec<String> = gap.iter().map(ToString::to_string).collect();
    let declared = declarations(admin).await.unwrap_or_else(|| {
        failed.push("the declared queues cannot be listed at the moment".to_owned());
        Vec::new()
    });
    let declared: BTreeSet<String> = declared.into_iter().map(|queue| queue.name).collect();
    let describe = async |name: &str| {
        let found = match declared.contains(name) {
            true => declaration(admin, name).await,
            false => None,
        };
        match (groups.contains(name), &gap) {
            (true, _) => QueueDescription::find(admin, name, found).await,
            (false, None) => QueueDescription::find_unlisted(admin, name, found).await,
            // The coordinator of such a queue may be missing, and a request would wait for it.
            (false, Some(_)) => Ok(found.map(QueueDescription::without_group)),
        }
    };
    let queues = stream::iter(groups.union(&declared)).map(|name| describe(name));
    let queues: Vec<_> = queues.buffered(REQUESTS_MAX).collect().await;
    let mut table = Table::new([
        "QUEUE",
        "WORKERS",
        "DEPTH",
        "WAITING",
        "IN FLIGHT",
        "OLDEST",
    ]);
    let mut out = std::io::stdout().lock();
    for (name, queue) in groups.union(&declared).zip(queues) {
        let queue = match queue {
            Ok(Some(queue)) => queue,
            Ok(None) => continue,
            Err(error) => {
                failed.push(format!("queue {name:?}: {error}"));
                continue;
            }
        };
        failed.extend(queue.partition_errors.iter().map(ToString::to_string));
        if json {
            let group = &queue.description;
            let line = json!({
                "queue": name, "state": group.state, "members": group.members.len(),
                "workers": queue.workers(), "depth": queue.depth(), "waiting": queue.waiting(),
                "in_flight": queue.in_flight(), "oldest_ms": queue.oldest_ms(),
            });
            writeln!(out, "{line}")?;
            continue;
        }
        table.row([
            plain(name),
            queue.workers().to_string(),
            or_dash(queue.depth()),
            or_dash(queue.waiting()),
            or_dash(queue.in_flight()),
            or_dash(queue.oldest_ms().map(|at| span(now_ms() - at))),
        ]);
    }
    if !json {
        table.print(&mut out)?;
    }
    fail_if_incomplete(failed)
}
