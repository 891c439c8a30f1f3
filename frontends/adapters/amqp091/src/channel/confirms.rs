//! Tracks the publishes of a channel that are not committed yet, for publisher confirms.

use futures_util::future::BoxFuture;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll};
use tidelog_messaging::Result;

const PENDING_MAX: usize = 1 << 17;

/// The result of consecutive publishes. A failure always stands for a single publish.
#[derive(Debug, PartialEq)]
pub struct Resolved {
    /// The sequence number of the last of these publishes, or 0 if the client expects no confirm.
    pub tag: u64,
    pub count: usize,
    pub result: Result<()>,
}

/// The pending publishes of a channel. They are confirmed in order, so that one frame can confirm
/// many of them.
#[derive(Default)]
pub struct Confirms {
    /// The sequence number of the latest publish. It is `None` until the client sends
    /// `confirm.select`.
    last_tag: Option<u64>,
    pending: VecDeque<(u64, BoxFuture<'static, Result<()>>)>,
}

impl Confirms {
    pub fn select(&mut self) {
        self.last_tag.get_or_insert(0);
    }

    pub fn is_selected(&self) -> bool {
        self.last_tag.is_some()
    }

    pub fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Returns whether the channel must wait before it publishes more. The core bounds the bytes in
    /// flight, but not the number of results that wait behind those of one slow queue.
    pub fn is_full(&self) -> bool {
        self.pending.len() >= PENDING_MAX
    }

    pub fn unconfirmed(&self) -> usize {
        self.last_tag.map_or(0, |_| self.pending.len())
    }

    pub fn push(&mut self, committed: BoxFuture<'static, Result<()>>) {
        self.last_tag = self.last_tag.map(|tag| tag + 1);
        self.pending
            .push_back((self.last_tag.unwrap_or(0), committed));
    }

    /// Waits for the result of the oldest publishes. Cancelling the future loses no result.
    pub async fn resolved(&mut self) -> Resolved {
        poll_fn(|cx| self.poll(cx)).await
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Resolved> {
        let mut resolved = Resolved {
            tag: 0,
            count: 0,
            result: Ok(()),
        };
        while let Some((tag, committed)) = self.pending.front_mut() {
            match committed.as_mut().poll(cx) {
                Poll::Pending => break,
                Poll::Ready(Err(error)) if resolved.count > 0 => {
                    *committed = Box::pin(std::future::ready(Err(error)));
                    break;
                }
                Poll::Ready(result) => resolved.result = result,
            }
            resolved.tag = *tag;
            resolved.count += 1;
            self.pending.pop_front();
            if resolved.result.is_err() {
                break;
            }
        }
        match resolved.count {
            0 => Poll::Pending,
            _ => Poll::Ready(resolved),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use std::future::{pending, ready};
    use tidelog_messaging::Error;

    #[test]
    fn successes_are_combined_up_to_a_failure_or_a_pending_publish() {
        let mut confirms = Confirms::default();
        confirms.push(ready(Ok(())).boxed());
        confirms.select();
        let full = || Err(Error::Overflow("q".to_owned()));
        for result in [Ok(()), Ok(()), full(), full(), Ok(())] {
            confirms.push(ready(result).boxed());
        }
        confirms.push(pending().boxed());
        confirms.push(ready(Ok(())).boxed());
        let all = std::iter::from_fn(|| confirms.resolved().now_or_never());
        let all: Vec<_> = all.map(|r| (r.tag, r.count, r.result.is_ok())).collect();
        assert_eq!(
            all,
            [(2, 3, true), (3, 1, false), (4, 1, false), (5, 1, true)]
        );
    }
}
