//! Users, ACLs and quotas. All requests go to the cluster on behalf of the current user, and the
//! wording matches `tidelog acl`.

mod acl_form;
mod acls;
mod check;
mod create_acl;
mod delete_acl;
mod quotas;
mod user;
mod users;

use crate::CLUSTER;
use crate::console::{Console, Frame, PageRequest, Result, Section, render};
use askama::Template;
use axum::Router;
use axum::response::Response;
use std::sync::Arc;
use tidelog_client::{
    AclBinding, AclBindingFilter, Admin, Error, ErrorCode, Operation, ResourceType,
};
use tidelog_ops::acl::format::grant_command;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(check::routes())
        .merge(quotas::routes())
        .merge(create_acl::routes())
        .merge(delete_acl::routes())
        .merge(acls::routes())
        .merge(user::routes())
        .merge(users::routes())
}

/// The selected tab. These pages have the fields `frame` and `tab`, and their templates extend
/// `access.html`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tab {
    Overview,
    Users,
    Acls,
}

impl Tab {
    const ALL: [(Tab, &'static str, &'static str); 3] = [
        (Tab::Overview, "/ui/access", "Overview"),
        (Tab::Users, "/ui/access/users", "Users"),
        (Tab::Acls, "/ui/access/rules", "ACLs"),
    ];
}

/// The page shown to users who may not view this section.
#[derive(Template)]
#[template(path = "access_unavailable.html")]
struct DeniedPage {
    frame: Frame,
    name: String,
    /// The command that grants the permission.
    remedy: String,
}

/// The access-denied page, if the user may not describe the cluster.
fn denied_page(request: &PageRequest) -> Option<Result<Response>> {
    if request.may(Operation::Describe, (ResourceType::Cluster, CLUSTER)) {
        return None;
    }
    let name = request.user.name.clone();
    let page = DeniedPage {
        frame: request.frame(Section::Access, "Access"),
        remedy: grant_command(&name, Operation::Describe, ResourceType::Cluster, CLUSTER),
        name,
    };
    Some(render(request, &page))
}

/// Whether the user may change users and ACLs.
fn may_change(request: &PageRequest) -> bool {
    request.may(Operation::Alter, (ResourceType::Cluster, CLUSTER))
}

/// The ACLs that match a filter; `None` if authorization is disabled.
async fn find_acls(
    admin: &Admin,
    filter: &AclBindingFilter,
) -> Result<Option<Vec<AclBinding>>, Error> {
    match admin.describe_acls(filter).await {
        Err(error) if error.code() == Some(ErrorCode::SECURITY_DISABLED) => Ok(None),
        found => found.map(Some),
    }
}
