//! `tidelog queue describe`: one queue by partition, and the record that blocks each partition.

use super::status::{self, or_dash, span};
use super::{declared, holders};
use crate::color::plain;
use crate::group::fail_if_incomplete;
use crate::output::Table;
use anyhow::Result;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::io::Write;
use tidelog_client::{Admin, GroupDescription, QueueRecords, ShareGroupProgress, TopicPartition};
use tidelog_ops::queue::{QueueDescription, worker_name};
use tidelog_values::clock::now_ms;

/// Prints the queue and, with `all`, every delivered record that the brokers report.
///
/// # Errors
/// Fails if the queue does not exist. If only some partitions cannot be queried, the others are
/// printed first.
pub async fn describe(admin: &Admin, group: &str, all: bool, json: bool) -> Result<()> {
    let queue_state = status::describe(admin, group).await?;
    let topics = queue_state.partitions.keys().map(|p| p.topic.to_string());
    let holders = holders::find(admin, topics.collect()).await;
    let mut out = std::io::stdout().lock();
    if json {
        let mut described = as_json(&queue_state);
        if let Some(queue) = &queue_state.declared {
            described["declared"] = declared::as_json(queue);
        }
        described["kept_for"] = holders::as_json(holders.as_deref());
        writeln!(out, "{described}")?;
    } else {
        print_summary(&queue_state, &mut out)?;
        if let Some(queue) = &queue_state.declared {
            declared::print(queue, &mut out)?;
        }
        holders::print(holders.as_deref(), &mut out)?;
        print_partitions(&queue_state, &mut out)?;
        print_records(&queue_state, all, now_ms(), &mut out)?;
    }
    fail_if_incomplete(queue_state.partition_errors.iter().map(ToString::to_string))
}

fn print_summary(queue_state: &QueueDescription, out: &mut impl Write) -> Result<()> {
    writeln!(
        out,
        "queue         {}",
        plain(&queue_state.description.group_id)
    )?;
    writeln!(out, "workers       {}", queue_state.workers())?;
    writeln!(out, "depth         {}", or_dash(queue_state.depth()))?;
    // Brokers other than Tidelog's report only the depth.
    let Some(in_flight) = queue_state.in_flight() else {
        return Ok(());
    };
    writeln!(out, "waiting       {}", or_dash(queue_state.waiting()))?;
    if let Some(delayed @ 1..) = queue_state.delayed() {
        writeln!(out, "delayed       {delayed} of the waiting records")?;
    }
    let sum = |of: fn(&tidelog_client::QueueStatus) -> u64| or_dash(queue_state.sum(of));
    writeln!(out, "in flight     {in_flight}")?;
    writeln!(out, "released      {}", sum(|queue| queue.tried.into()))?;
    writeln!(out, "acknowledged  {}", sum(|queue| queue.acknowledged))?;
    writeln!(out, "rejected      {}", sum(|queue| queue.rejected))?;
    writeln!(out, "exhausted     {}", sum(|queue| queue.exhausted))?;
    writeln!(out, "dead letters  {}", or_dash(queue_state.dead_letters()))?;
    if let Some(pending @ 1..) = queue_state.pending_dead_letters() {
        writeln!(out, "pending       {pending} dead letters")?;
    }
    for (reason, count) in queue_state.discarded() {
        writeln!(out, "discarded     {count} ({})", plain(reason))?;
    }
    let errors: BTreeSet<&str> = queue_state
        .queues()
        .filter_map(|q| q.trouble.as_deref())
        .collect();
    for error in errors {
        writeln!(out, "error         {}", plain(error))?;
    }
    Ok(())
}

fn print_partitions(queue_state: &QueueDescription, out: &mut impl Write) -> Result<()> {
    if queue_state.partitions.is_empty() {
        return Ok(());
    }
    let header = [
        "TOPIC",
        "PARTITION",
        "START",
        "DEPTH",
        "IN FLIGHT",
        "RELEASED",
        "OLDEST",
    ];
    let mut table = Table::new(header);
    for (topic_partition, progress) in &queue_state.partitions {
        let queue = progress.queue.as_ref();
        let oldest = queue.and_then(|queue| queue.oldest_ms);
        table.row([
            topic_partition.topic.to_string(),
            topic_partition.partition.to_string(),
            or_dash(progress.start),
            or_dash(progress.lag),
            or_dash(queue.map(|queue| queue.in_flight)),
            or_dash(queue.map(|queue| queue.tried)),
            or_dash(oldest.map(|at| span(now_ms() - at))),
        ]);
    }
    writeln!(out)?;
    Ok(table.print(out)?)
}

/// Prints nothing if no record has been delivered.
fn print_records(
    queue_state: &QueueDescription,
    all: bool,
    now_ms: i64,
    out: &mut impl Write,
) -> Result<()> {
    let mut table = Table::new([
        if all { "RECORDS" } else { "BLOCKED BY" },
        "OFFSET",
        "DELIVERIES",
        "WORKER",
        "UNTIL",
    ]);
    let mut any = false;
    for (topic_partition, progress) in &queue_state.partitions {
        for records in shown(progress, all) {
            any = true;
            table.row([
                topic_partition.to_string(),
                offsets(records, all),
                records.deliveries.to_string(),
                holder(records, &queue_state.description),
                or_dash(records.until_ms.map(|until| when(until, now_ms))),
            ]);
        }
    }
    if any {
        writeln!(out)?;
        table.print(out)?;
    }
    Ok(())
}

/// The delivered records to show: all known ones, or only those at the start offset, which keep it
/// from advancing.
fn shown(progress: &ShareGroupProgress, all: bool) -> impl Iterator<Item = &QueueRecords> {
    let records = progress.queue.iter().flat_map(|queue| &queue.records);
    let start = progress.start;
    records.filter(move |records| all || Some(records.first_offset) == start)
}

fn offsets(records: &QueueRecords, all: bool) -> String {
    let (first, last) = (records.first_offset, records.last_offset);
    if all && first != last {
        format!("{first}..{last}")
    } else {
        first.to_string()
    }
}

/// Describes the worker that has acquired the records.
fn holder(records: &QueueRecords, group: &GroupDescription) -> String {
    let Some(id) = &records.member_id else {
        return "none".to_owned();
    };
    let name = worker_name(group, id);
    // Several members can have the same client id and host.
    match group.members.iter().any(|member| member.member_id == *id) {
        true => plain(&format!("{name} ({id})")),
        false => plain(&name),
    }
}

fn when(until_ms: i64, now_ms: i64) -> String {
    let left = until_ms - now_ms;
    if left <= 0 {
        "now".to_owned()
    } else {
        format!("in {}", span(left))
    }
}

fn as_json(queue_state: &QueueDescription) -> Value {
    let description = &queue_state.description;
    let members = description.members.iter().map(|member| {
        let partitions: Vec<_> = member.partitions.iter().map(ToString::to_string).collect();
        json!({
            "member": member.member_id, "client": member.client_id, "host": member.host,
            "partitions": partitions,
        })
    });
    let partitions = queue_state.partitions.iter();
    let partitions =
        partitions.map(|(topic_partition, progress)| partition_as_json(topic_partition, progress));
    json!({
        "queue": description.group_id, "state": description.state, "depth": queue_state.depth(),
        "workers": queue_state.workers(), "waiting": queue_state.waiting(),
        "delayed": queue_state.delayed(), "in_flight": queue_state.in_flight(),
        "released": queue_state.sum(|queue| queue.tried.into()),
        "acknowledged": queue_state.sum(|queue| queue.acknowledged),
        "rejected": queue_state.sum(|queue| queue.rejected),
        "delivery_limit_reached": queue_state.sum(|queue| queue.exhausted),
        "dead_letters": queue_state.dead_letters(),
        "dead_letters_due": queue_state.pending_dead_letters(),
        "discarded": queue_state.discarded(),
        "lost": queue_state.sum(|queue| queue.lost), "oldest_ms": queue_state.oldest_ms(),
        "members": members.collect::<Vec<_>>(), "partitions": partitions.collect::<Vec<_>>(),
    })
}

fn partition_as_json(topic_partition: &TopicPartition, progress: &ShareGroupProgress) -> Value {
    let queue = progress.queue.as_ref();
    let records = queue
        .iter()
        .flat_map(|queue| &queue.records)
        .map(|records| {
            json!({
                "first": records.first_offset, "last": records.last_offset,
                "delivery_count": records.deliveries, "member": records.member_id,
                "until_ms": records.until_ms,
            })
        });
    json!({
        "topic": &*topic_partition.topic, "partition": topic_partition.partition, "start": progress.start,
        "depth": progress.lag, "in_flight": queue.map(|queue| queue.in_flight),
        "released": queue.map(|queue| queue.tried),
        "acknowledged": queue.map(|queue| queue.acknowledged),
        "rejected": queue.map(|queue| queue.rejected),
        "delivery_limit_reached": queue.map(|queue| queue.exhausted),
        "dead_letters": queue.map(|queue| queue.dead_letters),
        "lost": queue.map(|queue| queue.lost), "dead_letters_due": queue.map(|queue| queue.dead),
        "dead_letter_error": queue.and_then(|queue| queue.trouble.as_deref()),
        "oldest_ms": queue.and_then(|queue| queue.oldest_ms),
        "records": records.collect::<Vec<_>>(),
    })
}
