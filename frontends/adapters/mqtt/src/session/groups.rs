//! The memberships of a session in shared subscriptions, which outlast its connections.

use super::state::Subscription;
use crate::failure::Result;
use crate::routes::Address;
use crate::server::Server;
use ring::digest::{SHA256, digest};
use std::collections::HashMap;
use tidelog_messaging::SharingMember;
use tidelog_messaging::catalog::ConnectionId;

/// Returns the name of a shared subscription's queue, which is `mqtt-share.GROUP.HASH`. The hash
/// includes `confined_user`, so that users who are confined to their subtrees do not share a queue.
pub fn queue_name(filter: &str, topic: &str, confined_user: Option<&str>) -> String {
    let group = Address::of(filter)
        .group
        .unwrap_or_default()
        .chars()
        .take(200);
    let group: String = group
        .map(|c| {
            if c.is_ascii_alphanumeric() || c == '-' {
                c
            } else {
                '_'
            }
        })
        .collect();
    let hash = digest(
        &SHA256,
        [filter, topic, confined_user.unwrap_or_default()]
            .join("\0")
            .as_bytes(),
    );
    let hash: String = hash.as_ref()[..10]
        .iter()
        .map(|byte| format!("{byte:02x}"))
        .collect();
    format!("mqtt-share.{group}.{hash}")
}

/// Returns the identity of a session as a member of a shared subscription. `connection` is set for
/// a [transient](Subscription::is_transient) subscription.
pub fn member(client_id: &str, connection: Option<ConnectionId>) -> SharingMember {
    let hash = digest(&SHA256, client_id.as_bytes());
    let first = hash.as_ref().first_chunk().expect("a hash has 32 bytes");
    SharingMember {
        session: u64::from_be_bytes(*first),
        connection,
    }
}

pub fn shared(
    all: &HashMap<String, Subscription>,
) -> impl Iterator<Item = (&String, &Subscription)> {
    all.iter()
        .filter(|(filter, _)| Address::of(filter).group.is_some())
}

/// Leaves the group on every topic that it may have a queue on. The oldest queue is deleted first,
/// because a new member that found only this queue would conclude that the group had missed a
/// change of the routes.
pub async fn leave(server: &Server, user: &str, filter: &str, member: SharingMember) -> Result<()> {
    let (layout, address) = (server.layouts.current(), Address::of(filter));
    let topics = match address.direct {
        Some(topic) => vec![topic],
        None => layout.topics_reached_by(address.keys),
    };
    for topic in topics {
        for confined_user in [None, Some(user)] {
            let name = queue_name(filter, topic, confined_user);
            server.core.leave_topic(&name, member).await?;
        }
    }
    Ok(())
}
