//! `tidelog group describe`: one group's members and partitions.

use super::{dash, fail_if_incomplete};
use crate::color::plain;
use crate::output::Table;
use crate::queue;
use anyhow::{Result, bail};
use serde_json::json;
use std::io::Write;
use std::slice;
use tidelog_client::{Admin, StreamsTask};
use tidelog_ops::lag::{Bounds, GroupStatus, total};
use tidelog_ops::{SHARE, STREAMS};

pub async fn describe(admin: &Admin, group: &str, json: bool) -> Result<()> {
    let state = GroupStatus::find(admin, group).await?;
    if !state.exists() {
        bail!("group {group:?} does not exist; `tidelog group list` shows the existing groups");
    }
    if state.description.kind == SHARE {
        return queue::describe(admin, group, false, json).await;
    }
    let bounds = Bounds::find(admin, slice::from_ref(&state)).await?;
    let progress = state.progress(&bounds);
    let lag = total(&progress);
    let description = state.description;
    let mut out = std::io::stdout().lock();
    if json {
        let members = description.members.iter().map(|m| {
            let partitions: Vec<_> = m.partitions.iter().map(ToString::to_string).collect();
            let mut member = json!({
                "member": m.member_id, "instance": m.instance_id, "client": m.client_id,
                "host": m.host, "partitions": partitions,
            });
            if description.kind == STREAMS {
                member["active_tasks"] = names(&m.active_tasks).into();
                member["standby_tasks"] = names(&m.standby_tasks).into();
            }
            member
        });
        let partitions = progress.iter().map(|p| {
            json!({
                "topic": &*p.topic_partition.topic, "partition": p.topic_partition.partition,
                "committed": p.committed, "end": p.end, "lag": p.lag, "member": p.member,
            })
        });
        let line = json!({
            "group": description.group_id, "state": description.state, "type": description.kind,
            "assignor": description.assignor, "lag": if progress.is_empty() { Some(0) } else { lag },
            "members": members.collect::<Vec<_>>(), "partitions": partitions.collect::<Vec<_>>(),
        });
        writeln!(out, "{line}")?;
        return fail_if_incomplete(bounds.gap());
    }
    let number = |number: Option<i64>| number.map_or("-".to_owned(), |n| n.to_string());
    writeln!(out, "group     {}", plain(&description.group_id))?;
    writeln!(out, "state     {}", description.state)?;
    writeln!(out, "type      {}", description.kind)?;
    writeln!(out, "assignor  {}", dash(description.assignor.clone()))?;
    writeln!(out, "members   {}", description.members.len())?;
    writeln!(out, "lag       {}", number(lag))?;
    writeln!(out)?;
    let mut table = Table::new(["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER"]);
    for p in progress {
        table.row([
            p.topic_partition.topic.to_string(),
            p.topic_partition.partition.to_string(),
            number(p.committed),
            number(p.end),
            number(p.lag),
            p.member.map_or("-".to_owned(), |member| plain(&member)),
        ]);
    }
    table.print(&mut out)?;
    if description.kind == STREAMS && !description.members.is_empty() {
        writeln!(out)?;
        let mut table = Table::new(["MEMBER", "HOST", "ACTIVE TASKS", "STANDBY TASKS"]);
        for member in &description.members {
            table.row([
                plain(member.instance_id.as_ref().unwrap_or(&member.member_id)),
                plain(&member.host),
                dash(plain(&names(&member.active_tasks).join(" "))),
                dash(plain(&names(&member.standby_tasks).join(" "))),
            ]);
        }
        table.print(&mut out)?;
    }
    fail_if_incomplete(bounds.gap())
}

fn names(tasks: &[StreamsTask]) -> Vec<String> {
    tasks.iter().map(ToString::to_string).collect()
}
