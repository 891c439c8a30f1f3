//! Lists groups, and detects when the list may be incomplete.
//!
//! Each broker lists the groups of the `__consumer_offsets` partitions that it leads. The groups of
//! a partition without a leader are missing from the list, and no broker reports an error for them.

use crate::boxed;
use std::fmt;
use tidelog_client::{Admin, GroupListing, Result};

const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// Why groups may be missing from a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Gap {
    /// Partitions of `__consumer_offsets` have no leader.
    Coordinators { leaderless: usize, total: usize },
    /// The user cannot see `__consumer_offsets`, but other partitions have no leader.
    Outage,
    /// The check itself failed.
    Unchecked(String),
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Gap::Coordinators { leaderless, total } => write!(
                f,
                "{leaderless} of {total} partitions of {OFFSETS_TOPIC} have no leader, so their \
                 groups and queues are not shown"
            ),
            Gap::Outage => {
                f.write_str("some partitions have no leader, so groups and queues may be missing")
            }
            Gap::Unchecked(error) => write!(f, "groups and queues may be missing: {error}"),
        }
    }
}

/// Lists all groups that are currently available, sorted by ID, with the reason if some may be
/// missing.
///
/// # Errors
/// Fails if a broker cannot be reached.
#[boxed]
pub async fn groups(admin: &Admin) -> Result<(Vec<GroupListing>, Option<Gap>)> {
    let (groups, gap) = checked(admin, admin.list_groups()).await;
    Ok((groups?, gap))
}

/// Runs a request that relies on listing groups. An election may start or end meanwhile, so the
/// coordinators are checked before and after.
pub async fn checked<T>(admin: &Admin, request: impl Future<Output = T>) -> (T, Option<Gap>) {
    let before = gap(admin).await;
    let response = request.await;
    match before {
        Some(gap) => (response, Some(gap)),
        None => (response, gap(admin).await),
    }
}

#[boxed]
async fn gap(admin: &Admin) -> Option<Gap> {
    let found = find_gap(admin).await;
    found.unwrap_or_else(|error| Some(Gap::Unchecked(error.to_string())))
}

async fn find_gap(admin: &Admin) -> Result<Option<Gap>> {
    let mut topics = admin.existing_topics(&[OFFSETS_TOPIC.to_owned()]).await?;
    let is_visible = !topics.is_empty();
    if !is_visible {
        topics = admin.list_topics().await?;
    }
    // A broker that has just failed may still be named as a leader.
    let brokers = admin.describe_cluster().await?.brokers;
    let is_alive = |id| brokers.iter().any(|broker| broker.id == id);
    let partitions = || topics.iter().flat_map(|topic| &topic.partitions);
    let leaderless = partitions().filter(|p| !p.leader.is_some_and(is_alive));
    Ok(match leaderless.count() {
        0 => None,
        leaderless if is_visible => Some(Gap::Coordinators {
            leaderless,
            total: partitions().count(),
        }),
        _ => Some(Gap::Outage),
    })
}
