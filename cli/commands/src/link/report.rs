//! Prints links. The tables show fields of the JSON objects, so that both outputs agree.

use crate::color::plain;
use crate::output::Table;
use crate::schema::print_result;
use crate::webhook::report::text;
use anyhow::Result;
use serde_json::{Value, json};
use std::io::{Write, stderr, stdout};
use tidelog_ops::link::{
    Action, Failure, Link, LinkRequest, LinkResponse, MirrorState, Missing, TopicStatus,
};
use tidelog_values::date_time::rfc3339;

fn partition_object(topic: &TopicStatus, index: u32) -> Value {
    let found = topic
        .partitions
        .binary_search_by_key(&(index as i32), |p| p.index);
    let status = found.ok().map(|at| &topic.partitions[at]);
    // The dry run of a failover reports its topics as opening.
    let following = status
        .filter(|_| topic.mirror.follows_source() || topic.mirror.state() == MirrorState::Opening);
    let end = topic
        .mirror
        .ends
        .get(index as usize)
        .filter(|_| topic.mirror.state() == MirrorState::Writable);
    json!({
        "topic": topic.mirror.topic, "partition": index,
        "start_offset": status.map(|p| p.start_offset), "end_offset": status.map(|p| p.end_offset),
        "copied_end": end.map(|end| end.offset).or(status.map(|p| p.copied_end)),
        "lag": end.map_or(following.and_then(|p| p.lag), |end| end.lag),
        "lag_seconds": following.map(|p| p.lag_ms / 1000),
        "skipped": status.map(|p| p.skipped_offsets),
        "open_transaction": status.map(|p| p.has_open_transaction),
        "divergent_from": status.and_then(|p| p.divergent_from),
        "resynced": status.is_some_and(|p| p.is_resynced),
    })
}

/// The total lag in offsets and the highest in seconds, of the topics that follow the source.
fn lag(topics: &[&TopicStatus]) -> (Option<i64>, Option<u64>) {
    let is_following =
        |it: &&&TopicStatus| it.mirror.follows_source() && !it.mirror.is_source_deleted;
    let following = || topics.iter().filter(is_following);
    let seconds = following()
        .flat_map(|topic| &topic.partitions)
        .map(|p| p.lag_ms / 1000)
        .max();
    (
        seconds.and(following().map(|topic| topic.lag()).sum()),
        seconds,
    )
}

fn topic_object(topic: &TopicStatus) -> Value {
    let (mirror, (lag, lag_seconds)) = (&topic.mirror, lag(&[topic]));
    json!({
        "topic": mirror.topic, "state": mirror.state_name(), "lag": lag, "lag_seconds": lag_seconds,
        "reason": Some(&mirror.reason).filter(|reason| !reason.is_empty()),
        "skipped": topic.partitions.iter().map(|p| p.skipped_offsets).sum::<i64>(),
        "partitions": Vec::from_iter((0..topic.partition_count).map(|index| partition_object(topic, index))),
    })
}

pub fn missing_objects(missing: &[Missing]) -> Vec<Value> {
    let object = |item: &Missing| {
        json!({
            "kind": item.kind, "name": Some(&item.name).filter(|name| !name.is_empty()),
            "reason": item.reason, "offsets": item.offsets, "pending": item.is_pending,
        })
    };
    missing.iter().map(object).collect()
}

fn link_object(link: &Link, response: &LinkResponse) -> Value {
    let topics = Vec::from_iter(
        response
            .topics
            .iter()
            .filter(|topic| topic.mirror.link == link.name),
    );
    let warnings = response
        .warnings
        .iter()
        .filter(|warning| warning.link == link.name);
    let (mut lag, lag_seconds) = lag(&topics);
    // The records of a topic without a mirror are lag too.
    for item in link
        .missing()
        .iter()
        .filter(|item| item.kind == Missing::TOPIC)
    {
        lag = lag.zip(item.offsets).map(|(lag, offsets)| lag + offsets);
    }
    let state_lag_ms = link.coverage.as_ref().and_then(|it| it.state_lag_ms);
    let last_check = link.last_check.as_ref().map(|check| {
        json!({
            "checked_ms": check.checked_ms, "complete": check.problem_count == 0,
            "records_compared": check.has_compared_records,
            "problem_count": check.problem_count, "problems": check.problems,
        })
    });
    json!({
        "everything": link.copies_everything, "missing": missing_objects(link.missing()),
        "state_lag_seconds": state_lag_ms.map(|ms| ms / 1000), "last_check": last_check,
        "name": link.name, "state": link.state_name(response.is_held), "source": link.source,
        "source_cluster_id": link.source_cluster_id, "topic_pattern": link.topics,
        "group_pattern": Some(&link.groups).filter(|groups| !groups.is_empty()), "acls": link.copies_acls || link.copies_everything,
        "throttle": Some(link.throttle_bytes_per_second).filter(|rate| *rate > 0),
        "replication_factor": Some(link.replication_factor).filter(|factor| *factor > 0),
        "topics": topics.len(), "lag": lag, "lag_seconds": lag_seconds,
        "stopped": topics.iter().filter(|topic| topic.mirror.failure() != Failure::None).count(),
        "warnings": Vec::from_iter(warnings.map(|warning| &warning.text)),
    })
}

pub fn table<const N: usize>(rows: &[Value], fields: [&str; N]) -> Result<()> {
    let header = fields.map(|field| field.to_uppercase().replace('_', "-"));
    let mut table = Table::new(header.each_ref().map(String::as_str));
    for row in rows {
        table.row(fields.map(|field| text(&row[field])));
    }
    Ok(table.print(&mut stdout().lock())?)
}

fn partitions(topics: &[Value]) -> Vec<Value> {
    topics
        .iter()
        .filter_map(|topic| topic["partitions"].as_array())
        .flatten()
        .cloned()
        .collect()
}

pub fn list(response: &LinkResponse, json: bool) -> Result<()> {
    let links = Vec::from_iter(
        response
            .links
            .iter()
            .map(|link| link_object(link, response)),
    );
    if json {
        links
            .iter()
            .try_for_each(|link| print_result(json, link, ""))?;
    } else {
        table(
            &links,
            [
                "name",
                "source",
                "state",
                "topics",
                "stopped",
                "lag",
                "lag_seconds",
            ],
        )?;
        for link in &response.links {
            for item in link.missing() {
                writeln!(
                    stderr(),
                    "missing: link {}: {}",
                    link.name,
                    plain(&item.to_string())
                )?;
            }
        }
        for warning in &response.warnings {
            writeln!(
                stderr(),
                "warning: link {}: {}",
                plain(&warning.link),
                plain(&warning.text)
            )?;
        }
    }
    let own = response
        .topics
        .iter()
        .filter(|topic| !topic.mirror.follows_source());
    for seal in own.filter_map(|topic| topic.mirror.read_only_reason()) {
        writeln!(stderr(), "{}", plain(&seal))?;
    }
    Ok(())
}

pub fn describe(response: &LinkResponse, shows_partitions: bool, json: bool) -> Result<()> {
    const FIELDS: &str = "name state source source_cluster_id topic_pattern group_pattern acls everything throttle replication_factor";
    let topics = Vec::from_iter(response.topics.iter().map(topic_object));
    let mut link = response
        .links
        .first()
        .map(|link| link_object(link, response))
        .unwrap_or_default();
    if json {
        link["mirrors"] = topics.into();
        return print_result(json, &link, "");
    }
    let mut out = stdout();
    for field in FIELDS.split(' ') {
        writeln!(out, "{:<20}{}", field.replace('_', " "), text(&link[field]))?;
    }
    if !link["state_lag_seconds"].is_null() {
        writeln!(
            out,
            "{:<20}{}",
            "state lag seconds", link["state_lag_seconds"]
        )?;
    }
    if let Some(check) = response.links.first().and_then(|it| it.last_check.as_ref()) {
        let time = rfc3339(check.checked_ms).unwrap_or_default();
        writeln!(out, "{:<20}{time}: {}", "last check", check.summary())?;
        for problem in &check.problems {
            writeln!(out, "{:<20}{}", "last check found", plain(problem))?;
        }
    }
    for item in response.links.iter().flat_map(Link::missing) {
        writeln!(out, "{:<20}{}", "missing", plain(&item.to_string()))?;
    }
    for warning in &response.warnings {
        writeln!(out, "{:<20}{}", "warning", plain(&warning.text))?;
    }
    writeln!(out)?;
    table(
        &topics,
        ["topic", "state", "lag", "lag_seconds", "skipped", "reason"],
    )?;
    if shows_partitions {
        writeln!(out)?;
        table(
            &partitions(&topics),
            [
                "topic",
                "partition",
                "start_offset",
                "end_offset",
                "lag",
                "lag_seconds",
                "open_transaction",
            ],
        )?;
    }
    Ok(())
}

pub fn change(request: &LinkRequest, response: &LinkResponse, json: bool) -> Result<()> {
    let (verb, past) = match request.action() {
        Action::Create => ("create", "created"),
        Action::Pause => ("pause", "paused"),
        Action::Resume => ("resume", "resumed"),
        Action::Promote => ("promote", "promoted"),
        Action::Failover => ("fail over", "failed over"),
        Action::Reverse => ("reverse", "reversed"),
        Action::Resync => ("resync", "resynced"),
        Action::Delete => ("delete", "deleted"),
        _ => ("alter", "altered"),
    };
    let done = if request.is_dry_run {
        &format!("could {verb}")
    } else {
        past
    };
    let topics = Vec::from_iter(response.topics.iter().map(topic_object));
    let warnings = Vec::from_iter(response.warnings.iter().map(|warning| &warning.text));
    let object = json!({
        "name": request.link, "done": done, "mirrors": topics, "warnings": warnings,
        "missing": missing_objects(&response.missing),
    });
    let part = if request.topics.is_empty() {
        ""
    } else {
        "topics of "
    };
    print_result(
        json,
        &object,
        &format!("{done} {part}link {}", request.link),
    )?;
    if json {
        return Ok(());
    }
    for warning in warnings {
        writeln!(stderr(), "warning: {}", plain(warning))?;
    }
    match request.action() {
        Action::Create if topics.is_empty() && !request.copies_everything => Ok(writeln!(
            stderr(),
            "no new topic matches yet; --topics is a regular expression for whole names"
        )?),
        _ if topics.is_empty() => Ok(()),
        _ if response.topics[0].mirror.state() == MirrorState::Source
            && request.action() == Action::Failover =>
        {
            table(&topics, ["topic", "state"])
        }
        Action::Promote | Action::Failover => table(
            &partitions(&topics),
            ["topic", "partition", "copied_end", "lag"],
        ),
        Action::Resync => table(
            &partitions(&topics),
            [
                "topic",
                "partition",
                "resynced",
                "divergent_from",
                "end_offset",
            ],
        ),
        _ => table(&topics, ["topic"]),
    }
}
