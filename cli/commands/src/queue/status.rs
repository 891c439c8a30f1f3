//! Looks up queues and formats their statistics.

use anyhow::{Result, anyhow, bail};
use tidelog_client::Admin;
use tidelog_ops::DEAD;
use tidelog_ops::queue::{QueueDescription, declaration};

/// Describes a queue whose records are to be read.
///
/// # Errors
/// Fails as [`describe`] does, and if the partitions of a declared queue are not known.
pub async fn find(admin: &Admin, group: &str) -> Result<QueueDescription> {
    let mut queue = describe(admin, group).await?;
    match &queue.declared {
        Some(declared) if declared.is_temporary => {
            bail!("queue {group:?} is temporary, and has no topic")
        }
        Some(_) if queue.partitions.is_empty() => match queue.partition_errors.pop() {
            Some(error) => Err(error.into()),
            None => bail!(
                "cannot read the progress of queue {group:?}; that needs Describe on its topic and \
                 its group"
            ),
        },
        _ => Ok(queue),
    }
}

/// # Errors
/// Fails if the queue does not exist or no broker can be reached.
pub async fn describe(admin: &Admin, group: &str) -> Result<QueueDescription> {
    let declared = declaration(admin, group).await;
    if let Some(queue) = QueueDescription::find(admin, group, declared).await? {
        return Ok(queue);
    }
    let other = admin.describe_group(group).await?;
    Err(match other.state == DEAD {
        true => anyhow!(
            "queue {group:?} does not exist; `tidelog queue list` shows the existing queues"
        ),
        false => anyhow!(
            "{group:?} is a group of type {}, not a queue; use `tidelog group describe {group}`",
            other.kind
        ),
    })
}

/// Formats a duration with its two largest units: `3d4h`, `2m5s`, `0s`.
pub fn span(ms: i64) -> String {
    let seconds = ms.max(0) / 1_000;
    let units = [(86_400, "d"), (3_600, "h"), (60, "m"), (1, "s")];
    let first = units.iter().position(|&(unit, _)| seconds >= unit);
    let first = first.unwrap_or(units.len() - 1);
    let mut left = seconds;
    let mut text = String::new();
    for &(unit, name) in units.iter().skip(first).take(2) {
        if left >= unit || text.is_empty() {
            text += &format!("{}{name}", left / unit);
        }
        left %= unit;
    }
    text
}

/// Formats an optional value for a table cell.
pub fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_formatted_with_two_units() {
        for (ms, expected) in [
            (-5, "0s"),
            (999, "0s"),
            (59_000, "59s"),
            (125_000, "2m5s"),
            (3_605_000, "1h"),
            (273_600_000, "3d4h"),
        ] {
            assert_eq!(span(ms), expected);
        }
    }
}
