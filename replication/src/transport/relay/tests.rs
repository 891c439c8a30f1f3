//! The objects, the queues and the downloads together, without a connection.

use super::object::{Object, PendingObjects};
use super::queue::{AppendQueue, Outcome, Released, with_bodies};
use super::suspension::Suspension;
use super::*;
use crate::transport::ReplyTo;
use proptest::prelude::*;
use tidelog_proto_peer::peer::{Entry, Message, Preload, Relayed, message::Body};

const PEER: BrokerId = BrokerId(2);
const OTHER_PEER: BrokerId = BrokerId(1);

/// A store with one object.
struct Stored(Bytes);

impl RelayStore for Stored {
    fn new_name(&self) -> String {
        unreachable!("the tests only download")
    }

    fn put<'a>(&'a self, _: &'a str, _: Vec<Bytes>) -> BoxFuture<'a, Result<(), String>> {
        unreachable!("the tests only download")
    }

    fn get<'a>(&'a self, _: &'a str, range: Range<u64>) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move { Ok(self.0.slice(range.start as usize..range.end as usize)) })
    }

    fn delete<'a>(&'a self, _: &'a str) -> BoxFuture<'a, ()> {
        unreachable!("the tests only download")
    }
}

async fn download(preloads: &mut Preloads, content: Vec<u8>, request: Preload) -> Body {
    let config = RelayConfig {
        linger: Duration::ZERO,
        timeout: Duration::ZERO,
        object_bytes_min: 0,
        buffer_bytes: 1 << 20,
    };
    let relay = Relay::new(Arc::new(Stored(content.into())), config);
    let (to, reply) = ReplyTo::captured();
    preloads.begin(Some(&relay), request, to);
    reply.await
}

fn append(group: u64, request: u64, sizes: &[usize]) -> RelayedAppend {
    let entry = |size: &usize| Entry {
        body: Bytes::from_iter((0..*size).map(|at| (at + size + request as usize) as u8)),
        ..Entry::default()
    };
    let append = AppendRequest {
        entries: sizes.iter().map(entry).collect(),
        ..AppendRequest::default()
    };
    RelayedAppend {
        group,
        request,
        append: Some(append),
        position: 0,
    }
}

#[derive(Debug, Clone)]
enum Step {
    /// The group, the sizes of the bodies, and whether another peer gets them too.
    Append(u64, Vec<usize>, bool),
    Upload,
    /// One of the uploaded objects is downloaded, and may be corrupt.
    Download(prop::sample::Index, bool),
    Flush(u64),
}

fn step() -> impl Strategy<Value = Step> {
    let sizes = prop::collection::vec(0..300_usize, 1..4);
    prop_oneof![
        6 => (0..3_u64, sizes, prop::bool::weighted(0.8)).prop_map(|(g, s, o)| Step::Append(g, s, o)),
        3 => Just(Step::Upload),
        2 => (any::<prop::sample::Index>(), prop::bool::weighted(0.2)).prop_map(|(i, c)| Step::Download(i, c)),
        1 => (0..3_u64).prop_map(Step::Flush),
    ]
}

#[derive(Default)]
struct Pair {
    objects: PendingObjects,
    uploaded: Vec<Object>,
    queue: AppendQueue,
    preloads: Preloads,
    sent: Vec<Message>,
    received: Vec<Message>,
}

impl Pair {
    async fn take(&mut self, step: Step) {
        match step {
            Step::Append(group, sizes, is_shared) => {
                let mut relayed = append(group, self.sent.len() as u64, &sizes);
                self.sent.push(with_bodies(relayed.clone()));
                if is_shared {
                    self.objects.add(OTHER_PEER, &relayed, Instant::now());
                }
                let added = self.objects.add(PEER, &relayed, Instant::now());
                relayed.position = added.position;
                self.queue.push(added.object, relayed);
            }
            Step::Upload => self.uploaded.extend(self.objects.take()),
            Step::Download(..) if self.uploaded.is_empty() => {}
            Step::Download(index, is_corrupt) => {
                let object = self.uploaded.remove(index.index(self.uploaded.len()));
                self.transfer(object, is_corrupt).await;
            }
            Step::Flush(group) => {
                let released = self.queue.flush_group(group);
                assert!(!self.queue.has_group(group));
                self.receive(released);
            }
        }
    }

    async fn transfer(&mut self, object: Object, is_corrupt: bool) {
        let mut layout = object.layout("name");
        let request = layout.requests.remove(&PEER);
        let released = match request.filter(|_| self.queue.mark_requested(object.id)) {
            Some(request) => {
                let mut content = layout.content.concat();
                content[request.position as usize] ^= u8::from(is_corrupt);
                let reply = download(&mut self.preloads, content, request).await;
                assert_eq!(matches!(reply, Body::Refused(_)), is_corrupt);
                match is_corrupt {
                    true => self.queue.flush_all(),
                    false => self.queue.finish(object.id, Outcome::Preloaded),
                }
            }
            None => self.queue.finish(object.id, Outcome::Direct),
        };
        self.objects.release(object);
        self.receive(released);
    }

    fn receive(&mut self, released: Released) {
        for message in released.messages {
            match message.body {
                Some(Body::Relayed(relayed)) => {
                    self.received.extend(self.preloads.restore(relayed));
                }
                _ => self.received.push(message),
            }
        }
    }
}

proptest! {
    #[test]
    fn the_appends_of_each_group_arrive_once_whole_and_in_order(
        steps in prop::collection::vec(step(), 0..60),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut pair = Pair::default();
        runtime.block_on(async {
            for step in steps.into_iter().chain([Step::Upload]) {
                pair.take(step).await;
            }
            while let Some(object) = pair.uploaded.pop() {
                pair.transfer(object, false).await;
            }
        });
        pair.sent.sort_by_key(|message| message.group);
        pair.received.sort_by_key(|message| message.group);
        prop_assert_eq!(pair.sent, pair.received);
        prop_assert_eq!(pair.objects.memory_bytes(), 0);
    }
}

#[test]
fn followers_of_the_same_partitions_share_a_section() {
    let (mut objects, relayed) = (PendingObjects::default(), append(1, 1, &[1000, 10]));
    for peer in [PEER, OTHER_PEER] {
        objects.add(peer, &relayed, Instant::now());
    }
    let object = objects.take().unwrap();
    assert!(object.is_worthwhile(2000) && !object.is_worthwhile(2001));
    let layout = object.layout("name");
    assert_eq!(layout.content.concat().len(), 1000);
    assert_eq!(layout.requests[&PEER], layout.requests[&OTHER_PEER]);
}

#[tokio::test]
async fn a_section_beyond_the_buffer_and_a_body_beyond_its_section_are_rejected() {
    let mut preloads = Preloads::default();
    let request = |bytes| Preload {
        bytes,
        checksum: crc32fast::hash(&[0; 10]),
        ..Preload::default()
    };
    let reply = download(&mut preloads, Vec::new(), request(u64::MAX)).await;
    assert!(matches!(reply, Body::Refused(r) if r.reason.contains("buffer.bytes")));
    for (object, position, size, is_valid) in [
        (0, 4, 6, true),
        (0, 4, 7, false),
        (0, u64::MAX, 1, false),
        (1, 4, 6, false),
    ] {
        download(&mut preloads, vec![0; 10], request(10)).await;
        let mut relayed = append(1, 1, &[0]);
        relayed.position = position;
        relayed.append.as_mut().unwrap().entries[0].size = size;
        let appends = vec![relayed];
        let restored = preloads.restore(Relayed { object, appends });
        assert_eq!(restored[0].body.is_some(), is_valid);
    }
}

#[test]
fn only_a_trial_ends_a_suspension_and_repeated_failures_delay_it() {
    let (mut suspension, start) = (Suspension::default(), Instant::now());
    let at = |seconds| start + Duration::from_secs(seconds);
    for (failed, due) in [(0, 1), (2, 4), (5, 9), (100, 101)] {
        suspension.on_success(PEER, at(failed));
        assert!(!suspension.is_active() && suspension.recent_reason(at(failed)).is_none());
        suspension.on_failure(PEER, "down".to_owned(), at(failed));
        let trials = [due - 1, due, due].map(|seconds| suspension.begin_trial(at(seconds)));
        assert_eq!(trials, [false, true, false]);
        assert_eq!(suspension.recent_reason(at(due)), Some("down"));
    }
    assert!(suspension.is_active() && suspension.recent_reason(at(200)).is_none());
}
