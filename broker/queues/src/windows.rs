//! Counts the leases of each [`Window`].
//!
//! The names of a window's holders have its id and its limits, so a new leader derives the counts
//! from the replicated leases.

use std::collections::HashMap;
use tidelog_messaging::{Credit, Window};

/// The prefix of the names of a window's holders. It begins with the prefix of all timed leases.
const PREFIX: &str = "receive/window/";

pub fn holder_prefix(Window { id, limit }: Window, partitions: usize) -> String {
    let part = |whole: u64| (whole / partitions.max(1) as u64).max(1);
    format!(
        "{PREFIX}{id:x}/{:x}/{:x}/",
        part(limit.messages),
        part(limit.bytes)
    )
}

fn window_of(holder: &str) -> Option<Window> {
    let mut parts = holder.strip_prefix(PREFIX)?.split('/');
    let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
    Some(Window {
        id: next()?,
        limit: Credit {
            messages: next()?,
            bytes: next()?,
        },
    })
}

/// The messages and bytes that each window holds, by the window's id.
#[derive(Debug, Default)]
pub struct Windows(HashMap<u64, Credit>);

impl Windows {
    pub fn count(&mut self, holder: &str, body_bytes: u32, is_added: bool) {
        let Some(Window { id, .. }) = window_of(holder) else {
            return;
        };
        let (held, step) = (self.0.entry(id).or_default(), if is_added { 1 } else { -1 });
        held.messages = held.messages.wrapping_add_signed(step);
        held.bytes = held.bytes.wrapping_add_signed(step * i64::from(body_bytes));
        if held.messages == 0 {
            self.0.remove(&id);
        }
    }

    /// Returns whether the holder's window allows another lease, which is always true for a holder
    /// without a window.
    pub fn has_credit(&self, holder: &str) -> bool {
        window_of(holder).is_none_or(|Window { id, limit }| {
            let held = self.0.get(&id).copied().unwrap_or_default();
            held.messages < limit.messages && held.bytes < limit.bytes
        })
    }
}
