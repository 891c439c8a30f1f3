//! Queues (share groups). [`list`] shows all of them. A queue's pages share the header
//! [`QueueHeader`] and extend `queue.html`: its overview ([`detail`]), next records ([`peek`]), dead
//! letters ([`dead_letters`]) and [`settings`]. [`create`], [`setting`], [`purge`] and [`delete`]
//! preview a change, and then apply it.

pub mod counts;
mod create;
mod dead_letters;
pub mod declared;
mod delete;
mod detail;
mod list;
mod own_settings;
mod peek;
mod purge;
mod setting;
mod settings;

use super::groups::{GroupPermissions, describe};
use crate::console::format::counted;
use crate::console::{Console, PageError, PageRequest, Result, encoded};
use axum::Router;
use declared::DeclaredQueues;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{
    ConsumerConfig, DeclaredQueue, GroupDescription, Operation, ProducerConfig, ResourceType,
};
use tidelog_messaging::catalog::Queue;
use tidelog_ops::queue::{
    DECLARED, QueueDescription, declaration, without_members, worker_name, workers,
};
use tidelog_ops::reader::ClientSettings;
use tidelog_ops::{DEAD, SHARE};

/// Maximum size of one request or response; brokers forward at most one mebibyte.
const BYTES_MAX: usize = 512 << 10;
/// Maximum bytes prefetched for one page.
const PREFETCH_BYTES_MAX: usize = 2 << 20;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(list::routes())
        .merge(detail::routes())
        .merge(peek::routes())
        .merge(dead_letters::routes())
        .merge(settings::routes())
        .merge(setting::routes())
        .merge(create::routes())
        .merge(purge::routes())
        .merge(delete::routes())
}

/// The selected tab of a queue's pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tab {
    Overview,
    Next,
    DeadLetters,
    Settings,
}

impl Tab {
    /// Each tab with its URL suffix and label.
    pub const ALL: [(Tab, &'static str, &'static str); 4] = [
        (Tab::Overview, "", "Overview"),
        (Tab::Next, "/next", "Next records"),
        (Tab::DeadLetters, "/letters", "Dead letters"),
        (Tab::Settings, "/settings", "Settings"),
    ];
}

/// The header of each queue page, held in its `queue` field next to `frame`.
pub struct QueueHeader {
    pub description: GroupDescription,
    pub tab: Tab,
    pub may: GroupPermissions,
    pub declared: Option<Arc<Queue>>,
    /// What the cluster reports about a declared queue.
    reported: Option<DeclaredQueue>,
    /// The permissions that changes of a declared queue need, which are those on its topic.
    pub may_declared: GroupPermissions,
}

impl QueueHeader {
    /// # Errors
    /// Fails if the queue does not exist or the user may not describe it.
    pub async fn of(request: &PageRequest, name: &str, tab: Tab) -> Result<QueueHeader> {
        let mut description = describe(request, name).await?;
        let declared = DeclaredQueues::of(request).get(name).cloned();
        if description.state == DEAD || description.kind != SHARE {
            if declared.is_none() {
                return Err(PageError::NotFound(format!("queue {name}")));
            }
            description = without_members(name);
        }
        let may = GroupPermissions::of(request, name);
        let topic = declared.as_ref().map_or(name, |queue| queue.topic());
        let may_declared = GroupPermissions {
            read: may.read && request.may(Operation::Read, (ResourceType::Topic, topic)),
            delete: request.may(Operation::Delete, (ResourceType::Topic, name)),
            alter: request.may(Operation::AlterConfigs, (ResourceType::Topic, name)),
        };
        let admin = request.admin().await?;
        let reported = match declared {
            Some(_) => declaration(&admin, name).await,
            None => None,
        };
        Ok(QueueHeader {
            description,
            tab,
            may,
            declared,
            reported,
            may_declared,
        })
    }

    /// # Errors
    /// Fails if the queue's coordinator cannot be reached.
    pub async fn describe(&self, request: &PageRequest) -> Result<QueueDescription> {
        let admin = request.admin().await?;
        match QueueDescription::find(&admin, self.name(), self.reported.clone()).await? {
            Some(queue) => Ok(queue),
            // Without a metadata quorum, only this broker's copy of the catalog has the queue.
            None => Ok(QueueDescription::of(&admin, self.description.clone()).await?),
        }
    }

    /// Whether a coordinator knows the queue's share group.
    pub fn has_group(&self) -> bool {
        self.description.state != DECLARED
    }

    /// The consumers of protocols other than Kafka's.
    pub fn consumers(&self) -> u64 {
        self.worker_count() - self.description.members.len() as u64
    }

    pub fn worker_count(&self) -> u64 {
        workers(&self.description, self.reported.as_ref())
    }

    pub fn name(&self) -> &str {
        &self.description.group_id
    }

    pub fn url(&self) -> String {
        url(self.name())
    }

    /// The URL prefix of the actions shared with consumer groups.
    pub fn group_url(&self) -> String {
        format!("/ui/groups/{}", encoded(self.name()))
    }

    /// The command that shows the next records without consuming them.
    pub fn peek_command(&self) -> String {
        peek_command(self.name())
    }

    pub fn workers(&self) -> String {
        counted(self.worker_count(), "worker")
    }

    /// The display name of a worker.
    pub fn worker(&self, id: &str) -> String {
        worker_name(&self.description, id)
    }
}

fn url(queue: &str) -> String {
    format!("/ui/queues/{}", encoded(queue))
}

/// Any client can choose a group's name, so the name is quoted for the shell.
fn peek_command(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if name.chars().all(is_plain) && !name.starts_with('-') {
        return format!("tidelog queue peek {name}");
    }
    format!("tidelog queue peek -- '{}'", name.replace('\'', r"'\''"))
}

/// The client configuration with which pages read and write queue records.
fn client_configs(request: &PageRequest) -> ClientSettings {
    let mut reading = ConsumerConfig::default()
        .with_bytes_max(BYTES_MAX)
        .with_prefetch_bytes_max(PREFETCH_BYTES_MAX)
        .with_wait_max(Duration::from_millis(100));
    reading.partition_bytes_max = BYTES_MAX;
    let mut writing = ProducerConfig::default().with_batch_bytes(BYTES_MAX / 2);
    writing.request_bytes_max = BYTES_MAX;
    ClientSettings {
        client: request.client(),
        consumer_config: reading,
        producer_config: writing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suggested_command_runs_nothing_but_a_peek() {
        assert_eq!(peek_command("mail-1"), "tidelog queue peek mail-1");
        assert_eq!(peek_command("a'; b"), r"tidelog queue peek -- 'a'\''; b'");
    }
}
