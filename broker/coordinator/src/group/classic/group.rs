//! A classic group as plain data.

use crate::Token;
use crate::group::records::{StoredGroup, StoredMember};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The protocol type of consumers, whose subscriptions the broker can decode.
const CONSUMER: &str = "consumer";

/// The state of a classic group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// No members; offsets may remain.
    Empty,
    /// Waiting for the members to rejoin.
    PreparingRebalance,
    /// All members have joined; waiting for the leader's assignment.
    CompletingRebalance,
    Stable,
}

impl State {
    /// The name that Kafka's tools show.
    pub fn name(self) -> &'static str {
        match self {
            State::Empty => "Empty",
            State::PreparingRebalance => "PreparingRebalance",
            State::CompletingRebalance => "CompletingRebalance",
            State::Stable => "Stable",
        }
    }
}

/// A member of a classic group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub id: String,
    /// Set for static members (KIP-345).
    pub instance_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    /// Name and metadata of each protocol (assignor), the preferred one first.
    pub protocols: Vec<(String, Bytes)>,
    pub assignment: Bytes,
    /// The member's parked JoinGroup request.
    pub joining: Option<Token>,
    /// The member's parked SyncGroup request.
    pub syncing: Option<Token>,
    /// The member has not received its member id yet, so it cannot send heartbeats.
    pub is_new: bool,
}

impl Member {
    /// The member's metadata for `protocol`; empty if it does not support the protocol.
    pub fn metadata(&self, protocol: &str) -> Bytes {
        let found = self.protocols.iter().find(|(name, _)| name == protocol);
        found.map_or(Bytes::new(), |(_, metadata)| metadata.clone())
    }

    /// Whether the member has a parked request, and is therefore considered alive without
    /// heartbeats.
    pub fn is_waiting(&self) -> bool {
        !self.is_new && (self.joining.is_some() || self.syncing.is_some())
    }
}

/// A classic group. A *simple* group, created only by offset commits, has no protocol type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClassicGroup {
    pub id: String,
    pub state: State,
    /// Whether the current rebalance is the first since the group was empty.
    pub from_empty: bool,
    /// When the group entered its state, in milliseconds since the Unix epoch.
    pub state_ms: Option<i64>,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub generation: i32,
    pub leader: Option<String>,
    pub members: BTreeMap<String, Member>,
    /// Member id by instance id.
    pub static_members: HashMap<String, String>,
    /// Member ids that were issued and await their second JoinGroup (KIP-394).
    pub pending_join: BTreeSet<String>,
    /// Members that have joined this generation and not synced yet.
    pub pending_sync: BTreeSet<String>,
    /// The topics that any member subscribes to, if the broker can decode the subscriptions.
    pub subscribed: Option<BTreeSet<String>>,
    /// Whether a member joined during the current initial rebalance delay.
    pub new_member_added: bool,
    /// The remaining initial rebalance delay after the current period.
    pub initial_delay_left_ms: i64,
    /// Whether the log has a record of the group, so that deleting it needs a tombstone.
    pub stored: bool,
}

impl ClassicGroup {
    pub fn new(id: &str, now_ms: i64) -> ClassicGroup {
        ClassicGroup {
            id: id.to_owned(),
            state: State::Empty,
            from_empty: false,
            state_ms: Some(now_ms),
            protocol_type: None,
            protocol: None,
            generation: 0,
            leader: None,
            members: BTreeMap::new(),
            static_members: HashMap::new(),
            pending_join: BTreeSet::new(),
            pending_sync: BTreeSet::new(),
            subscribed: None,
            new_member_added: false,
            initial_delay_left_ms: 0,
            stored: false,
        }
    }

    /// Restores a group from its record.
    pub fn from_stored(id: &str, stored: StoredGroup) -> ClassicGroup {
        let mut group = ClassicGroup::new(id, 0);
        let protocol = stored.protocol.clone().unwrap_or_default();
        for member in stored.members {
            if let Some(instance) = &member.instance_id {
                let known = member.member_id.clone();
                group.static_members.insert(instance.clone(), known);
            }
            group.members.insert(
                member.member_id.clone(),
                Member {
                    id: member.member_id,
                    instance_id: member.instance_id,
                    client_id: member.client_id,
                    client_host: member.client_host,
                    rebalance_timeout_ms: member.rebalance_timeout_ms,
                    session_timeout_ms: member.session_timeout_ms,
                    protocols: vec![(protocol.clone(), member.subscription)],
                    assignment: member.assignment,
                    joining: None,
                    syncing: None,
                    is_new: false,
                },
            );
        }
        group.state = if group.members.is_empty() {
            State::Empty
        } else {
            State::Stable
        };
        group.state_ms = stored.state_ms;
        group.protocol_type = Some(stored.protocol_type).filter(|t| !t.is_empty());
        group.protocol = stored.protocol;
        group.generation = stored.generation;
        group.leader = stored.leader;
        group.stored = true;
        group.subscribed = group.compute_subscribed();
        group
    }

    /// The record of the current generation, with the members' assignments.
    pub fn to_stored(&self) -> StoredGroup {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.values().map(|member| StoredMember {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            subscription: member.metadata(protocol),
            assignment: member.assignment.clone(),
        });
        StoredGroup {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.clone(),
            state_ms: self.state_ms,
            members: members.collect(),
        }
    }

    pub fn enter(&mut self, state: State, now_ms: i64) {
        self.state = state;
        self.state_ms = Some(now_ms);
    }

    pub fn is_leader(&self, member: &str) -> bool {
        self.leader.as_deref() == Some(member)
    }

    pub fn add(&mut self, member: Member, protocol_type: &str) {
        if let Some(instance) = &member.instance_id {
            self.static_members
                .insert(instance.clone(), member.id.clone());
        }
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.to_owned());
        }
        if self.leader.is_none() {
            self.leader = Some(member.id.clone());
        }
        self.pending_join.remove(&member.id);
        self.members.insert(member.id.clone(), member);
    }

    /// Removes a member or a pending member id.
    pub fn remove(&mut self, id: &str) -> Option<Member> {
        let removed = self.members.remove(id);
        if let Some(instance) = removed.as_ref().and_then(|m| m.instance_id.as_ref())
            && self.static_members.get(instance).is_some_and(|m| m == id)
        {
            self.static_members.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        self.pending_join.remove(id);
        self.pending_sync.remove(id);
        removed
    }

    pub fn joining_count(&self) -> usize {
        self.members
            .values()
            .filter(|m| m.joining.is_some())
            .count()
    }

    pub fn all_have_joined(&self) -> bool {
        self.pending_join.is_empty() && self.members.values().all(|m| m.joining.is_some())
    }

    /// If the leader has not rejoined, elects a member that has. Returns `false` if no member has
    /// joined.
    pub fn elect_joined_leader(&mut self) -> bool {
        let Some(leader) = self.leader.as_ref().and_then(|l| self.members.get(l)) else {
            return false;
        };
        if leader.joining.is_some() {
            return true;
        }
        let joined = self.members.values().find(|m| m.joining.is_some());
        match joined {
            Some(member) => {
                self.leader = Some(member.id.clone());
                true
            }
            None => false,
        }
    }

    /// The maximum rebalance timeout of all members.
    pub fn rebalance_timeout_ms(&self) -> i64 {
        let timeouts = self.members.values().map(|m| m.rebalance_timeout_ms);
        i64::from(timeouts.max().unwrap_or(0).max(0))
    }

    /// Whether a member with these protocols may join: all other members must support one of them.
    pub fn supports(&self, protocol_type: &str, protocols: &[(String, Bytes)]) -> bool {
        if self.state == State::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|(name, _)| self.all_support(name))
    }

    fn all_support(&self, protocol: &str) -> bool {
        let has = |m: &Member| m.protocols.iter().any(|(name, _)| name == protocol);
        self.members.values().all(has)
    }

    /// The protocol that most members prefer among those that all support.
    pub fn select_protocol(&self) -> Option<String> {
        let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
        for member in self.members.values() {
            let names = member.protocols.iter().map(|(name, _)| name.as_str());
            if let Some(choice) = names.into_iter().find(|name| self.all_support(name)) {
                *votes.entry(choice).or_default() += 1;
            }
        }
        votes
            .into_iter()
            .max_by_key(|(_, count)| *count)
            .map(|(name, _)| name.to_owned())
    }

    /// Starts the next generation with the current members.
    pub fn next_generation(&mut self, now_ms: i64) {
        self.generation = self.generation.wrapping_add(1).max(1);
        self.pending_sync.clear();
        if self.members.is_empty() {
            self.protocol = None;
            self.enter(State::Empty, now_ms);
        } else {
            self.protocol = self.select_protocol();
            self.enter(State::CompletingRebalance, now_ms);
        }
        self.from_empty = false;
        self.subscribed = self.compute_subscribed();
    }

    pub fn uses_consumer_protocol(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    fn compute_subscribed(&self) -> Option<BTreeSet<String>> {
        if !self.uses_consumer_protocol() {
            return None;
        }
        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }
        let protocol = self.protocol.as_deref()?;
        let mut topics = BTreeSet::new();
        for member in self.members.values() {
            topics.extend(subscription_topics(&member.metadata(protocol))?);
        }
        Some(topics)
    }

    /// Whether the topic's offsets may be in use. Subscriptions that cannot be decoded count as
    /// subscribed.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        match &self.subscribed {
            Some(topics) => topics.contains(topic),
            None => self.uses_consumer_protocol(),
        }
    }

    /// Checks that the member exists and that its instance id maps to its member id.
    pub fn check_member(&self, id: &str, instance_id: Option<&str>) -> Result<(), ResponseError> {
        if let Some(instance) = instance_id {
            match self.static_members.get(instance) {
                None => return Err(ResponseError::UnknownMemberId),
                Some(known) if known != id => return Err(ResponseError::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(id) {
            Ok(())
        } else {
            Err(ResponseError::UnknownMemberId)
        }
    }

    /// Checks whether a member may commit offsets now. `transactional` is set for TxnOffsetCommit.
    pub fn check_commit(
        &self,
        member: &str,
        instance_id: Option<&str>,
        generation: i32,
        transactional: bool,
    ) -> Result<(), ResponseError> {
        if generation < 0 && self.state == State::Empty {
            // An admin client, or a consumer with manually assigned partitions.
            return Ok(());
        }
        if generation >= 0 || !member.is_empty() || instance_id.is_some() {
            self.check_member(member, instance_id)?;
            if generation != self.generation {
                return Err(ResponseError::IllegalGeneration);
            }
        } else if !transactional && self.state != State::Empty {
            return Err(ResponseError::UnknownMemberId);
        }
        if !transactional && self.state == State::CompletingRebalance {
            return Err(ResponseError::RebalanceInProgress);
        }
        Ok(())
    }
}

/// The topics of a `ConsumerProtocolSubscription`, whose version 0 is a prefix of all later
/// versions. Returns `None` if the bytes cannot be decoded.
fn subscription_topics(metadata: &[u8]) -> Option<Vec<String>> {
    let mut reader = crate::Reader::new(metadata);
    reader.i16().ok().filter(|version| *version >= 0)?;
    reader.array_of(false, |r| r.string(false)).ok()
}
