//! Consumer groups: [`list`] shows all of them and [`one`] the progress of one. [`reset`],
//! [`delete_offsets`] and [`delete`] preview and apply changes, also for queues, which are groups too.

mod delete;
mod delete_offsets;
mod detail;
mod list;
mod reset;
mod spans;

pub use spans::by_topic;

use crate::console::format::{at_least, counted, duration};
use crate::console::time::Moment;
use crate::console::{Console, PageError, PageRequest, Result, Section, encoded};
use axum::Router;
use axum::response::Response;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tidelog_client::{ErrorCode, GroupDescription, GroupMember, Operation, ResourceType};
use tidelog_ops::lag::{Progress, total};
use tidelog_ops::reset::progress;
use tidelog_ops::{DEAD, Offsets, SHARE};

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(list::routes())
        .merge(detail::routes())
        .merge(reset::routes())
        .merge(delete_offsets::routes())
        .merge(delete::routes())
}

/// The group or queue that a change applies to.
pub struct TargetGroup {
    pub description: GroupDescription,
    /// Its current offset in each partition that has one.
    pub offsets: Offsets,
}

impl TargetGroup {
    /// # Errors
    /// Fails if the group does not exist or the user may not describe it.
    pub async fn find(request: &PageRequest, name: &str) -> Result<TargetGroup> {
        let admin = request.admin().await?;
        let description = describe(request, name).await?;
        let offsets = progress(&admin, name, &description.kind).await?;
        if description.state == DEAD && offsets.is_empty() {
            return Err(missing(name));
        }
        Ok(TargetGroup {
            description,
            offsets,
        })
    }

    pub fn name(&self) -> &str {
        &self.description.group_id
    }

    pub fn is_queue(&self) -> bool {
        self.description.kind == SHARE
    }

    pub fn word(&self) -> &'static str {
        if self.is_queue() { "queue" } else { "group" }
    }

    pub fn section(&self) -> Section {
        match self.is_queue() {
            true => Section::Queues,
            false => Section::Groups,
        }
    }

    /// The URL of its page.
    pub fn url(&self) -> String {
        format!("/ui/{}s/{}", self.word(), encoded(self.name()))
    }

    /// Describes the members that prevent its offsets from being changed, if any.
    pub fn in_use(&self) -> Option<String> {
        let members = &self.description.members;
        let names: BTreeSet<String> = members.iter().map(name_of).collect();
        let some: Vec<&str> = names.iter().take(3).map(String::as_str).collect();
        let more = if names.len() > some.len() {
            ", …"
        } else {
            ""
        };
        (!members.is_empty()).then(|| {
            let count = counted(members.len(), "member");
            format!("It has {count} ({}{more})", some.join(", "))
        })
    }

    /// The number of partitions with an offset, by topic.
    pub fn topics(&self) -> BTreeMap<&str, usize> {
        let mut topics = BTreeMap::new();
        for location in self.offsets.keys() {
            *topics.entry(&*location.topic).or_default() += 1;
        }
        topics
    }

    /// Responds to a change of this group: on success redirects to `url` with the text, otherwise
    /// back to the group with the error.
    pub fn respond(
        &self,
        request: &PageRequest,
        result: tidelog_client::Result<()>,
        (location, text): (&str, String),
    ) -> Response {
        match result {
            Ok(()) => request.redirect_success(location, text),
            Err(error) if error.code() == Some(ErrorCode::NON_EMPTY_GROUP) => {
                let text = format!(
                    "Nothing was changed: the {} has members. Stop them first.",
                    self.word()
                );
                request.redirect_failure(&self.url(), text)
            }
            Err(error) => request.redirect_error(&self.url(), &error),
        }
    }
}

/// The user's permissions on a group; buttons for other actions are hidden.
#[derive(Debug, Clone, Copy)]
pub struct GroupPermissions {
    /// Whether the user may change its offsets.
    pub read: bool,
    pub delete: bool,
    /// Whether the user may change its settings.
    pub alter: bool,
}

impl GroupPermissions {
    pub fn of(request: &PageRequest, group: &str) -> GroupPermissions {
        let may = |operation| request.may(operation, (ResourceType::Group, group));
        GroupPermissions {
            read: may(Operation::Read),
            delete: may(Operation::Delete),
            alter: may(Operation::AlterConfigs),
        }
    }
}

/// # Errors
/// Fails if the user may not describe the group.
pub async fn describe(request: &PageRequest, name: &str) -> Result<GroupDescription> {
    let described = request.admin().await?.describe_group(name).await;
    described.map_err(|error| match error.code() {
        Some(ErrorCode::GROUP_AUTHORIZATION_FAILED) => missing(name),
        _ => error.into(),
    })
}

pub fn missing(name: &str) -> PageError {
    PageError::NotFound(format!("group {name}"))
}

/// The display name of a member.
pub fn name_of(member: &GroupMember) -> String {
    let name = member.instance_id.as_ref().unwrap_or(&member.client_id);
    format!("{name} at {}", host_of(member))
}

/// A member's host without the leading slash that Kafka brokers add.
pub fn host_of(member: &GroupMember) -> &str {
    member.host.trim_start_matches('/')
}

/// The time since `ms`, rounded to seconds or minutes.
pub fn since(ms: i64) -> String {
    let ago = (Moment::now().ms() - ms).max(1_000);
    let unit = if ago < 60_000 { 1_000 } else { 60_000 };
    duration(ago / unit * unit)
}

/// The total lag of these partitions as text; `None` if no partition's lag is known.
pub fn lag(progress: &[Progress]) -> Option<String> {
    let is_partial = progress.iter().any(|one| one.lag.is_none());
    total(progress).map(|sum| at_least(sum, is_partial))
}

/// The CSS class for a group state.
pub fn colour(state: &str) -> &'static str {
    match state {
        "Stable" => "good",
        "Empty" | "" => "",
        "Dead" => "bad",
        _ => "warn",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_client::TopicPartition;

    #[test]
    fn unknown_lag_is_not_shown_as_zero() {
        let one = |partition, lag| Progress {
            topic_partition: TopicPartition::new("t", partition),
            committed: Some(1),
            end: None,
            lag,
            member: None,
        };
        assert_eq!(lag(&[one(0, None), one(1, None)]), None);
        assert_eq!(
            lag(&[one(0, Some(0)), one(1, None), one(2, Some(3))]),
            Some("at least 3".to_owned())
        );
        assert_eq!(lag(&[one(0, Some(3))]).as_deref(), Some("3"));
    }
}
