//! Throttles clients that exceed their quotas. The response is sent immediately with the throttle
//! time, and the connection is not read for that long. Other connections of the same client are
//! unaffected, so a throttled producer does not delay the heartbeats of the client's consumers.

use super::api::table::Api;
use super::wire::reply::{Answer, Head};
use super::wire::throttle;
use crate::quotas::Bill;
use kafka_protocol::messages::ApiKey;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Charges a request to its client's quotas and sets the throttle time in the response. `bytes` is
/// the request's size, and `start_time` the time spent starting it.
pub fn billed(
    mut answer: Answer,
    bill: Arc<Bill>,
    (api, head): (&'static Api, Head),
    (bytes, begun_in): (usize, Duration),
) -> Answer {
    if api.key == ApiKey::Produce as i16 {
        bill.produce(bytes);
    }
    let counts_work = throttle::is_told(api) && bill.counts_work();
    Box::pin(async move {
        let mut reply = if counts_work {
            let mut worked = begun_in;
            let reply = poll_fn(|context| {
                let began = std::time::Instant::now();
                let polled = answer.as_mut().poll(context);
                worked += began.elapsed();
                polled
            });
            let reply = reply.await?;
            // As in Kafka, a request without a response is free.
            if reply.is_some() {
                bill.work(worked);
            }
            reply
        } else {
            answer.await?
        };
        if let (Some(reply), pause_ms @ 1..) = (&mut reply, bill.pause_ms()) {
            throttle::tell(reply, api, head.version, pause_ms);
        }
        Ok(reply)
    })
}

/// The time until which a connection is not read.
pub struct Pause {
    opened: Instant,
    /// Milliseconds after `opened`, or 0 if the connection was never throttled.
    ends_ms: AtomicU64,
}

impl Default for Pause {
    fn default() -> Self {
        Pause {
            opened: Instant::now(),
            ends_ms: AtomicU64::new(0),
        }
    }
}

impl Pause {
    /// Throttles the connection for the time that a request's usage requires, unless it is already
    /// throttled for longer.
    pub fn extend(&self, bill: Option<&Bill>) {
        if let Some(pause_ms @ 1..) = bill.map(Bill::pause_ms) {
            let now_ms = self.opened.elapsed().as_millis() as u64;
            self.ends_ms.fetch_max(now_ms + pause_ms, Ordering::Relaxed);
        }
    }

    /// Waits until the throttle time is over.
    pub async fn over(&self) {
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
