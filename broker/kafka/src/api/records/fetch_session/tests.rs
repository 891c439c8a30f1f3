use super::*;
use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchTopic, ForgottenTopic};
use tidelog_broker_metadata::acl::Principal;

const BY_NAME: i16 = 12;
const BY_ID: i16 = 13;

fn name(topic: &str) -> TopicName {
    TopicName(topic.to_owned().into())
}

fn request(id: i32, epoch: i32, partitions: &[(&str, i32, i64)]) -> FetchRequest {
    let topics = partitions
        .iter()
        .map(|(topic, partition, offset)| {
            FetchTopic::default()
                .with_topic(name(topic))
                .with_partitions(vec![
                    FetchPartition::default()
                        .with_partition(*partition)
                        .with_fetch_offset(*offset),
                ])
        })
        .collect();
    FetchRequest::default()
        .with_session_id(id)
        .with_session_epoch(epoch)
        .with_topics(topics)
}

fn forgetting(mut request: FetchRequest, topic: &str, partitions: &[i32]) -> FetchRequest {
    request.forgotten_topics_data.push(
        ForgottenTopic::default()
            .with_topic(name(topic))
            .with_partitions(partitions.to_vec()),
    );
    request
}

/// A partition result with a high watermark and, optionally, records.
fn at(index: i32, high_watermark: i64, records: bool) -> PartitionResult {
    PartitionResult {
        index,
        high_watermark,
        log_start_offset: 0,
        records: if records {
            vec![Bytes::from_static(b"batch").into()]
        } else {
            Vec::new()
        },
        ..PartitionResult::default()
    }
}

struct Client {
    sessions: FetchSessions,
    now: Instant,
}

impl Client {
    fn new(slots: usize) -> Self {
        Self::with_budget(slots, usize::MAX)
    }

    fn with_budget(slots: usize, budget_bytes: usize) -> Self {
        Self {
            sessions: FetchSessions::new(slots, budget_bytes),
            now: Instant::now(),
        }
    }

    fn fetch(
        &self,
        request: &FetchRequest,
        response: impl Fn(&RequestedPartition) -> PartitionResult,
    ) -> Result<FetchResult, ResponseError> {
        let fetch = self.sessions.begin(request, BY_NAME, self.now)?;
        let results = fetch.requested.iter().map(response).collect();
        Ok(self.sessions.finish(fetch, results, self.now))
    }

    /// Creates a session with this many empty partitions of topic `t`.
    fn create(&self, partitions: i32) -> i32 {
        let partition_list: Vec<_> = (0..partitions).map(|p| ("t", p, 0)).collect();
        let response = self.fetch(&request(0, 0, &partition_list), |a| {
            at(a.partition, 0, false)
        });
        response.expect("a full fetch").session_id
    }
}

fn included(response: &FetchResult) -> Vec<(String, i32)> {
    let topics = response.topics.iter();
    topics
        .flat_map(|t| t.partitions.iter().map(|p| (t.name.to_string(), p.index)))
        .collect()
}

fn of_t(partitions: &[i32]) -> Vec<(String, i32)> {
    partitions.iter().map(|p| ("t".to_owned(), *p)).collect()
}

#[test]
fn only_changed_partitions_are_included() {
    let client = Client::new(10);
    let full = request(0, 0, &[("t", 0, 5), ("t", 1, 7), ("u", 0, 9)]);
    let response = client
        .fetch(&full, |a| at(a.partition, 10, false))
        .expect("full");
    assert_eq!(
        included(&response).len(),
        3,
        "a new session gets all partitions"
    );
    let id = response.session_id;
    assert!(id > 0);

    let same = client
        .fetch(&request(id, 1, &[]), |a| at(a.partition, 10, false))
        .expect("second");
    assert_eq!(included(&same), []);
    assert_eq!(same.session_id, id);

    let moved = client
        .fetch(&request(id, 2, &[]), |a| {
            at(a.partition, 10 + i64::from(a.partition), false)
        })
        .expect("third");
    assert_eq!(included(&moved), of_t(&[1]), "its high watermark moved");

    let start = |a: &RequestedPartition| PartitionResult {
        log_start_offset: i64::from(a.topic.as_str() == "u"),
        ..at(a.partition, 10 + i64::from(a.partition), false)
    };
    let started = client.fetch(&request(id, 3, &[]), start).expect("fourth");
    assert_eq!(
        included(&started),
        [("u".to_owned(), 0)],
        "its log start moved"
    );

    let redirect = |a: &RequestedPartition| PartitionResult {
        preferred_read_replica: if a.topic.as_str() == "u" { 2 } else { -1 },
        ..start(a)
    };
    let redirected = client.fetch(&request(id, 4, &[]), redirect).expect("fifth");
    assert_eq!(included(&redirected), [("u".to_owned(), 0)]);
}

#[test]
fn an_error_and_the_recovery_from_it_are_included() {
    let client = Client::new(10);
    let id = client.create(2);
    let fail = |a: &RequestedPartition| PartitionResult {
        error_code: if a.partition == 0 { 6 } else { 0 },
        ..at(a.partition, 0, false)
    };
    for epoch in 1..4 {
        let response = client.fetch(&request(id, epoch, &[]), fail).expect("fetch");
        assert_eq!(included(&response), of_t(&[0]));
    }
    for (epoch, expected) in [(4, of_t(&[0])), (5, of_t(&[]))] {
        let response = client
            .fetch(&request(id, epoch, &[]), |a| at(a.partition, 0, false))
            .expect("fetch");
        assert_eq!(included(&response), expected);
    }
    let diverged = |a: &RequestedPartition| PartitionResult {
        diverging: (a.partition == 1).then_some((3, 4)),
        ..at(a.partition, 0, false)
    };
    for epoch in 6..8 {
        let response = client
            .fetch(&request(id, epoch, &[]), diverged)
            .expect("fetch");
        assert_eq!(included(&response), of_t(&[1]));
    }
}

#[test]
fn partitions_that_returned_records_move_to_the_end() {
    let client = Client::new(10);
    let id = client.create(4);
    let order = |epoch: i32, with_records: &[i32]| {
        let fetch = client
            .sessions
            .begin(&request(id, epoch, &[]), BY_NAME, client.now)
            .expect("begins");
        let order: Vec<i32> = fetch.requested.iter().map(|a| a.partition).collect();
        let results = order
            .iter()
            .map(|p| at(*p, 0, with_records.contains(p)))
            .collect();
        client.sessions.finish(fetch, results, client.now);
        order
    };
    assert_eq!(order(1, &[0, 2]), [0, 1, 2, 3]);
    assert_eq!(order(2, &[1]), [1, 3, 0, 2]);
    assert_eq!(order(3, &[]), [3, 0, 2, 1]);
}

#[test]
fn partitions_are_added_changed_and_forgotten() {
    let client = Client::new(10);
    let id = client.create(2);
    let change = request(id, 1, &[("t", 1, 44), ("t", 2, 3)]);
    let change = forgetting(change, "t", &[0, 17]);
    let fetch = client
        .sessions
        .begin(&change, BY_NAME, client.now)
        .expect("begins");
    let requested: Vec<_> = fetch
        .requested
        .iter()
        .map(|a| (a.partition, a.fetch_offset))
        .collect();
    assert_eq!(requested, [(1, 44), (2, 3)]);
    let results = vec![at(1, 0, false), at(2, 0, false)];
    let response = client.sessions.finish(fetch, results, client.now);
    assert_eq!(
        included(&response),
        of_t(&[2]),
        "the new partition is included"
    );

    let all_gone = forgetting(request(id, 2, &[]), "t", &[1, 2]);
    let response = client
        .fetch(&all_gone, |_| unreachable!("nothing is left"))
        .expect("an empty answer");
    assert_eq!((response.session_id, included(&response)), (0, Vec::new()));
    assert!(client.sessions.is_empty());
}

#[test]
fn a_request_with_the_wrong_session_or_epoch_is_rejected() {
    let client = Client::new(10);
    let id = client.create(1);
    let begin = |request: &FetchRequest, version| {
        let begun = client.sessions.begin(request, version, client.now);
        begun.map(|_| ()).expect_err("rejected")
    };
    for unknown in [0, id.wrapping_add(1).max(1), -4] {
        let error = begin(&request(unknown, 1, &[]), BY_NAME);
        assert_eq!(error, ResponseError::FetchSessionIdNotFound);
    }
    for epoch in [2, 3, i32::MAX, -2, i32::MIN] {
        let error = begin(&request(id, epoch, &[]), BY_NAME);
        assert_eq!(error, ResponseError::InvalidFetchSessionEpoch);
    }
    let error = begin(&request(id, 1, &[]), BY_ID);
    assert_eq!(error, ResponseError::FetchSessionTopicIdError);

    // Two concurrent requests: the first one's response is too late.
    let first = client
        .sessions
        .begin(&request(id, 1, &[]), BY_NAME, client.now)
        .expect("the expected epoch");
    client
        .fetch(&request(id, 2, &[]), |a| at(a.partition, 0, false))
        .expect("the expected epoch");
    let late = client
        .sessions
        .finish(first, vec![at(0, 0, false)], client.now);
    assert_eq!(
        late.error_code,
        ResponseError::InvalidFetchSessionEpoch.code()
    );
    client
        .fetch(&request(id, 3, &[]), |a| at(a.partition, 0, false))
        .expect("the session continues");
}

#[test]
fn sessions_are_closed_and_recreated() {
    let client = Client::new(10);
    let id = client.create(1);
    let last = client
        .fetch(&request(id, -1, &[("t", 0, 0)]), |a| {
            at(a.partition, 0, false)
        })
        .expect("a last fetch");
    assert_eq!((last.session_id, included(&last)), (0, of_t(&[0])));
    assert!(client.sessions.is_empty());

    let id = client.create(1);
    let again = client
        .fetch(&request(id, 0, &[("t", 0, 0)]), |a| {
            at(a.partition, 0, false)
        })
        .expect("a full fetch in place of a session");
    assert!(again.session_id > 0 && again.session_id != id);
    assert_eq!(client.sessions.len(), 1);
}

#[test]
fn epochs_wrap_to_one() {
    assert_eq!(next_epoch(0), 1);
    assert_eq!(next_epoch(i32::MAX), 1);
}

#[test]
fn a_full_cache_evicts_by_age_and_size() {
    let mut client = Client::new(2);
    let small = client.create(1);
    let large = client.create(5);
    assert_eq!(client.create(9), 0, "both sessions are too recent to evict");

    client.now += EVICTABLE_AFTER + Duration::from_secs(1);
    for id in [small, large] {
        client
            .fetch(&request(id, 1, &[]), |a| at(a.partition, 0, false))
            .expect("used");
    }
    assert_eq!(client.create(1), 0, "none is smaller");
    let larger = client.create(3);
    assert!(larger > 0, "the session with one partition is evicted");
    let gone = client.fetch(&request(small, 2, &[]), |a| at(a.partition, 0, false));
    assert_eq!(
        gone.map(|_| ()).expect_err("evicted"),
        ResponseError::FetchSessionIdNotFound
    );

    client.now += EVICTABLE_AFTER + Duration::from_secs(1);
    let newest = client.create(1);
    assert!(newest > 0, "any idle session is evicted");
    assert_eq!(client.sessions.len(), 2);
    assert_eq!(Client::new(0).create(1), 0, "no slots, no sessions");
}

/// This budget leaves room for 100 partitions.
const SMALL_BUDGET_BYTES: usize = 256_000;

#[test]
fn sessions_take_an_eighth_of_the_size_of_the_budget() {
    let client = Client::with_budget(10, SMALL_BUDGET_BYTES);
    assert_eq!(client.create(101), 0);
    assert!(client.create(100) > 0);
    assert_eq!(client.create(1), 0);
}

#[test]
fn abandoned_sessions_make_room_for_new_and_growing_ones() {
    let mut client = Client::with_budget(10, SMALL_BUDGET_BYTES);
    let fetch = |client: &Client, id, epoch, added: &[(&str, i32, i64)]| {
        let response = client.fetch(&request(id, epoch, added), |a| at(a.partition, 0, false));
        response.map(|response| response.session_id)
    };
    let (abandoned, active) = (client.create(90), client.create(10));
    client.now += EVICTABLE_AFTER + Duration::from_secs(1);
    assert_eq!(fetch(&client, active, 1, &[]), Ok(active));
    assert!(client.create(90) > 0);
    let evicted = Err(ResponseError::FetchSessionIdNotFound);
    assert_eq!(fetch(&client, abandoned, 1, &[]), evicted);

    client.now += EVICTABLE_AFTER + Duration::from_secs(1);
    assert_eq!(fetch(&client, active, 2, &[("other", 0, 0)]), Ok(active));
    assert_eq!(client.sessions.len(), 1);
    assert!(client.create(89) > 0);
    assert_eq!(fetch(&client, active, 3, &[("other", 1, 0)]), evicted);
}

#[test]
fn cached_authorization_holds_until_a_partition_is_added() {
    let client = Client::new(1);
    let clearance = CachedAuthorization::new(7, Principal::named("ann"), [127, 0, 0, 1].into());
    let fetch = |request: &FetchRequest, clears: bool| {
        let begun = client.sessions.begin(request, BY_NAME, client.now);
        let mut fetch = begun.expect("the session continues");
        let known = fetch.clearance.clone();
        if clears {
            fetch.clearance = Some(clearance.clone());
        }
        let results = fetch.requested.iter().map(|a| at(a.partition, 0, false));
        let results = results.collect();
        let response = client.sessions.finish(fetch, results, client.now);
        (response.session_id, known)
    };
    let (id, known) = fetch(&request(0, 0, &[("t", 0, 0)]), true);
    assert_eq!(known, None);
    let (_, known) = fetch(&request(id, 1, &[("t", 0, 5)]), false);
    assert_eq!(known, Some(clearance.clone()), "only its offset moved");
    let (_, known) = fetch(&request(id, 2, &[("other", 0, 0)]), true);
    assert_eq!(known, None);
    let (_, known) = fetch(&request(id, 3, &[]), false);
    assert_eq!(known, Some(clearance.clone()));
}

#[test]
fn a_session_does_not_keep_the_frame_of_a_request_in_memory() {
    let frame = Bytes::from(vec![b'x'; 1000]);
    let mut session = Session::new(false);
    for _ in 0..2 {
        let topic = TopicName(frame.slice(..5).try_into().expect("text"));
        let requested = RequestedPartition::new(&topic, Uuid::nil(), &FetchPartition::default());
        session.put(requested.clone());
        session.record_result(requested.key(), &at(0, 1, true));
    }
    assert!(frame.is_unique());
}

#[test]
fn long_names_count_against_the_limit_of_all_sessions() {
    let (sessions, long) = (FetchSessions::new(10, usize::MAX), "x".repeat(32_000));
    let partitions: Vec<_> = (0..5_000).map(|index| (&*long, index, 0)).collect();
    let mut session = Session::new(false);
    requested_partitions(&request(0, 0, &partitions)).for_each(|requested| session.put(requested));
    assert_eq!(
        sessions.cache.lock().add(session, None, 10, Instant::now()),
        0
    );
}

#[test]
fn one_user_leaves_sessions_and_partitions_to_the_others() {
    for (slots, expected) in [(8, (6, 1)), (1000, (75, 4))] {
        let sessions = FetchSessions::new(slots, SMALL_BUDGET_BYTES);
        let take_all = |user: &str| {
            let add = || {
                let session = Session {
                    weight: 1,
                    ..Session::new(false)
                };
                sessions.cache.lock().add(
                    session,
                    Some(Owner::User(user.into())),
                    slots,
                    Instant::now(),
                )
            };
            std::iter::repeat_with(add)
                .take_while(|id| *id != 0)
                .count()
        };
        assert_eq!((take_all("ann"), take_all("bob")), expected);
    }
}
