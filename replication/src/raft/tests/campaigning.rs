//! When a replica campaigns, and when it waits.

use super::super::{LEASE, Request, Response, VoteRequest};
use super::node::{Effect, Node};
use crate::ids::BrokerId;
use crate::raft::types::Vote;
use tokio::time::Instant;

const ME: BrokerId = BrokerId(1);
const OTHER: BrokerId = BrokerId(2);

/// One of three voters, which can reach one other.
fn replica(now: Instant) -> Node {
    let mut node = Node::new(ME, now, true);
    node.io.reachable = vec![OTHER];
    node.raft.bootstrap(&[ME, OTHER, BrokerId(3)], &mut node.io);
    node.sync(now, 1);
    node
}

/// The id of the vote request sent since the last call, if any.
fn take_vote_request(node: &mut Node) -> Option<u64> {
    let mut effects = std::mem::take(&mut node.io.effects).into_iter();
    effects.find_map(|effect| match effect {
        Effect::Request(_, request, Request::Vote(_)) => Some(request),
        _ => None,
    })
}

fn start_pre_vote(node: &mut Node, now: Instant) -> Option<u64> {
    node.raft.pre_vote(now, &mut node.io);
    take_vote_request(node)
}

fn respond(node: &mut Node, now: Instant, request: u64, response: Response) {
    let io = &mut node.io;
    node.raft.handle_response(now, OTHER, request, response, io);
}

fn voted(granted: bool) -> Response {
    Response::Voted {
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
    let pre_vote = start_pre_vote(&mut node, now).expect("a pre-vote request");
    respond(&mut node, now, pre_vote, voted(true));
    let election = take_vote_request(&mut node).expect("a vote request");
    respond(&mut node, now, election, voted(true));
    assert_eq!(start_pre_vote(&mut node, now + LEASE), None);
    node.sync(now + LEASE, 1);
    assert!(node.raft.is_leader());
    assert_eq!(node.raft.term(), 1);
}

#[test]
fn a_voter_gives_its_candidate_time_to_win() {
    let now = Instant::now();
    let mut node = replica(now);
    let mut request = VoteRequest {
        vote: Vote {
            term: 1,
            node: OTHER,
            committed: false,
        },
        last: node.raft.last(),
        is_transfer: false,
        is_pre_vote: true,
    };
    // A candidate that repeats its pre-vote forever, because it receives no responses, must not
    // block the others.
    let io = &mut node.io;
    node.raft.handle_vote_request(now, &request, (OTHER, 1), io);
    assert_eq!(node.raft.campaign_blocked_until(), None);
    request.is_pre_vote = false;
    node.raft.handle_vote_request(now, &request, (OTHER, 3), io);
    assert_eq!(node.raft.campaign_blocked_until(), Some(now + LEASE));
    let later = now + 2 * LEASE;
    assert_eq!(
        start_pre_vote(&mut node, later),
        None,
        "its vote is not durable yet"
    );
    node.sync(later, 1);
    // The candidate's sync may take as long as this one, and may have begun much later.
    let blocked_until = node.raft.campaign_blocked_until();
    assert_eq!(blocked_until, Some(later + 2 * LEASE + LEASE));
    assert!(start_pre_vote(&mut node, later).is_some());
}

#[test]
fn a_rejected_candidate_awaits_no_votes_until_it_retries() {
    let now = Instant::now();
    let mut node = replica(now);
    assert!(!node.raft.awaits_votes());
    for rejection in [voted(false), Response::Rejected("not open here")] {
        let pre_vote = start_pre_vote(&mut node, now).expect("a pre-vote request");
        assert!(node.raft.awaits_votes());
        respond(&mut node, now, pre_vote, rejection);
        assert!(!node.raft.awaits_votes());
    }
}
