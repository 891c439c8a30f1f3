//! Tests the effect of the settings that all clients share.

use crate::mock::{self, MockRequest};
use crate::{Admin, ByteStream, ClientConfig, Connector, Error, ErrorCode, RetryPolicy, WaitHook};
use bytes::BytesMut;
use futures_util::future::BoxFuture;
use kafka_protocol::messages::{DescribeClusterRequest, DescribeClusterResponse, MetadataRequest};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::Instant;

const SECOND: Duration = Duration::from_secs(1);

fn metadata(incoming: &MockRequest) -> Option<BytesMut> {
    incoming
        .with(|_: MetadataRequest| mock::cluster("t", &[Some(1); 500]).with_controller_id(1.into()))
}

/// Refuses the host `down`, never connects to the host `slow`, and passes the others on. The host
/// `closing` closes the connection at the first request after ApiVersions.
#[derive(Debug)]
struct Unreliable(Arc<dyn Connector>);

impl Connector for Unreliable {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        match address {
            "down:1" => Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) }),
            "slow:1" => Box::pin(std::future::pending()),
            "closing:1" => mock::client(|_| None).connector.unwrap().connect(address),
            _ => self.0.connect(address),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_bootstrap_server_that_connects_in_time_is_enough() {
    for (bootstrap, connects) in [("down:1,slow:1,mock:1", true), ("down:1,slow:1", false)] {
        let connector = Unreliable(mock::client(metadata).connector.unwrap());
        let client = ClientConfig::new(bootstrap).with_connector(Arc::new(connector));
        let (began, connect_timeout) = (Instant::now(), client.connect_timeout);
        match Admin::new(client).await {
            Ok(_) => assert!(connects),
            Err(Error::NoBroker {
                addresses,
                last,
                kind,
            }) => {
                assert_eq!(kind, Some(crate::ErrorKind::Refused));
                assert_eq!(addresses, "down:1, slow:1");
                assert!(last.contains("refused; at slow:1, no response"), "{last}");
            }
            Err(error) => panic!("{error}"),
        }
        assert_eq!(began.elapsed(), connect_timeout);
    }
}

#[tokio::test(start_paused = true)]
async fn the_next_broker_is_asked_if_one_connects_but_serves_no_metadata() {
    let connector = Unreliable(mock::client(metadata).connector.unwrap());
    let client = ClientConfig::new("closing:1,down:1,mock:1").with_connector(Arc::new(connector));
    Admin::new(client).await.expect("the last server responds");
}

#[tokio::test(start_paused = true)]
async fn a_metadata_request_is_repeated_after_the_metadata_timeout() {
    let requests = AtomicUsize::new(0);
    let client = mock::client(
        move |incoming| match requests.fetch_add(1, Ordering::Relaxed) {
            1 => Some(mock::never()),
            _ => metadata(incoming),
        },
    );
    let metadata_timeout = client.metadata_timeout;
    let admin = Admin::new(client).await.unwrap();
    let began = Instant::now();
    assert_eq!(admin.list_topics().await.unwrap().len(), 1);
    assert_eq!(began.elapsed(), metadata_timeout);
}

#[tokio::test(start_paused = true)]
async fn a_call_ends_at_the_first_limit_that_it_reaches() {
    let policy = || RetryPolicy::fixed(2 * SECOND).with_jitter(0.0);
    for (policy, expected) in [
        (policy(), 5),
        (policy().with_time(60 * SECOND), 5),
        (policy().with_time(3 * SECOND), 2),
        (policy().with_tries(3), 3),
    ] {
        let attempts = Arc::new(AtomicUsize::new(0));
        let counted = attempts.clone();
        let client = mock::client(move |incoming| {
            let reject = |_: DescribeClusterRequest| {
                counted.fetch_add(1, Ordering::Relaxed);
                DescribeClusterResponse::default().with_error_code(ErrorCode::NOT_CONTROLLER.0)
            };
            incoming.with(reject).or_else(|| metadata(incoming))
        });
        let client = client.with_call_timeout(9 * SECOND).with_retry(policy);
        let admin = Admin::new(client).await.unwrap();
        admin.describe_cluster().await.unwrap_err();
        assert_eq!(attempts.load(Ordering::Relaxed), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_response_above_the_size_limit_is_an_error() {
    for (response_bytes_max, fits) in [(4 << 10, false), (64 << 10, true)] {
        let mut client = mock::client(metadata);
        client.response_bytes_max = response_bytes_max;
        assert_eq!(Admin::new(client).await.is_ok(), fits);
    }
}

/// Records after how many seconds each wait is reported.
#[derive(Debug, Default)]
struct Waits(parking_lot::Mutex<Vec<u64>>);

impl WaitHook for Waits {
    fn waits(&self, waited: Duration, _: &Error) {
        self.0.lock().push(waited.as_secs());
    }
}

#[tokio::test(start_paused = true)]
async fn the_wait_hook_is_notified_of_every_failure_after_three_seconds() {
    let (waits, policy) = (Arc::new(Waits::default()), RetryPolicy::fixed(SECOND));
    let client = mock::client(metadata)
        .with_call_timeout(60 * SECOND)
        .with_retry(policy.with_jitter(0.0).with_tries(7))
        .with_wait_hook(waits.clone());
    let admin = Admin::new(client).await.unwrap();
    admin.describe_cluster().await.unwrap_err();
    assert_eq!(*waits.0.lock(), [3, 4, 5]);
}
