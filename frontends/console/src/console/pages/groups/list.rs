//! The paginated list of consumer groups.

use super::{colour, lag};
use crate::console::amounts::counted;
use crate::console::{Console, Frame, Result, Section, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{Admin, GroupListing};
use tidelog_ops::SHARE;
use tidelog_ops::listing::{self, Gap};
use tidelog_ops::progress::{Bounds, Known, Progress, reads_topics};
use tokio::time::timeout;

const ROWS: usize = 50;
/// The page waits at most this long for statistics.
const FIGURES_LIMIT: Duration = Duration::from_secs(1);

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/groups", get(list))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Which {
    /// A substring of the name.
    find: String,
    /// The page number, from 1.
    page: Option<usize>,
}

impl Which {
    /// Excludes queues, which have their own list.
    fn choose(&self, mut groups: Vec<GroupListing>) -> Vec<GroupListing> {
        let find = self.find.trim().to_lowercase();
        groups.retain(|g| g.kind != SHARE && g.group_id.to_lowercase().contains(&find));
        groups
    }
}

/// Statistics that require a request to the group's coordinator.
struct Figures {
    members: usize,
    lag: Option<String>,
    /// The partition with the highest lag.
    worst: Option<Progress>,
}

struct Row {
    group: GroupListing,
    figures: Option<Figures>,
}

impl Row {
    fn kind(&self) -> &str {
        match reads_topics(&self.group) || self.group.protocol_type.is_empty() {
            true => &self.group.kind,
            false => &self.group.protocol_type,
        }
    }

    fn members(&self) -> String {
        let figures = self.figures.as_ref();
        figures.map_or_else(String::new, |figures| figures.members.to_string())
    }

    fn lag(&self) -> Option<&str> {
        self.figures.as_ref()?.lag.as_deref()
    }

    /// Whether the group's lag was not reported in time.
    fn is_late(&self) -> bool {
        let is_told = |figures: &Figures| figures.lag.is_some() || figures.worst.is_none();
        !self.figures.as_ref().is_some_and(is_told) && reads_topics(&self.group)
    }

    fn worst(&self) -> Option<&Progress> {
        let worst = self.figures.as_ref()?.worst.as_ref();
        worst.filter(|worst| worst.lag > Some(0))
    }
}

#[derive(Template)]
#[template(path = "groups.html")]
struct Page {
    frame: Frame,
    find: String,
    /// The URL prefix for pagination links.
    base: String,
    rows: Vec<Row>,
    gap: Option<Gap>,
    found: usize,
    page: usize,
    pages: usize,
}

impl Page {
    fn is_late(&self) -> bool {
        self.rows.iter().any(Row::is_late)
    }
}

async fn list(visit: Visit, Query(which): Query<Which>) -> Result<Response> {
    let admin = visit.admin().await?;
    let (groups, gap) = listing::groups(&admin).await?;
    let groups = which.choose(groups);
    let found = groups.len();
    let pages = found.div_ceil(ROWS).max(1);
    let page = which.page.unwrap_or(1).clamp(1, pages);
    let shown: Vec<_> = groups
        .into_iter()
        .skip((page - 1) * ROWS)
        .take(ROWS)
        .collect();
    let page = Page {
        frame: visit.frame(Section::Groups, "Groups"),
        base: format!("/ui/groups?find={}&", encoded(&which.find)),
        find: which.find,
        rows: with_figures(&admin, shown).await,
        gap,
        found,
        page,
        pages,
    };
    render(&visit, &page)
}

/// Adds statistics to the rows. Groups are listed even if their statistics time out.
async fn with_figures(admin: &Admin, groups: Vec<GroupListing>) -> Vec<Row> {
    let reading = groups.iter().filter(|group| reads_topics(group)).cloned();
    let reading: Vec<GroupListing> = reading.collect();
    let figures = timeout(FIGURES_LIMIT, figures(admin, &reading)).await;
    let mut figures = figures.unwrap_or_default();
    let rows = groups.into_iter().map(|group| Row {
        figures: figures.remove(&group.group_id),
        group,
    });
    rows.collect()
}

async fn figures(admin: &Admin, groups: &[GroupListing]) -> HashMap<String, Figures> {
    let glances = admin.glance(groups).await.into_iter();
    let known = glances.map(|glance| Known::of(glance.description, glance.committed));
    let known: Vec<Known> = known.collect();
    let bounds = Bounds::find(admin, &known).await.unwrap_or_default();
    let figures = known.into_iter().map(|group| {
        let progress = group.progress(&bounds);
        let figures = Figures {
            lag: lag(&progress),
            worst: progress.into_iter().max_by_key(|one| one.lag),
            members: group.description.members.len(),
        };
        (group.description.group_id, figures)
    });
    figures.collect()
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
    fn groups_are_found_by_part_of_their_name_and_queues_elsewhere() {
        let groups = ["Billing", "mail", "billing-eu"].map(|name| listed(name, "classic", ""));
        let queue = listed("billing-jobs", SHARE, "");
        let groups = groups.into_iter().chain([queue]).collect();
        let find = "billing ".to_owned();
        let which = Which { find, page: None };
        let found = which.choose(groups).into_iter();
        let found: Vec<_> = found.map(|group| group.group_id).collect();
        assert_eq!(found, ["Billing", "billing-eu"]);
    }

    #[test]
    fn who_reads_no_topics_is_told_by_its_protocol() {
        let kind = |group| {
            let row = Row {
                group,
                figures: None,
            };
            row.kind().to_owned()
        };
        assert_eq!(kind(listed("a", "classic", "consumer")), "classic");
        assert_eq!(kind(listed("a", "classic", "connect")), "connect");
        assert_eq!(kind(listed("a", "streams", "streams")), "streams");
    }
}
