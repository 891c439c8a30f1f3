use super::connection::{CloseReason, HOLD_MAX};
use super::limits::Exceeded;
use super::*;
use crate::budget::KAFKA;
use futures_util::FutureExt as _;
use tidelog_broker_metadata::metadata::access::tokens::TokenRecord;
use tidelog_broker_metadata::metadata::access::users::User;
use tidelog_budget::{Account, Owner};

const MIB: usize = 1 << 20;

fn image(users: &[&str], tokens: &[(&str, i64)]) -> MetadataImage {
    let users = users.iter().map(|name| ((*name).to_owned(), User::new()));
    let tokens = tokens.iter().map(|(id, expires_at)| {
        let token = TokenRecord {
            expires_at: *expires_at,
            ..TokenRecord::default()
        };
        ((*id).to_owned(), token)
    });
    let mut image = MetadataImage::default();
    image.access.users = Arc::new(users.collect());
    image.access.tokens = Arc::new(tokens.collect());
    image
}

fn authenticated(credential: Credential) -> Arc<Connection> {
    let connection = Connection::default();
    connection.set_credential(Some(credential));
    Arc::new(connection)
}

#[test]
fn a_removed_user_loses_its_connections_even_if_it_is_created_again() {
    let connections = OpenConnections::default();
    connections.on_metadata_update(&image(&["ann", "bob"], &[]));
    let [ann, bob] = ["ann", "bob"].map(|name| authenticated(Credential::User(name.to_owned())));
    let _open = [&ann, &bob].map(|connection| connections.register(connection));
    connections.on_metadata_update(&image(&["ann"], &[]));
    connections.on_metadata_update(&image(&["ann", "bob"], &[]));
    assert_eq!(ann.close_reason(), None);
    assert_eq!(bob.close_reason(), Some(CloseReason::UserRemoved));
}

#[test]
fn credentials_that_end_during_authentication_close_the_connection() {
    let connections = OpenConnections::default();
    connections.on_metadata_update(&image(&[], &[("valid", i64::MAX), ("expired", 1)]));
    let token = |id: &str| authenticated(Credential::Token(id.to_owned()));
    let certificate =
        |expires_at_ms| Arc::new(Connection::new(Account::default(), Some(expires_at_ms)));
    let ann = authenticated(Credential::User("ann".to_owned()));
    for (connection, reason) in [
        (ann, Some(CloseReason::UserRemoved)),
        (token("valid"), None),
        (token("expired"), Some(CloseReason::TokenExpired)),
        (token("removed"), Some(CloseReason::TokenExpired)),
        (certificate(i64::MAX), None),
        (certificate(1), Some(CloseReason::CertificateExpired)),
    ] {
        drop(connections.register(&connection));
        assert_eq!(connection.close_reason(), reason);
    }
    assert!(connections.0.lock().by_number.is_empty());
}

fn hold(connection: &Arc<Connection>, frame_bytes: usize) -> HeldMemory {
    let frame = (
        Default::default(),
        connection.account.allocated(frame_bytes),
    );
    let held = connection.hold(frame, 0).now_or_never();
    held.and_then(Result::ok).expect("a frame does not wait")
}

#[test]
fn long_held_memory_is_reclaimed_only_when_others_need_it() {
    let budget = Budget::new(512 * MIB, |_, _| Duration::ZERO);
    let connections = OpenConnections::default();
    let open = |()| Connection::new(budget.open(Owner::User("ann".into()), KAFKA), None);
    let all = [(); 4].map(open).map(Arc::new);
    let _open = all.each_ref().map(|one| connections.register(one));
    let closed = || all.each_ref().map(|one| one.close_reason().is_some());
    let [queues_requests, ignores_response, waits_to_join, answered] = &all;
    let start = Instant::now();
    let _queued = hold(queues_requests, MIB);
    let _join = hold(waits_to_join, 10_000);
    assert_eq!(ignores_response.charge_response(300 * MIB), Ok(()));
    drop(hold(answered, MIB));
    let later = Instant::now() + 2 * HOLD_MAX;
    connections.check(|_| false, later);
    assert_eq!(closed(), [false; 4], "there is enough memory");

    let large_response = || answered.charge_response(300 * MIB);
    assert_eq!(large_response(), Err(Exceeded::ResponseMemory));
    connections.check(|_| true, start + HOLD_MAX);
    assert_eq!(closed(), [false; 4], "not held for long");
    connections.check(|_| true, later);
    assert_eq!(closed(), [true, true, false, false]);
    assert_eq!(ignores_response.charge_response(MIB), Ok(()));
    assert_eq!(large_response(), Ok(()));
}

#[test]
fn requests_behind_a_stalled_response_are_reclaimed_early() {
    let [slow, not_reading, pipelining]: [Arc<Connection>; 3] = Default::default();
    let _held = [&slow, &not_reading, &not_reading, &pipelining, &pipelining]
        .map(|connection| hold(connection, 3 * MIB));
    slow.set_stalled(true);
    not_reading.set_stalled(true);
    let reasons = [slow, not_reading, pipelining].map(|connection| {
        connection.check_held_memory(Instant::now());
        connection.close_reason()
    });
    assert_eq!(reasons, [None, Some(CloseReason::NotReading), None]);
}
