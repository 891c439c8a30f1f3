//! Queues, which are share groups: [`list`] has all of them. Each has a head, [`About`], above what
//! it is like ([`one`]), what it hands out next ([`next`]), what it has given up ([`letters`]) and
//! its [`settings`]; their templates extend `queue.html`.

pub mod counts;
mod letters;
mod list;
mod next;
mod one;
mod setting;
mod settings;

use super::groups::{May, describe, name_of};
use crate::console::amounts::counted;
use crate::console::{Console, Result, Trouble, Visit, encoded};
use axum::Router;
use std::sync::Arc;
use std::time::Duration;
use tidelog_client::{ConsumerConfig, GroupDescription, ProducerConfig};
use tidelog_ops::reader::Reach;
use tidelog_ops::{DEAD, SHARE};

/// Of one answer or request: brokers pass on a mebibyte at most.
const BYTES_MAX: usize = 512 << 10;
/// Fetched ahead for one page.
const AHEAD_MAX: usize = 2 << 20;

pub fn routes() -> Router<Arc<Console>> {
    Router::new()
        .merge(list::routes())
        .merge(one::routes())
        .merge(next::routes())
        .merge(letters::routes())
        .merge(settings::routes())
        .merge(setting::routes())
}

/// The part of a queue's pages that is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tab {
    Overview,
    Next,
    Letters,
    Settings,
}

impl Tab {
    /// Tab, end of the address behind the queue's own, word.
    pub const ALL: [(Tab, &'static str, &'static str); 4] = [
        (Tab::Overview, "", "Overview"),
        (Tab::Next, "/next", "Next records"),
        (Tab::Letters, "/letters", "Dead letters"),
        (Tab::Settings, "/settings", "Settings"),
    ];
}

/// What stands above each of a queue's pages: their field `queue`, beside `frame`.
pub struct About {
    pub description: GroupDescription,
    pub tab: Tab,
    pub may: May,
}

impl About {
    /// # Errors
    /// When there is no such queue, or whoever looks may not see it.
    pub async fn of(visit: &Visit, name: &str, tab: Tab) -> Result<About> {
        let description = describe(visit, name).await?;
        if description.state == DEAD || description.kind != SHARE {
            return Err(Trouble::Missing(format!("queue {name}")));
        }
        Ok(About {
            description,
            tab,
            may: May::of(visit, name),
        })
    }

    pub fn name(&self) -> &str {
        &self.description.group_id
    }

    pub fn address(&self) -> String {
        format!("/ui/queues/{}", encoded(self.name()))
    }

    /// Where what is the same for all groups is done to it.
    pub fn as_group(&self) -> String {
        format!("/ui/groups/{}", encoded(self.name()))
    }

    /// The command that shows the next records without taking them.
    pub fn peek_command(&self) -> String {
        peek_command(self.name())
    }

    pub fn workers(&self) -> String {
        counted(self.description.members.len(), "worker")
    }

    /// A member as people know it.
    pub fn member(&self, id: &str) -> String {
        let mut members = self.description.members.iter();
        let member = members.find(|member| member.member_id == id);
        member.map_or_else(|| id.to_owned(), name_of)
    }
}

/// Any client can choose a group's name, so the name is quoted for the shell.
fn peek_command(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if name.chars().all(is_plain) && !name.starts_with('-') {
        return format!("tidelog queue peek {name}");
    }
    format!("tidelog queue peek -- '{}'", name.replace('\'', r"'\''"))
}

/// How pages read and write records of queues.
fn reach(visit: &Visit) -> Reach {
    let mut reading = ConsumerConfig::default()
        .with_bytes_max(BYTES_MAX)
        .with_prefetch_bytes_max(AHEAD_MAX)
        .with_wait_max(Duration::from_millis(100));
    reading.partition_bytes_max = BYTES_MAX;
    let mut writing = ProducerConfig::default().with_batch_bytes(BYTES_MAX / 2);
    writing.request_bytes_max = BYTES_MAX;
    Reach {
        client: visit.client(),
        reading,
        writing,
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
