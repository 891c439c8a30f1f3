//! One run of a program, in which one of its calls is cancelled at one point.

use std::cell::Cell;
use std::fmt;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tidelog_client::{Admin, ClientConfig, Consumer, ConsumerConfig, GroupConfig, Result};

/// A call that has not completed after this many polls is not cancelled at later points.
pub const POLLS_MAX: u32 = 50;

pub struct Case {
    /// For the checks; its calls are never cancelled.
    pub admin: Admin,
    pub client: ClientConfig,
    is_classic: bool,
    call: &'static str,
    /// Point 0 is before the first poll. Point `2n - 1` directly follows poll `n`, and point `2n` is
    /// at the next wake-up, when a response may have arrived that the call has not seen.
    point: u32,
    /// Whether the previous invocation was cancelled. The next one then completes, so that the program
    /// makes progress.
    was_cancelled: Cell<bool>,
    has_cancelled: Cell<bool>,
}

impl Case {
    pub fn first(call: &'static str, admin: Admin, client: ClientConfig, is_classic: bool) -> Case {
        Case {
            admin,
            client,
            is_classic,
            call,
            point: 0,
            was_cancelled: Cell::new(false),
            has_cancelled: Cell::new(false),
        }
    }

    pub fn next(self) -> Case {
        Case {
            point: self.point + 1,
            ..Case::first(self.call, self.admin, self.client, self.is_classic)
        }
    }

    /// The number of polls before the cancellation.
    pub fn polls(&self) -> u32 {
        self.point.div_ceil(2)
    }

    pub fn cancels(&self, call: &str) -> bool {
        self.call == call
    }

    pub fn has_cancelled(&self) -> bool {
        self.has_cancelled.get()
    }

    /// Chooses between two ways for a program to continue, in turn for each kind of point.
    pub fn alternates(&self) -> bool {
        self.polls() % 2 == 1
    }

    /// A name that all cases of this call share.
    pub fn call_name(&self) -> String {
        self.call.replace("::", ".")
    }

    /// A name for the groups and records of this case.
    pub fn name(&self) -> String {
        format!("{}.{}", self.call_name(), self.point)
    }

    /// Awaits an invocation of `call`. Returns `None` if it was cancelled.
    pub async fn call<T>(&self, call: &str, future: impl Future<Output = T>) -> Option<T> {
        if !self.cancels(call) || self.was_cancelled.take() {
            return Some(future.await);
        }
        let (mut future, mut polls) = (pin!(future), 0);
        let result = poll_fn(|context| {
            if polls == self.polls() {
                return Poll::Ready(None);
            }
            polls += 1;
            match future.as_mut().poll(context) {
                Poll::Pending if polls == self.polls() && self.point % 2 == 1 => Poll::Ready(None),
                polled => polled.map(Some),
            }
        });
        let result = result.await;
        self.was_cancelled.set(result.is_none());
        self.has_cancelled
            .set(self.has_cancelled() || result.is_none());
        result
    }

    /// Invokes `call` until it is not cancelled.
    pub async fn repeat<T>(&self, call: &str, mut invoke: impl AsyncFnMut() -> T) -> T {
        loop {
            if let Some(result) = self.call(call, invoke()).await {
                return result;
            }
        }
    }

    /// Creates a consumer for the group of this case.
    pub async fn consumer(
        &self,
        auto_commit: Option<Duration>,
        config: ConsumerConfig,
    ) -> Result<Consumer> {
        let mut group = GroupConfig::new(self.name()).with_auto_commit(auto_commit);
        group.heartbeat_interval = Duration::from_millis(20);
        let group = if self.is_classic {
            group
        } else {
            group.assigned_by_broker()
        };
        let mut config = config
            .with_group(group)
            .with_wait_max(Duration::from_millis(50));
        // Each response has a single batch of a partition.
        config.partition_bytes_max = 1;
        let create = async || Consumer::new(self.client.clone(), config.clone()).await;
        self.repeat("Consumer::new", create).await
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when = if self.point % 2 == 1 {
            "directly"
        } else {
            "at the wake-up"
        };
        write!(
            f,
            "{} cancelled {when} after {} polls",
            self.call,
            self.polls()
        )
    }
}
