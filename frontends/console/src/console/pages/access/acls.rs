//! Lists ACLs: all, those of a user, or those that match a resource.

use super::acl_form::AclRow;
use super::{Tab, denied_page, find_acls, may_change};
use crate::console::format;
use crate::console::{Console, Frame, PageRequest, Pagination, Result, Section, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::Query;
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::sync::Arc;
use tidelog_client::{AclBindingFilter, NameFilter};
use tidelog_ops::acl::format::{RESOURCE_TYPES, user};
use tidelog_values::cold::ColdSort as _;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/access/rules", get(list))
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListQuery {
    user: String,
    /// The resource type as a `tidelog acl` option name, such as `topic`.
    kind: String,
    /// Only ACLs that match this resource name.
    name: String,
    /// The page number, from 1.
    page: Option<usize>,
}

impl ListQuery {
    fn filter(&self) -> AclBindingFilter {
        let mut filter = AclBindingFilter::default();
        let user = user(self.user.trim());
        filter.principal = (!user.is_empty()).then(|| format!("User:{user}"));
        let kind = RESOURCE_TYPES
            .iter()
            .find(|(_, option, ..)| *option == self.kind);
        filter.kind = kind.map(|(kind, ..)| *kind);
        let name = self.name.trim();
        if !name.is_empty() {
            filter.names = NameFilter::Covers(name.to_owned());
        }
        filter
    }
}

#[derive(Template)]
#[template(path = "access_acls.html")]
struct Page {
    frame: Frame,
    tab: Tab,
    query: ListQuery,
    is_filtered: bool,
    rows: Vec<AclRow>,
    authorization_enabled: bool,
    pagination: Pagination,
    may_change: bool,
}

async fn list(request: PageRequest, Query(query): Query<ListQuery>) -> Result<Response> {
    if let Some(denied) = denied_page(&request) {
        return denied;
    }
    let filter = query.filter();
    let found = find_acls(&*request.admin().await?, &filter).await?;
    let authorization_enabled = found.is_some();
    let mut acls = found.unwrap_or_default();
    acls.cold_sort_by(|a, b| (&a.principal, a).cmp(&(&b.principal, b)));
    let [user, kind, name] = [&query.user, &query.kind, &query.name].map(|text| encoded(text));
    let base = format!("/ui/access/rules?user={user}&kind={kind}&name={name}&");
    let pagination = Pagination::new(acls.len(), query.page, base);
    let rows = pagination.select(&acls).into_iter();
    let page = Page {
        frame: request.frame(Section::Access, "ACLs"),
        tab: Tab::Acls,
        is_filtered: filter != AclBindingFilter::default(),
        query,
        rows: rows.map(AclRow::of).collect(),
        authorization_enabled,
        pagination,
        may_change: may_change(&request),
    };
    render(&request, &page)
}
