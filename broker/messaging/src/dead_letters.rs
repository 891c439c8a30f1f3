//! Verifies the history of dead letters, and returns them to their queues.

use crate::{Client, Message, Position, Result};
use futures_util::future::BoxFuture;

/// The extension of a dead letter that names its queue and its original record.
pub const ORIGIN_EXTENSION: &str = "origin";
/// The last extension of a dead letter, with which the broker has signed all the rest.
pub const SIGNATURE_EXTENSION: &str = "signature";
/// The extension of a redriven copy that names the only share group which receives it.
pub const REDRIVE_GROUP_EXTENSION: &str = "redrive-group";

impl Message {
    /// Removes what the broker has recorded about the message's latest death and redrive.
    pub fn clear_origin(&mut self) {
        let own = [
            ORIGIN_EXTENSION,
            SIGNATURE_EXTENSION,
            REDRIVE_GROUP_EXTENSION,
        ];
        self.extensions.retain(|(name, _)| !own.contains(&&**name));
    }
}

/// Records of a partition that this broker leads. The offsets ascend.
#[derive(Debug, Clone, Copy)]
pub struct StoredDeadLetters<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offsets: &'a [i64],
}

/// Where a pending dead letter of a declared queue says that it came from.
#[derive(Debug, Clone)]
pub struct DeadLetterHistory {
    pub offset: i64,
    /// Whether the dead letter is in a queue, from which a redrive removes it.
    pub is_queued: bool,
    /// The share group and the topic of the queue that the message came from.
    pub queue: String,
    pub topic: String,
    /// The topic id and the position of the original record, if they are known.
    pub original: Option<([u8; 16], Position)>,
    /// Whether a redrive redelivers the original if the topic still has it.
    pub prefers_original: bool,
    pub reason: String,
}

#[derive(Debug, Default)]
pub struct InspectedDeadLetters {
    /// How many of the first offsets were inspected. The others need another call.
    pub handled: usize,
    /// The records that no broker of this cluster has signed.
    pub unsigned: Vec<i64>,
    pub histories: Vec<DeadLetterHistory>,
}

#[derive(Debug, Default)]
pub struct RedrivenDeadLetters {
    /// How many of the first offsets were attempted. The others need another call.
    pub handled: usize,
    pub redelivered: Vec<i64>,
    pub copied: Vec<i64>,
}

pub trait DeadLetters: Send + Sync + 'static {
    /// Returns whether a client may have written or changed the message's history.
    fn is_unsigned(&self, message: &Message) -> bool;

    /// Checks the signatures of dead letters, and reads the histories of those of declared queues.
    /// The client needs Read on their topic.
    fn inspect_dead_letters<'a>(
        &'a self,
        client: &'a Client,
        stored: StoredDeadLetters<'a>,
    ) -> BoxFuture<'a, Result<InspectedDeadLetters>>;

    /// Gives dead letters to the queue with the share group `group`, and then removes them from
    /// their dead-letter queue. It passes over those that a consumer holds or has finished, and
    /// without `may_copy` over those whose original cannot be redelivered.
    fn redrive_dead_letters<'a>(
        &'a self,
        client: &'a Client,
        stored: StoredDeadLetters<'a>,
        group: &'a str,
        may_copy: bool,
    ) -> BoxFuture<'a, Result<RedrivenDeadLetters>>;
}
