//! Lists ACLs: all, those of a user, or those that match a resource.

use super::spoken::Line;
use super::{Tab, closed, find_rules, may_change};
use crate::console::amounts;
use crate::console::{Console, Frame, Result, Section, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{NameFilter, RuleFilter};
use tidelog_ops::acl::words::{KINDS, user};

const ROWS: usize = 50;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/access/rules", get(list))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Which {
    user: String,
    /// The resource type as a `tidelog acl` option name, such as `topic`.
    kind: String,
    /// Only ACLs that match this resource name.
    name: String,
    /// The page number, from 1.
    page: Option<usize>,
}

impl Which {
    fn filter(&self) -> RuleFilter {
        let mut filter = RuleFilter::default();
        let user = user(self.user.trim());
        filter.principal = (!user.is_empty()).then(|| format!("User:{user}"));
        let kind = KINDS.iter().find(|(_, option, ..)| *option == self.kind);
        filter.kind = kind.map(|(kind, ..)| *kind);
        let name = self.name.trim();
        if !name.is_empty() {
            filter.names = NameFilter::Covers(name.to_owned());
        }
        filter
    }
}

#[derive(Template)]
#[template(path = "access_rules.html")]
struct Page {
    frame: Frame,
    tab: Tab,
    which: Which,
    is_filtered: bool,
    /// The URL prefix for pagination links.
    base: String,
    rows: Vec<Line>,
    asks_rules: bool,
    found: usize,
    page: usize,
    pages: usize,
    may_change: bool,
}

async fn list(visit: Visit, Query(which): Query<Which>) -> Result<Response> {
    if let Some(closed) = closed(&visit) {
        return closed;
    }
    let filter = which.filter();
    let found = find_rules(&*visit.admin().await?, &filter).await?;
    let asks_rules = found.is_some();
    let mut rules = found.unwrap_or_default();
    rules.sort_by(|a, b| (&a.principal, a).cmp(&(&b.principal, b)));
    let found = rules.len();
    let pages = found.div_ceil(ROWS).max(1);
    let page = which.page.unwrap_or(1).clamp(1, pages);
    let rows = rules.iter().skip((page - 1) * ROWS).take(ROWS);
    let [user, kind, name] = [&which.user, &which.kind, &which.name].map(|text| encoded(text));
    let page = Page {
        frame: visit.frame(Section::Access, "ACLs"),
        tab: Tab::Rules,
        is_filtered: filter != RuleFilter::default(),
        base: format!("/ui/access/rules?user={user}&kind={kind}&name={name}&"),
        which,
        rows: rows.map(Line::of).collect(),
        asks_rules,
        found,
        page,
        pages,
        may_change: may_change(&visit),
    };
    render(&visit, &page)
}
