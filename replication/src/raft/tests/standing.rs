//! When a replica campaigns, and when it waits.

use super::super::{Answer, Ask, Ballot, LEASE};
use super::node::{Effect, Node};
use crate::ids::BrokerId;
use crate::raft::types::Vote;
use tokio::time::Instant;

const ME: BrokerId = BrokerId(1);
const OTHER: BrokerId = BrokerId(2);

/// One of three voters, which can reach one other.
fn replica(now: Instant) -> Node {
    let mut node = Node::new(ME, now, true);
    node.hands.reached = vec![OTHER];
    node.raft.form(&[ME, OTHER, BrokerId(3)], &mut node.hands);
    node.sync(now, 1);
    node
}

/// The id of the vote request sent since the last call, if any.
fn asked(node: &mut Node) -> Option<u64> {
    let mut effects = std::mem::take(&mut node.hands.effects).into_iter();
    effects.find_map(|effect| match effect {
        Effect::Ask(_, request, Ask::Vote(_)) => Some(request),
        _ => None,
    })
}

fn ask(node: &mut Node, now: Instant) -> Option<u64> {
    node.raft.ask_around(now, &mut node.hands);
    asked(node)
}

fn answer(node: &mut Node, now: Instant, request: u64, answer: Answer) {
    let hands = &mut node.hands;
    node.raft.answered(now, OTHER, request, answer, hands);
}

fn voted(granted: bool) -> Answer {
    Answer::Voted {
        vote: Vote::default(),
        last: None,
        granted,
    }
}

/// Otherwise a candidate whose disk is slower than the election retry would go from term to term
/// and never lead.
#[test]
fn a_candidate_waits_for_its_own_disk() {
    let now = Instant::now();
    let mut node = replica(now);
    let question = ask(&mut node, now).expect("a pre-vote request");
    answer(&mut node, now, question, voted(true));
    let election = asked(&mut node).expect("a vote request");
    answer(&mut node, now, election, voted(true));
    assert_eq!(ask(&mut node, now + LEASE), None);
    node.sync(now + LEASE, 1);
    assert!(node.raft.leads());
    assert_eq!(node.raft.term(), 1);
}

#[test]
fn a_voter_leaves_its_candidate_time_to_win() {
    let now = Instant::now();
    let mut node = replica(now);
    let mut ballot = Ballot {
        vote: Vote {
            term: 1,
            node: OTHER,
            committed: false,
        },
        last: node.raft.last(),
        as_heir: false,
        as_question: true,
    };
    // A candidate that repeats its pre-vote forever, because it receives no responses, must not
    // block the others.
    let hands = &mut node.hands;
    node.raft.asked_to_vote(now, &ballot, (OTHER, 1), hands);
    assert_eq!(node.raft.holds_back_until(), None);
    ballot.as_question = false;
    node.raft.asked_to_vote(now, &ballot, (OTHER, 3), hands);
    assert_eq!(node.raft.holds_back_until(), Some(now + LEASE));
    let later = now + 2 * LEASE;
    assert_eq!(ask(&mut node, later), None, "its vote is not durable yet");
    node.sync(later, 1);
    assert!(ask(&mut node, later).is_some());
}

#[test]
fn a_candidate_that_is_refused_awaits_no_votes_until_it_asks_again() {
    let now = Instant::now();
    let mut node = replica(now);
    assert!(!node.raft.awaits_votes());
    for refusal in [voted(false), Answer::Refused("not open here")] {
        let question = ask(&mut node, now).expect("a pre-vote request");
        assert!(node.raft.awaits_votes());
        answer(&mut node, now, question, refusal);
        assert!(!node.raft.awaits_votes());
    }
}
