//! A timeout that stands still while a name is being resolved.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, sleep};

tokio::task_local! {
    /// The current poll of the innermost [`timeout`] has found a lookup pending.
    static IS_RESOLVING: Cell<bool>;
}

/// Runs `future` for at most `limit`, plus the time for which it waits for this crate's lookups. Those
/// have a limit of their own.
///
/// # Errors
/// [`io::ErrorKind::TimedOut`] if the time is over.
pub fn timeout<F: Future>(
    limit: Duration,
    future: F,
) -> impl Future<Output = io::Result<F::Output>> {
    let mut future = Box::pin(future);
    let mut deadline = Box::pin(sleep(limit));
    let mut paused_at: Option<Instant> = None;
    let limited = poll_fn(move |context| {
        if let Poll::Ready(output) = future.as_mut().poll(context) {
            return Poll::Ready(Ok(output));
        }
        if IS_RESOLVING.with(Cell::take) {
            paused_at.get_or_insert_with(Instant::now);
            return Poll::Pending;
        }
        if let Some(paused_at) = paused_at.take() {
            let later = deadline.deadline() + paused_at.elapsed();
            deadline.as_mut().reset(later);
        }
        let expired = deadline.as_mut().poll(context);
        expired.map(|()| Err(io::ErrorKind::TimedOut.into()))
    });
    IS_RESOLVING.scope(Cell::new(false), limited)
}

/// Stops the clock of an enclosing [`timeout`] while `lookup` is pending.
pub async fn uncounted<F: Future>(lookup: F) -> F::Output {
    let mut lookup = pin!(lookup);
    poll_fn(|context| {
        let polled = lookup.as_mut().poll(context);
        let _ = IS_RESOLVING.try_with(|is_resolving| is_resolving.set(polled.is_pending()));
        polled
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_the_time_outside_lookups_counts() {
        let seconds = Duration::from_secs;
        for (after, is_in_time) in [(2, true), (4, false)] {
            let connecting = async {
                sleep(seconds(2)).await;
                uncounted(sleep(seconds(10))).await;
                sleep(seconds(after)).await;
            };
            assert_eq!(timeout(seconds(5), connecting).await.is_ok(), is_in_time);
        }
    }
}
