//! What was meant by a topic's name that is unknown.

use crate::places::pattern::{is_pattern, matches};
use anyhow::{Error, Result, anyhow, bail};
use tidelog_client::{Admin, Error as ClientError};

/// The same error, but where a topic is unknown with the one that may have been meant.
pub async fn suggest(admin: &Admin, error: Error) -> Error {
    let Some(ClientError::UnknownTopic { topic }) = error.downcast_ref() else {
        return error;
    };
    let topics = admin.list_topics().await.unwrap_or_default();
    let known: Vec<&str> = topics.iter().map(|topic| &*topic.name).collect();
    match similar(topic, &known) {
        Some(_) => anyhow!(unknown(topic, &known)),
        None => error,
    }
}

/// Patterns with the names that fit them in their place.
///
/// # Errors
/// When none does.
pub async fn expand(admin: &Admin, names: &[String]) -> Result<Vec<String>> {
    let mut expanded = Vec::new();
    for name in names {
        if is_pattern(name) {
            expanded.extend(fitting(admin, name).await?);
        } else {
            expanded.push(name.clone());
        }
    }
    Ok(expanded)
}

async fn fitting(admin: &Admin, pattern: &str) -> Result<Vec<String>> {
    let topics = admin.list_topics().await?;
    let fitting = topics
        .iter()
        .filter(|t| !t.internal && matches(pattern, &t.name));
    let fitting: Vec<String> = fitting.map(|topic| topic.name.clone()).collect();
    if fitting.is_empty() {
        bail!("no topic matches {pattern:?}; `tidelog topic list` shows those there are");
    }
    Ok(fitting)
}

/// For what cannot be undone: who means several topics names them.
///
/// # Errors
/// When a pattern is among the names; it tells those that fit.
pub async fn refuse_patterns(admin: &Admin, names: &[String]) -> Result<()> {
    const SHOWN_MAX: usize = 20;
    if let Some(name) = names.iter().find(|name| is_pattern(name)) {
        let fitting = fitting(admin, name).await?;
        let more = if fitting.len() > SHOWN_MAX {
            " ..."
        } else {
            ""
        };
        let shown = &fitting[..fitting.len().min(SHOWN_MAX)];
        bail!(
            "{name:?} is a pattern, and topics are deleted by their names; it fits {}: {}{more}",
            fitting.len(),
            shown.join(" ")
        );
    }
    Ok(())
}

/// Tells that there is no such topic, and which may have been meant.
pub fn unknown(name: &str, known: &[&str]) -> String {
    match similar(name, known) {
        Some(similar) => format!("topic {name:?} does not exist; did you mean {similar:?}?"),
        None => {
            format!("topic {name:?} does not exist; `tidelog topic list` shows those that do")
        }
    }
}

/// The name that differs by a slip of the fingers: one letter in three, letters' case aside.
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
        assert!(unknown("nosuch", &known).ends_with("`tidelog topic list` shows those that do"));
    }
}
