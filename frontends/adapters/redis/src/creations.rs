//! Keeps concurrent creations of streams within `redis.max.streams` at this broker.
//!
//! A creation can wait long for its user's quota. It therefore reserves a place, and holds up only the
//! creations of the same user.

use crate::error::{Result, failure};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use tidelog_messaging::budget::{Owner, Places};
use tidelog_messaging::catalog::REDIS_STREAM;
use tidelog_messaging::{Client, Messaging};

type Turn = tokio::sync::Mutex<()>;

#[derive(Default)]
pub struct Creations {
    turns: Mutex<BTreeMap<Option<Owner>, Weak<Turn>>>,
    /// The names of the streams that are being created.
    reserved: Mutex<Vec<Weak<str>>>,
}

impl Creations {
    /// Returns the lock that the creations of the client's user take.
    pub fn turn(&self, client: &Client) -> Arc<Turn> {
        let mut turns = self.turns.lock();
        turns.retain(|_, turn| turn.strong_count() > 0);
        let known = turns.entry(client.account.owner()).or_default();
        let turn = known.upgrade().unwrap_or_default();
        *known = Arc::downgrade(&turn);
        turn
    }

    /// Reserves one of `max` places for a stream, until the result is dropped.
    pub fn reserve(
        &self,
        core: &dyn Messaging,
        client: &Client,
        name: &str,
        max: usize,
    ) -> Result<Arc<str>> {
        let mut reserved = self.reserved.lock();
        reserved.retain(|name| name.strong_count() > 0);
        let mut pending = BTreeSet::from_iter(reserved.iter().filter_map(Weak::upgrade));
        let streams = core.entries_with(client, REDIS_STREAM);
        pending.retain(|other| {
            **other != *name
                && streams
                    .iter()
                    .all(|stream| stream.definition.name != **other)
        });
        let of_user = match client.account.owner() {
            Some(Owner::User(user)) => {
                let creators = streams.iter().filter_map(|stream| stream.creator.as_ref());
                creators.filter(|creator| **creator == user).count()
            }
            // Anonymous clients have no count of their own, because the catalog cannot tell them
            // apart.
            _ => 0,
        };
        let of_all = streams.len() + pending.len();
        let places = Places {
            max,
            of_all,
            of_user,
        };
        if !places.has_room() {
            return Err(failure(format!(
                "the cluster has {of_all} streams, and this user has created {of_user}; delete some, \
                 or raise redis.max.streams"
            )));
        }
        let place = Arc::from(name);
        reserved.push(Arc::downgrade(&place));
        Ok(place)
    }
}
