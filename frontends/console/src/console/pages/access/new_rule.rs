//! Creates an ACL after previewing its effect.

use super::spoken::{Choice, Spoken, choices};
use super::{Tab, closed};
use crate::console::{Console, Frame, Notice, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Query};
use axum::response::Response;
use axum::routing::get;
use std::sync::Arc;
use tidelog_client::{ResourceType, Rule};
use tidelog_ops::acl::warnings;
use tidelog_ops::acl::words::{plain_sentence, user};

/// The number of matching topics shown as examples.
const EXAMPLES: usize = 5;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/access/rules/new", get(ask).post(add))
}

/// The effect that an ACL would have.
struct Preview {
    sentence: String,
    /// The number of existing topics that it matches.
    topics: Option<usize>,
    examples: Vec<String>,
    warnings: Vec<String>,
}

#[derive(Template)]
#[template(path = "access_new_rule.html")]
struct Page {
    frame: Frame,
    tab: Tab,
    choices: Vec<(String, Vec<Choice>)>,
    given: Spoken,
    preview: Option<Preview>,
}

async fn ask(visit: Visit, Query(mut given): Query<Spoken>) -> Result<Response> {
    if let Some(closed) = closed(&visit) {
        return closed;
    }
    let mut frame = visit.frame(Section::Access, "New ACL");
    let mut preview = None;
    // Without an operation, the form has not been submitted yet.
    if !given.right.is_empty() {
        match given.rule() {
            Ok(rule) => {
                preview = Some(look_ahead(&visit, &rule).await?);
                // Show the ACL in input syntax where possible.
                given = typed(&rule);
            }
            Err(text) => {
                frame.notice = Some(Notice {
                    is_good: false,
                    text,
                });
            }
        }
    }
    let page = Page {
        frame,
        tab: Tab::Rules,
        choices: choices(),
        given,
        preview,
    };
    render(&visit, &page)
}

/// A rule as one types it, unless that would be another.
fn typed(rule: &Rule) -> Spoken {
    let exact = Spoken::of(rule);
    let typed = Spoken {
        names: tidelog_ops::acl::words::names(&rule.names),
        kind: String::new(),
        host: exact.host.replace('*', ""),
        ..exact.clone()
    };
    if typed.rule().as_ref() == Ok(rule) {
        typed
    } else {
        exact
    }
}

async fn look_ahead(visit: &Visit, rule: &Rule) -> Result<Preview> {
    let mut preview = Preview {
        sentence: plain_sentence(rule),
        topics: None,
        examples: Vec::new(),
        warnings: warnings::of(&*visit.admin().await?, std::slice::from_ref(rule)).await,
    };
    if rule.kind == ResourceType::Topic {
        let topics = visit.console.house.topics(&visit.person).into_iter();
        let covered = topics.filter(|topic| rule.names.covers(&topic.name));
        let covered: Vec<_> = covered.map(|topic| topic.name).collect();
        preview.topics = Some(covered.len());
        preview.examples = covered.into_iter().take(EXAMPLES).collect();
    }
    Ok(preview)
}

async fn add(visit: Visit, Form(given): Form<Spoken>) -> Result<Response> {
    let rule = given.rule().map_err(Trouble::Refused)?;
    let admin = visit.admin().await?;
    admin.create_rules(std::slice::from_ref(&rule)).await?;
    let place = format!("/ui/access/rules?user={}", encoded(user(&rule.principal)));
    let text = format!("Added: {}.", plain_sentence(&rule));
    Ok(visit.done(&place, text))
}
