//! Throttles clients that exceed their quotas. The response is sent immediately with the throttle
//! time, and the connection is not read for that long. Other connections of the same client are
//! unaffected, so a throttled producer does not delay the heartbeats of the client's consumers.

use super::api::table::Api;
use super::wire::response::{Head, ResponseFuture};
use super::wire::throttle;
use kafka_protocol::messages::ApiKey;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tidelog_broker_cluster::quotas::RequestUsage;
use tokio::time::{Instant, sleep_until};

/// Charges a request to its client's quotas and sets the throttle time in the response. `bytes` is
/// the request's size, and `start_time` the time spent starting it.
pub fn with_quota(
    mut response: ResponseFuture,
    usage: Arc<RequestUsage>,
    (api, head): (&'static Api, Head),
    (bytes, start_time): (usize, Duration),
) -> ResponseFuture {
    if api.key == ApiKey::Produce as i16 {
        usage.record_produce(bytes);
    }
    let counts_work = throttle::has_throttle_time(api) && usage.tracks_request_time();
    Box::pin(async move {
        let mut reply = if counts_work {
            let mut worked = start_time;
            let reply = poll_fn(|context| {
                let began = std::time::Instant::now();
                let polled = response.as_mut().poll(context);
                worked += began.elapsed();
                polled
            });
            let reply = reply.await?;
            // As in Kafka, a request without a response is free.
            if reply.is_some() {
                usage.record_request_time(worked);
            }
            reply
        } else {
            response.await?
        };
        if let (Some(reply), throttle_ms @ 1..) = (&mut reply, usage.throttle_ms()) {
            throttle::set_throttle_time(reply, api, head.version, throttle_ms);
        }
        Ok(reply)
    })
}

/// The time until which a connection is not read.
pub struct ConnectionThrottle {
    opened: Instant,
    /// Milliseconds after `opened`, or 0 if the connection was never throttled.
    ends_ms: AtomicU64,
}

impl Default for ConnectionThrottle {
    fn default() -> Self {
        ConnectionThrottle {
            opened: Instant::now(),
            ends_ms: AtomicU64::new(0),
        }
    }
}

impl ConnectionThrottle {
    /// Throttles the connection for the time that a request's usage requires, unless it is already
    /// throttled for longer.
    pub fn extend(&self, usage: Option<&RequestUsage>) {
        if let Some(throttle_ms @ 1..) = usage.map(RequestUsage::throttle_ms) {
            let now_ms = self.opened.elapsed().as_millis() as u64;
            self.ends_ms
                .fetch_max(now_ms + throttle_ms, Ordering::Relaxed);
        }
    }

    /// Waits until the throttle time is over.
    pub async fn wait(&self) {
        let mut ends_ms = 0;
        loop {
            let last_ms = std::mem::replace(&mut ends_ms, self.ends_ms.load(Ordering::Relaxed));
            if ends_ms == last_ms {
                return;
            }
            sleep_until(self.opened + Duration::from_millis(ends_ms)).await;
        }
    }
}
