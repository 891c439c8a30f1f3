//! The paginated list of consumer groups.

use super::{colour, lag};
use crate::console::format::counted;
use crate::console::pages::group_list::{GroupList, Kind, ListQuery};
use crate::console::pages::queues::declared::DeclaredQueues;
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, GroupListing};
use tidelog_ops::lag::{Bounds, GroupStatus, Progress, reads_topics};
use tokio::time::timeout;

/// The page waits at most this long for statistics.
const STATS_TIMEOUT: Duration = Duration::from_secs(1);

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/groups", get(list))
}

/// Statistics that require a request to the group's coordinator.
struct GroupStats {
    members: usize,
    lag: Option<String>,
    /// The partition with the highest lag.
    worst: Option<Progress>,
}

struct Row {
    group: GroupListing,
    stats: Option<GroupStats>,
}

impl Row {
    fn kind(&self) -> &str {
        match reads_topics(&self.group) || self.group.protocol_type.is_empty() {
            true => &self.group.kind,
            false => &self.group.protocol_type,
        }
    }

    fn members(&self) -> String {
        let stats = self.stats.as_ref();
        stats.map_or_else(String::new, |stats| stats.members.to_string())
    }

    fn lag(&self) -> Option<&str> {
        self.stats.as_ref()?.lag.as_deref()
    }

    /// Whether the group's lag was not reported in time.
    fn is_incomplete(&self) -> bool {
        let is_reported = |stats: &GroupStats| stats.lag.is_some() || stats.worst.is_none();
        !self.stats.as_ref().is_some_and(is_reported) && reads_topics(&self.group)
    }

    fn worst(&self) -> Option<&Progress> {
        let worst = self.stats.as_ref()?.worst.as_ref();
        worst.filter(|worst| worst.lag > Some(0))
    }
}

#[derive(Template)]
#[template(path = "groups.html")]
struct Page {
    frame: Frame,
    list: GroupList,
    rows: Vec<Row>,
}

impl Page {
    fn is_incomplete(&self) -> bool {
        self.rows.iter().any(Row::is_incomplete)
    }
}

async fn list(request: PageRequest, Query(query): Query<ListQuery>) -> Result<Response> {
    let admin = request.admin().await?;
    let mut no_queues = DeclaredQueues::default();
    let (list, groups) = GroupList::load(&admin, Kind::Groups, query, &mut no_queues).await?;
    let page = Page {
        frame: request.frame(Section::Groups, "Groups"),
        list,
        rows: with_stats(&admin, groups).await,
    };
    render(&request, &page)
}

/// Adds statistics to the rows. Groups are listed even if their statistics time out.
async fn with_stats(admin: &Admin, groups: Vec<GroupListing>) -> Vec<Row> {
    let reading = groups.iter().filter(|group| reads_topics(group)).cloned();
    let reading: Vec<GroupListing> = reading.collect();
    let stats = timeout(STATS_TIMEOUT, stats(admin, &reading)).await;
    let mut stats = stats.unwrap_or_default();
    let rows = groups.into_iter().map(|group| Row {
        stats: stats.remove(&group.group_id),
        group,
    });
    rows.collect()
}

async fn stats(admin: &Admin, groups: &[GroupListing]) -> HashMap<String, GroupStats> {
    let summaries = admin.summarize_groups(groups).await.into_iter();
    let states = summaries.map(|summary| GroupStatus::of(summary.description, summary.committed));
    let states: Vec<GroupStatus> = states.collect();
    let bounds = Bounds::find(admin, &states).await.unwrap_or_default();
    let stats = states.into_iter().map(|group| {
        let progress = group.progress(&bounds);
        let stats = GroupStats {
            lag: lag(&progress),
            worst: progress.into_iter().max_by_key(|one| one.lag),
            members: group.description.members.len(),
        };
        (group.description.group_id, stats)
    });
    stats.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(name: &str, kind: &str, protocol_type: &str) -> GroupListing {
        let mut listing = GroupListing::default();
        listing.group_id = name.to_owned();
        listing.kind = kind.to_owned();
        listing.protocol_type = protocol_type.to_owned();
        listing
    }

    #[test]
    fn a_non_consumer_group_shows_its_protocol_type() {
        let kind = |group| {
            let row = Row { group, stats: None };
            row.kind().to_owned()
        };
        assert_eq!(kind(listed("a", "classic", "consumer")), "classic");
        assert_eq!(kind(listed("a", "classic", "connect")), "connect");
        assert_eq!(kind(listed("a", "streams", "streams")), "streams");
    }
}
