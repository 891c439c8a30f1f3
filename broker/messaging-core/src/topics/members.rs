//! The members of a shared subscription, as an attribute of its queue.
//!
//! A queue without the attribute has members that are unknown: it was created before
//! `metadata.version` 8, or has had too many. An empty list means that the subscription has ended,
//! and that its queue must be deleted. No member can join between that decision and the deletion.

use bytes::{Buf as _, BufMut as _};
use tidelog_messaging::catalog::{BrokerSessionId, ConnectionId};
use tidelog_messaging::{SharingMember, Table, Value};

const ATTRIBUTE: &str = "shared.members";
/// The most members of a subscription. Each change of the members writes all of them to the
/// metadata log.
const MEMBERS_MAX: usize = 256;
/// The size of an encoded member: its session, its broker session and the number of its connection.
/// No broker session has the id 0.
const MEMBER_BYTES: usize = 24;

#[derive(Debug, Default, PartialEq)]
pub struct Members(Vec<SharingMember>);

impl Members {
    /// Reads the members from a queue's attributes. Returns `None` if the members are unknown.
    pub fn of(attributes: &Table) -> Option<Members> {
        let (_, Value::Binary(bytes)) = attributes.iter().find(|(name, _)| name == ATTRIBUTE)?
        else {
            return None;
        };
        let (members, _) = bytes.as_chunks::<MEMBER_BYTES>();
        let members = members.iter().map(|member| {
            let mut bytes = &member[..];
            let (session, broker_session, number) = (
                bytes.get_u64(),
                BrokerSessionId(bytes.get_u64()),
                bytes.get_u64(),
            );
            SharingMember {
                session,
                connection: (broker_session.0 > 0).then_some(ConnectionId {
                    broker_session,
                    number,
                }),
            }
        });
        Some(Members(members.collect()))
    }

    pub fn store(&self, attributes: &mut Table) {
        attributes.retain(|(name, _)| name != ATTRIBUTE);
        if self.0.len() > MEMBERS_MAX {
            return;
        }
        let mut bytes = Vec::with_capacity(self.0.len() * MEMBER_BYTES);
        for SharingMember {
            session,
            connection,
        } in &self.0
        {
            bytes.put_u64(*session);
            bytes.put_u64(connection.map_or(0, |id| id.broker_session.0));
            bytes.put_u64(connection.map_or(0, |id| id.number));
        }
        attributes.push((ATTRIBUTE.to_owned(), Value::Binary(bytes.into())));
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, member: SharingMember) -> bool {
        self.0.contains(&member)
    }

    pub fn add(&mut self, member: SharingMember) {
        self.0.retain(|other| other.session != member.session);
        self.0.push(member);
    }

    pub fn remove(&mut self, member: SharingMember) {
        self.0.retain(|other| *other != member);
    }

    /// Removes the sessions that have ended with their brokers.
    pub fn remove_ended(&mut self, has_ended: impl Fn(BrokerSessionId) -> bool) {
        self.0.retain(|member| {
            !member
                .connection
                .is_some_and(|id| has_ended(id.broker_session))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidelog_messaging::record::{decode_table, encode_table};

    fn member(session: u64, broker_session: u64) -> SharingMember {
        let connection = ConnectionId {
            broker_session: BrokerSessionId(broker_session),
            number: 7,
        };
        SharingMember {
            session,
            connection: (broker_session > 0).then_some(connection),
        }
    }

    fn reloaded(members: &Members) -> Option<Members> {
        let mut attributes = Table::new();
        members.store(&mut attributes);
        Members::of(&decode_table(encode_table(&attributes)))
    }

    #[test]
    fn the_late_end_of_a_connection_does_not_remove_its_successor() {
        let mut members = Members::default();
        for joined in [member(1, 3), member(2, 4), member(1, 0)] {
            members.add(joined);
        }
        members.remove(member(1, 3));
        let mut members = reloaded(&members).unwrap();
        assert_eq!(members.0, [member(2, 4), member(1, 0)]);
        members.remove_ended(|broker_session| broker_session == BrokerSessionId(4));
        members.remove(member(1, 0));
        assert_eq!(reloaded(&members), Some(Members::default()));
    }

    #[test]
    fn too_many_members_become_unknown() {
        let mut members = Members::default();
        for session in 0..=MEMBERS_MAX as u64 {
            assert!(reloaded(&members).is_some());
            members.add(member(session, 0));
        }
        assert_eq!(reloaded(&members), None);
    }
}
