//! Polls the response of a heavy request without delaying the other tasks of its thread.
//!
//! [`blocking`] hands those tasks to an idle thread, and starts one if there is none. A request that
//! asks a coordinator about thousands of groups wakes up thousands of times, and on busy processors a
//! hand-over for each would start hundreds of threads before the first of them runs. A request that
//! wakes up often therefore keeps its thread for a while.

use futures_util::FutureExt as _;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};
use tidelog_broker_metadata::blocking::blocking;
use tokio::runtime::{Handle, RuntimeFlavor};

/// The polls after which a request keeps its thread between wake-ups.
const SINGLE_POLLS_MAX: u64 = 16;
/// How long it keeps the thread at a time. Its connection reads nothing meanwhile.
const THREAD_KEPT: Duration = Duration::from_millis(50);

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs `response`, each of whose polls may take long.
pub fn run<F: Future + Unpin>(mut response: F) -> impl Future<Output = F::Output> {
    let mut polls = 0;
    poll_fn(move |context| {
        polls += 1;
        let keeps_thread = polls > SINGLE_POLLS_MAX
            && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        blocking(|| {
            if keeps_thread && let Poll::Ready(output) = poll_for(THREAD_KEPT, &mut response) {
                return Poll::Ready(output);
            }
            response.poll_unpin(context)
        })
    })
}

fn poll_for<F: Future + Unpin>(limit: Duration, future: &mut F) -> Poll<F::Output> {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let began = Instant::now();
    loop {
        let polled = future.poll_unpin(&mut Context::from_waker(&waker));
        match limit.checked_sub(began.elapsed()) {
            Some(left) if polled.is_pending() => thread::park_timeout(left),
            _ => return polled,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn many_wake_ups_need_few_hand_overs() {
        const WAKE_UPS: usize = 2_000;
        let request = tokio::spawn(async {
            let mut response = run(Box::pin(async {
                for _ in 0..WAKE_UPS {
                    tokio::spawn(async {}).await.unwrap();
                }
            }));
            let (mut hand_overs, began) = (0, Instant::now());
            poll_fn(|context| {
                hand_overs += 1;
                response.poll_unpin(context)
            })
            .await;
            (hand_overs, began.elapsed())
        });
        let (hand_overs, elapsed) = request.await.unwrap();
        let periods = elapsed.div_duration_f64(THREAD_KEPT).ceil() as u64;
        assert!(hand_overs <= SINGLE_POLLS_MAX + periods, "{hand_overs}");
    }
}
