use super::*;
use crate::host::Host;
use crate::transport::{Identity, PROTOCOL_VERSION, Timing};

fn transport(broker: i32, metadata_version: u32) -> Arc<Transport> {
    transport_with_floor(broker, metadata_version, 1)
}

fn transport_with_floor(broker: i32, metadata_version: u32, floor: u32) -> Arc<Transport> {
    let identity = Identity {
        broker: BrokerId(broker),
        incarnation: broker as u128,
        seeds: "1@a:1,2@b:1".to_owned(),
        address: String::new(),
        metadata_version,
        metadata_version_min: floor,
    };
    let timing = Timing {
        heartbeat: Duration::from_millis(100),
        suspicion: Duration::from_millis(500),
    };
    Transport::new(Host::System, identity, timing, None)
}

#[test]
fn builds_without_the_active_metadata_version_are_rejected() {
    let here = transport(1, 3);
    let older = transport(2, 2).hello();
    // A build from before hellos carried the version.
    let oldest = Hello {
        metadata_version: 0,
        ..older.clone()
    };
    for version in 0..=1 {
        here.require_metadata_version(version);
        for hello in [&older, &oldest] {
            assert!(here.check_compatible(hello).is_ok(), "{version}");
        }
    }
    here.require_metadata_version(2);
    assert!(here.check_compatible(&older).is_ok());
    let rejection = here.check_compatible(&oldest).expect_err("too old");
    assert_eq!(rejection.kind, Kind::TooOld);
    here.require_metadata_version(3);
    // The required version never decreases.
    here.require_metadata_version(1);
    let rejection = here.check_compatible(&older).expect_err("too old");
    assert_eq!(rejection.kind, Kind::TooOld);
    assert!(
        rejection.reason.contains("metadata.version 2 at most"),
        "{}",
        rejection.reason
    );
}

#[test]
fn a_build_below_the_floor_is_told_to_exit_only_after_the_migration() {
    let here = transport_with_floor(1, 11, 10);
    let (below, at_floor) = (transport(2, 7).hello(), transport(2, 10).hello());
    let kind = |hello: &Hello| here.check_compatible(hello).err().map(|why| why.kind);
    for (active, of_below, of_at_floor) in [
        (0, Kind::Other, None),
        (7, Kind::Other, None),
        (9, Kind::Other, None),
        (10, Kind::TooOld, None),
        (11, Kind::TooOld, Some(Kind::TooOld)),
    ] {
        here.require_metadata_version(active);
        assert_eq!(kind(&below), Some(of_below), "{active}");
        assert_eq!(kind(&at_floor), of_at_floor, "{active}");
        assert!(here.check_floor(&below).is_err(), "{active}");
        assert_eq!(here.check_floor(&at_floor), Ok(()), "{active}");
    }
}

#[tokio::test]
async fn the_rejection_of_a_build_below_the_floor_is_logged_once_and_stops_neither_broker() {
    let (here, there) = (transport_with_floor(1, 11, 10), transport(2, 7));
    let (hello, facts) = (there.hello(), here.status.facts());
    let reason = "broker 2 supports metadata.version 7 at most: stop all brokers and start them \
                  with this binary, or upgrade through the previous release";
    for direction in [Direction::Outgoing, Direction::Incoming] {
        let accepted = here.accept_hello(&hello, direction).await;
        let why = accepted.err().expect("rejected");
        assert_eq!(why.reason, reason);
        assert!(!here.rejections.should_log(2, reason));
        here.rejections
            .record_rejecting(BrokerId(2), why.kind, reason);
        there
            .rejections
            .record_rejected_by(BrokerId(1), why.kind, reason);
    }
    let why = here.check_applicant(&hello).expect_err("rejected");
    assert_eq!((why.kind, why.reason.as_str()), (Kind::Other, reason));
    assert_eq!(here.status.facts(), facts);
    assert!(here.tasks.failure().borrow().is_none());
    assert!(there.tasks.failure().borrow().is_none());
}

/// Broker 1 of a cluster, with the roster that `dir` has.
fn member(dir: &std::path::Path) -> Arc<Transport> {
    let member = transport(1, 8);
    member.set_cluster("c");
    let roster = roster::Roster::read(dir, 1).expect("a roster");
    member.fence.restore(dir.to_owned(), roster);
    member
}

/// The hello of broker 2 of that cluster, from the data directory of this generation.
fn hello_of(generation: u64) -> Hello {
    Hello {
        incarnation: u128::from(70 + generation).to_be_bytes().to_vec().into(),
        generation,
        cluster: "c".to_owned(),
        ..transport(2, 8).hello()
    }
}

async fn accept(
    member: &Arc<Transport>,
    hello: &Hello,
) -> Result<(BrokerId, Pass), HelloRejection> {
    member.accept_hello(hello, Direction::Incoming).await
}

async fn rejection(member: &Arc<Transport>, hello: &Hello) -> Option<Kind> {
    accept(member, hello).await.err().map(|why| why.kind)
}

#[tokio::test]
async fn a_newer_directory_is_accepted_only_after_the_older_one_is_fenced_durably() {
    let dir = tempfile::tempdir().expect("a directory");
    let here = member(dir.path());
    let (_, old) = accept(&here, &hello_of(0)).await.expect("accepted");
    assert!(old.hold().is_some());
    let (_, new) = accept(&here, &hello_of(1)).await.expect("accepted");
    assert!(old.hold().is_none() && new.hold().is_some());
    for here in [member(dir.path()), here] {
        assert_eq!(rejection(&here, &hello_of(0)).await, Some(Kind::Replaced));
        assert_eq!(rejection(&here, &hello_of(1)).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_has_started_alone_announces_its_run_before_its_first_handshake_ends() {
    let dir = tempfile::tempdir().expect("a directory");
    let (here, hello) = (member(dir.path()), hello_of(0));
    assert!(here.timelines.begin_alone());
    let why = accept(&here, &hello).await.err().expect("rejected");
    assert!(why.reason.contains("its disk"), "{}", why.reason);
    let announce = async { here.timelines.end_alone() };
    let (accepted, ()) = tokio::join!(biased; accept(&here, &hello), announce);
    assert!(accepted.is_ok());
    // A broker that meets a peer during its check needs the handshakes to finish that check.
    assert!(!here.timelines.begin_alone());
    assert_eq!(rejection(&here, &hello).await, None);
}

#[tokio::test]
async fn a_newer_directory_is_rejected_while_the_fence_cannot_be_stored() {
    let dir = tempfile::tempdir().expect("a directory");
    let missing = dir.path().join("missing");
    let here = member(&missing);
    assert_eq!(rejection(&here, &hello_of(0)).await, None);
    assert_eq!(rejection(&here, &hello_of(1)).await, Some(Kind::Other));
    std::fs::create_dir(&missing).expect("created");
    assert_eq!(rejection(&here, &hello_of(1)).await, None);
}

#[tokio::test]
async fn only_an_admitted_directory_replaces_another_or_revives_an_unregistered_id() {
    let dir = tempfile::tempdir().expect("a directory");
    let here = member(dir.path());
    assert_eq!(rejection(&here, &hello_of(0)).await, None);
    let wiped = |is_new| Hello {
        is_new,
        ..transport(2, 8).hello()
    };
    assert_eq!(
        rejection(&here, &wiped(true)).await,
        Some(Kind::NotAdmitted)
    );
    // A directory that has helped to form a cluster is not new, although it is not registered yet.
    assert_eq!(rejection(&here, &wiped(false)).await, Some(Kind::LostData));
    here.set_unregistered([(BrokerId(2), 0)].into());
    assert_eq!(
        rejection(&here, &hello_of(0)).await,
        Some(Kind::Unregistered)
    );
    assert_eq!(rejection(&here, &hello_of(1)).await, None);
}

#[tokio::test]
async fn a_restored_copy_cannot_unregister_a_broker_of_its_original() {
    for is_restored in [true, false] {
        let dir = tempfile::tempdir().expect("a directory");
        let here = member(dir.path());
        let recovery = crate::forced::MetadataRecovery {
            is_restored,
            ..Default::default()
        };
        let refused = Refused {
            kind: Kind::Unregistered.into(),
            hello: Some(Hello {
                recoveries: vec![recovery.to_wire()],
                ..hello_of(0)
            }),
            ..Refused::default()
        };
        here.on_refused(BrokerId(2), &refused).await;
        assert_eq!(here.tasks.failure().borrow().is_none(), is_restored);
    }
}

#[tokio::test]
async fn a_peer_that_has_halted_is_reported_and_not_accepted() {
    let dir = tempfile::tempdir().expect("a directory");
    let here = member(dir.path());
    let halted = Hello {
        halt: "it is an older copy".to_owned(),
        ..hello_of(0)
    };
    assert_eq!(rejection(&here, &halted).await, Some(Kind::Conflict));
    assert_eq!(here.conflicts.current().len(), 1);
    assert_eq!(rejection(&here, &hello_of(0)).await, None);
    assert_eq!(here.conflicts.current(), []);
}

#[tokio::test]
async fn only_members_may_have_different_seed_brokers() {
    let dir = tempfile::tempdir().expect("a directory");
    let here = member(dir.path());
    let moved = Hello {
        seeds: "1@a:1,2@elsewhere:1".to_owned(),
        ..hello_of(0)
    };
    let (_, pass) = accept(&here, &moved).await.expect("accepted");
    assert!(here.check_applicant(&moved).is_err());
    here.set_unregistered([(BrokerId(2), 0)].into());
    assert!(pass.hold().is_none());
}

#[test]
fn another_protocol_version_is_rejected() {
    let here = transport(1, 1);
    let hello = Hello {
        version: PROTOCOL_VERSION + 1,
        ..transport(2, 1).hello()
    };
    let rejection = here
        .check_compatible(&hello)
        .expect_err("an unknown version");
    assert!(
        rejection.reason.contains("peer protocol"),
        "{}",
        rejection.reason
    );
}
