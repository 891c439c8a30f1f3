//! Expands topic patterns and suggests corrections for unknown topic names.

use crate::cluster::diagnosis::REQUEST_TIMEOUT;
use crate::partitions::pattern::{is_pattern, matches};
use anyhow::{Error, Result, anyhow, bail};
use tidelog_client::{Admin, Error as ClientError};
use tokio::time::timeout;

/// Whether a broker reports that the metadata quorum has no leader.
pub async fn lacks_controller(admin: &Admin) -> bool {
    let cluster = timeout(REQUEST_TIMEOUT, admin.describe_cluster()).await;
    matches!(cluster, Ok(Ok(cluster)) if cluster.controller.is_none())
}

/// The error to report instead of a missing topic or pattern while the metadata quorum has no leader. A
/// broker then responds from its own copy, which may lack the latest topics.
pub async fn doubt(admin: &Admin, name: &str) -> Option<Error> {
    lacks_controller(admin).await.then(|| {
        anyhow!(
            "cannot determine whether topic {name:?} exists, because the metadata quorum has no \
             leader; `tidelog cluster status` shows which brokers are down"
        )
    })
}

/// The error for a pattern that matches no topic.
pub async fn unmatched(admin: &Admin, pattern: &str) -> Error {
    doubt(admin, pattern).await.unwrap_or_else(|| {
        anyhow!("no topic matches {pattern:?}; `tidelog topic list` shows the existing topics")
    })
}

/// Adds a similar existing name to an unknown-topic error, or replaces the error if the topic may exist.
/// Other errors are unchanged.
pub async fn suggest(admin: &Admin, error: Error) -> Error {
    let Some(ClientError::UnknownTopic { topic }) = error.downcast_ref() else {
        return error;
    };
    if let Some(doubt) = doubt(admin, topic).await {
        return doubt;
    }
    let topics = admin.list_topics().await.unwrap_or_default();
    let known: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    match similar(topic, &known) {
        Some(_) => anyhow!(unknown(topic, &known)),
        None => error,
    }
}

/// Replaces each pattern with the names that match it.
///
/// # Errors
/// Fails if a pattern matches no topic.
pub async fn expand(admin: &Admin, names: &[String]) -> Result<Vec<String>> {
    let mut expanded = Vec::new();
    for name in names {
        if is_pattern(name) {
            expanded.extend(matching(admin, name).await?);
        } else {
            expanded.push(name.clone());
        }
    }
    Ok(expanded)
}

async fn matching(admin: &Admin, pattern: &str) -> Result<Vec<String>> {
    let topics = admin.list_topics().await?;
    let matching = topics
        .iter()
        .filter(|t| !t.internal && matches(pattern, &t.name));
    let matching: Vec<String> = matching.map(|topic| topic.name.clone()).collect();
    if matching.is_empty() {
        return Err(unmatched(admin, pattern).await);
    }
    Ok(matching)
}

/// Rejects patterns, because irreversible operations require explicit names.
///
/// # Errors
/// Fails if a name is a pattern, and lists the topics that match it.
pub async fn reject_patterns(admin: &Admin, names: &[String]) -> Result<()> {
    const SHOWN_MAX: usize = 20;
    if let Some(name) = names.iter().find(|name| is_pattern(name)) {
        let matching = matching(admin, name).await?;
        let more = if matching.len() > SHOWN_MAX {
            " ..."
        } else {
            ""
        };
        let shown = &matching[..matching.len().min(SHOWN_MAX)];
        bail!(
            "{name:?} is a pattern, but topics must be deleted by name; it matches {}: {}{more}",
            matching.len(),
            shown.join(" ")
        );
    }
    Ok(())
}

/// The message for an unknown topic, with a suggestion if a name is similar.
pub fn unknown(name: &str, known: &[&str]) -> String {
    match similar(name, known) {
        Some(similar) => format!("topic {name:?} does not exist; did you mean {similar:?}?"),
        None => {
            format!("topic {name:?} does not exist; `tidelog topic list` shows the existing topics")
        }
    }
}

/// The closest name that could be a typo: at most one edit per three characters, ignoring case.
pub fn similar<'a>(name: &str, known: &[&'a str]) -> Option<&'a str> {
    let typed = name.to_lowercase();
    let length = typed.chars().count();
    let distance = |known: &str| strsim::damerau_levenshtein(&typed, &known.to_lowercase());
    let nearest = known.iter().map(|&known| (distance(known), known)).min();
    let (_, nearest) = nearest.filter(|&(far, _)| far < length && far <= (length / 3).max(1))?;
    Some(nearest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_suggested_only_when_it_is_near() {
        let known = ["orders", "payments", "jobs", "a"];
        assert_eq!(similar("ordres", &known), Some("orders"));
        assert_eq!(similar("Payment", &known), Some("payments"));
        for far in ["nosuch", "logs", "b", "", "order-events"] {
            assert_eq!(similar(far, &known), None, "{far}");
        }
        assert!(
            unknown("nosuch", &known).ends_with("`tidelog topic list` shows the existing topics")
        );
    }
}
