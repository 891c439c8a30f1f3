//! Deletes an ACL after previewing the effect.

use super::spoken::Spoken;
use super::{Tab, closed};
use crate::console::{Console, Frame, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Query};
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::RuleFilter;
use tidelog_ops::acl::warnings;
use tidelog_ops::acl::words::{plain_sentence, user};

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/access/rules/remove", get(ask).post(remove))
}

#[derive(Template)]
#[template(path = "access_remove_rule.html")]
struct Page {
    frame: Frame,
    tab: Tab,
    given: Spoken,
    sentence: String,
    denies: bool,
    warning: Option<String>,
}

async fn ask(visit: Visit, Query(given): Query<Spoken>) -> Result<Response> {
    if let Some(closed) = closed(&visit) {
        return closed;
    }
    let rule = given.rule().map_err(Trouble::Refused)?;
    let page = Page {
        frame: visit.frame(Section::Access, "Delete ACL"),
        tab: Tab::Rules,
        given,
        sentence: plain_sentence(&rule),
        denies: rule.denies,
        warning: warnings::of_removal(&*visit.admin().await?, &rule).await,
    };
    render(&visit, &page)
}

async fn remove(visit: Visit, Form(given): Form<Spoken>) -> Result<Response> {
    let rule = given.rule().map_err(Trouble::Refused)?;
    let admin = visit.admin().await?;
    let removed = admin.delete_rules(&[RuleFilter::from(&rule)]).await?;
    let place = format!("/ui/access/rules?user={}", encoded(user(&rule.principal)));
    let sentence = plain_sentence(&rule);
    Ok(match removed.is_empty() {
        true => visit.not_done(&place, format!("This ACL no longer exists: {sentence}.")),
        false => visit.done(&place, format!("Deleted: {sentence}.")),
    })
}
