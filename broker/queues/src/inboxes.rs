//! Passes the pushes of leaders to the consumers that are connected to this broker.

use parking_lot::Mutex;
use std::collections::HashMap;
use tidelog_broker_cluster::rpc::{Push, QueueReply, QueueStatus};
use tidelog_replication::{GroupId, LeaderInfo, Node};
use tokio::sync::mpsc;

pub enum Notice {
    Push(Push),
    /// A partition of the queue may have a new leader, which does not know the consumer.
    LeaderChanged,
}

struct Inbox {
    notices: mpsc::UnboundedSender<Notice>,
    /// The leaders at the last check.
    leaders: Vec<(GroupId, Option<LeaderInfo>)>,
}

/// The consumers of this broker, by the names that hold their leases.
#[derive(Default)]
pub struct Inboxes(Mutex<HashMap<String, Inbox>>);

impl Inboxes {
    /// Opens the inbox of a consumer. The consumer's credit bounds the length of the returned
    /// channel.
    pub fn open(&self, holder: &str, groups: &[GroupId]) -> mpsc::UnboundedReceiver<Notice> {
        let (notices, receiver) = mpsc::unbounded_channel();
        let leaders = groups.iter().map(|group| (*group, None)).collect();
        self.0
            .lock()
            .insert(holder.to_owned(), Inbox { notices, leaders });
        receiver
    }

    /// Makes an inbox also report the leader changes of a partition that was added later.
    pub fn watch(&self, holder: &str, group: GroupId) {
        if let Some(inbox) = self.0.lock().get_mut(holder) {
            inbox.leaders.push((group, None));
        }
    }

    pub fn close(&self, holder: &str) {
        self.0.lock().remove(holder);
    }

    pub fn deliver(&self, push: Push) -> QueueReply {
        match self.0.lock().get(&push.holder) {
            Some(inbox) if inbox.notices.send(Notice::Push(push)).is_ok() => QueueReply::ok(),
            _ => QueueReply::of(QueueStatus::Gone, ""),
        }
    }

    pub(super) fn check_leaders(&self, node: &Node) {
        for inbox in self.0.lock().values_mut() {
            for (group, known) in &mut inbox.leaders {
                let leader = node.leader_of(*group);
                if std::mem::replace(known, leader) != leader {
                    let _ = inbox.notices.send(Notice::LeaderChanged);
                }
            }
        }
    }
}
