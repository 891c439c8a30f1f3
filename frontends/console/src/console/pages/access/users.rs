//! Lists the users who have a password, with a form to add one.

use super::{Tab, closed, find_rules, may_change};
use crate::console::amounts;
use crate::console::pages::login::NOT_PRIVATE;
use crate::console::{Console, Frame, Result, Section, Trouble, Visit, encoded, render};
use askama::Template;
use axum::Router;
use axum::extract::{Form, Query};
use axum::response::Response;
use axum::routing::get;
use serde::Deserialize;
use std::collections::HashMap;
use std::sync::Arc;
use tidelog_client::{Admin, Error, RuleFilter, ScramCredential, ScramHash};

const ROWS: usize = 50;

pub fn routes() -> Router<Arc<Console>> {
    Router::new().route("/ui/access/users", get(list).post(add))
}

#[derive(Deserialize)]
struct Which {
    /// A substring of the name.
    #[serde(default)]
    find: String,
    /// The page number, from 1.
    page: Option<usize>,
}

struct Row {
    name: String,
    mechanisms: Vec<&'static str>,
    /// The number of ACLs for the user.
    rules: usize,
}

#[derive(Template)]
#[template(path = "access_users.html")]
struct Page {
    frame: Frame,
    tab: Tab,
    find: String,
    /// The URL prefix for pagination links.
    base: String,
    rows: Vec<Row>,
    found: usize,
    page: usize,
    pages: usize,
    asks_rules: bool,
    may_change: bool,
    is_private: bool,
}

async fn list(visit: Visit, Query(which): Query<Which>) -> Result<Response> {
    if let Some(closed) = closed(&visit) {
        return closed;
    }
    let admin = visit.admin().await?;
    let every = RuleFilter::default();
    let asked = tokio::try_join!(admin.describe_users(None), find_rules(&admin, &every));
    let (mut users, rules) = asked?;
    let mut counts: HashMap<&str, usize> = HashMap::new();
    for rule in rules.iter().flatten() {
        *counts.entry(&rule.principal).or_default() += 1;
    }
    users.retain(|user| user.name.contains(which.find.trim()));
    let found = users.len();
    let pages = found.div_ceil(ROWS).max(1);
    let page = which.page.unwrap_or(1).clamp(1, pages);
    let rows = users.into_iter().skip((page - 1) * ROWS).take(ROWS);
    let rows = rows.map(|user| Row {
        mechanisms: mechanisms(&user.credentials),
        rules: counts
            .get(&*format!("User:{}", user.name))
            .copied()
            .unwrap_or(0),
        name: user.name,
    });
    let page = Page {
        frame: visit.frame(Section::Access, "Users"),
        tab: Tab::Users,
        base: format!("/ui/access/users?find={}&", encoded(&which.find)),
        find: which.find,
        rows: rows.collect(),
        found,
        page,
        pages,
        asks_rules: rules.is_some(),
        may_change: may_change(&visit),
        is_private: visit.is_private,
    };
    render(&visit, &page)
}

/// The names of a user's SCRAM mechanisms.
pub fn mechanisms(credentials: &[ScramCredential]) -> Vec<&'static str> {
    let names = credentials.iter().map(|own| match own.hash {
        ScramHash::Sha256 => "SCRAM-SHA-256",
        ScramHash::Sha512 => "SCRAM-SHA-512",
    });
    names.collect()
}

#[derive(Deserialize)]
struct New {
    name: String,
    password: String,
}

async fn add(visit: Visit, Form(new): Form<New>) -> Result<Response> {
    let name = new.name.trim();
    if name.is_empty() {
        return Ok(visit.not_done("/ui/access/users", "Enter a user name."));
    }
    let admin = visit.admin().await?;
    let there = admin.describe_users(Some(&[name.to_owned()])).await?;
    if !there.is_empty() {
        let text = format!("User {name} already exists.");
        return Ok(visit.not_done("/ui/access/users", text));
    }
    let hashes = [ScramHash::Sha256, ScramHash::Sha512];
    set_password(&visit, &admin, (name, &new.password), &hashes).await?;
    let place = format!("/ui/access/users/{}", encoded(name));
    Ok(visit.done(&place, format!("Added user {name}.")))
}

/// Sets a user's password for these mechanisms.
///
/// # Errors
/// Fails if the password is empty or the connection is not private.
pub async fn set_password(
    visit: &Visit,
    admin: &Admin,
    (name, password): (&str, &str),
    hashes: &[ScramHash],
) -> Result<()> {
    if !visit.is_private {
        return Err(Trouble::Refused(NOT_PRIVATE.to_owned()));
    }
    if password.is_empty() {
        let reason = "Enter a password.";
        return Err(Trouble::Refused(reason.to_owned()));
    }
    // A request may name each user only once.
    for hash in hashes {
        let credential = ScramCredential::new(*hash);
        let set: Result<(), Error> = admin.set_password(name, password, credential).await;
        set?;
    }
    Ok(())
}
