//! Users, ACLs and quotas. All requests go to the cluster on behalf of the current user, and the
//! wording matches `tidelog acl`.

mod check;
mod limits;
mod new_rule;
mod removal;
mod rules;
mod spoken;
mod user;
mod users;

use crate::CLUSTER;
use crate::console::{Console, Frame, Result, Section, Visit, render};
use askama::Template;
use axum::Router;
use axum::response::Response;
use std::sync::Arc;
use tidelog_client::{Admin, Error, ErrorCode, Operation, ResourceType, Rule, RuleFilter};
use tidelog_ops::acl::words::command;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(check::routes())
        .merge(limits::routes())
        .merge(new_rule::routes())
        .merge(removal::routes())
        .merge(rules::routes())
        .merge(user::routes())
        .merge(users::routes())
}

/// The selected tab. These pages have the fields `frame` and `tab`, and their templates extend
/// `access.html`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tab {
    Overview,
    Users,
    Rules,
}

impl Tab {
    const ALL: [(Tab, &'static str, &'static str); 3] = [
        (Tab::Overview, "/ui/access", "Overview"),
        (Tab::Users, "/ui/access/users", "Users"),
        (Tab::Rules, "/ui/access/rules", "ACLs"),
    ];
}

/// The page shown to users who may not view this section.
#[derive(Template)]
#[template(path = "access_closed.html")]
struct Closed {
    frame: Frame,
    name: String,
    /// The command that grants the permission.
    remedy: String,
}

/// The access-denied page, if the user may not describe the cluster.
fn closed(visit: &Visit) -> Option<Result<Response>> {
    if visit.may(Operation::Describe, (ResourceType::Cluster, CLUSTER)) {
        return None;
    }
    let name = visit.person.name.clone();
    let page = Closed {
        frame: visit.frame(Section::Access, "Access"),
        remedy: command(&name, Operation::Describe, ResourceType::Cluster, CLUSTER),
        name,
    };
    Some(render(visit, &page))
}

/// Whether the user may change users and ACLs.
fn may_change(visit: &Visit) -> bool {
    visit.may(Operation::Alter, (ResourceType::Cluster, CLUSTER))
}

/// The ACLs that match a filter; `None` if authorization is disabled.
async fn find_rules(admin: &Admin, filter: &RuleFilter) -> Result<Option<Vec<Rule>>, Error> {
    match admin.describe_rules(filter).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Ok(None),
        found => found.map(Some),
    }
}
