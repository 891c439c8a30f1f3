//! Combines the completions of a link's messages.
//!
//! Azure's SDKs complete each message with a frame of its own. Each call to a partition's leader
//! costs a commit, so the completions that arrive during one call share the next.

use crate::error::{Fault, Result};
use crate::node::Settled;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, Shared};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How long completions wait for the previous call. Their locks run meanwhile, and during an outage the
/// timeouts of the two calls would add up.
const TURN_WAIT_MAX: Duration = Duration::from_millis(100);

/// The rejections of a call, by the index of their token.
type Rejections = Result<Arc<BTreeMap<usize, Fault>>>;

struct Call<T> {
    /// Emptied when the call begins.
    tokens: Arc<Mutex<Vec<T>>>,
    result: Shared<BoxFuture<'static, Rejections>>,
}

/// The completions for one partition, whose calls take turns.
pub struct Completions<T> {
    last: Option<Call<T>>,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl<T> Default for Completions<T> {
    fn default() -> Completions<T> {
        Completions {
            last: None,
            turn: Arc::default(),
        }
    }
}

impl<T: Send + 'static> Completions<T> {
    /// Returns the outcome for this token alone. `complete` is used only if no call is waiting yet.
    pub fn add(
        &mut self,
        token: T,
        complete: impl FnOnce(Vec<T>) -> Settled + Send + 'static,
    ) -> Settled {
        if let Some(call) = &self.last {
            let mut tokens = call.tokens.lock();
            if !tokens.is_empty() {
                tokens.push(token);
                return call.outcome_of(tokens.len() - 1);
            }
        }
        let tokens = Arc::new(Mutex::new(vec![token]));
        let (turn, waiting) = (self.turn.clone(), tokens.clone());
        let result = async move {
            let _turn = timeout(TURN_WAIT_MAX, turn.lock()).await;
            let tokens = std::mem::take(&mut *waiting.lock());
            let rejections = complete(tokens).await;
            rejections.map(|all| Arc::new(BTreeMap::from_iter(all)))
        };
        let result = result.boxed().shared();
        self.last.insert(Call { tokens, result }).outcome_of(0)
    }
}

impl<T> Call<T> {
    fn outcome_of(&self, index: usize) -> Settled {
        let own = move |rejections: Rejections| {
            let fault = rejections?.get(&index).cloned();
            Ok(Vec::from_iter(fault.map(|fault| (0, fault))))
        };
        self.result.clone().map(own).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::{INTERNAL_ERROR, NOT_FOUND, fault};
    use tokio::sync::oneshot;

    type Reply = oneshot::Sender<Result<Vec<(usize, Fault)>>>;

    #[tokio::test]
    async fn the_completions_during_one_call_share_the_next_and_keep_their_own_outcomes() {
        let calls = Arc::new(Mutex::new(Vec::<(Vec<u32>, Reply)>::new()));
        let mut completions = Completions::<u32>::default();
        let mut add = |token: u32| {
            let calls = calls.clone();
            let mut settled = completions.add(token, move |tokens| {
                let (reply, replied) = oneshot::channel();
                calls.lock().push((tokens, reply));
                replied.map(|result| result.unwrap()).boxed()
            });
            assert!((&mut settled).now_or_never().is_none());
            settled
        };
        let reply = |expected: &[u32], result: Result<Vec<(usize, Fault)>>| {
            let (tokens, reply) = calls.lock().pop().unwrap();
            assert!(calls.lock().is_empty());
            assert_eq!(tokens, expected);
            reply.send(result).unwrap();
        };
        let (first, mut second, third) = (add(1), add(2), add(3));
        let (unknown, lost) = (fault(INTERNAL_ERROR, "timeout"), fault(NOT_FOUND, "lost"));
        reply(&[1], Err(unknown.clone()));
        assert_eq!(first.now_or_never(), Some(Err(unknown)));
        assert!((&mut second).now_or_never().is_none());
        reply(&[2, 3], Ok(vec![(1, lost.clone())]));
        assert_eq!(second.now_or_never(), Some(Ok(Vec::new())));
        assert_eq!(third.now_or_never(), Some(Ok(vec![(0, lost)])));
    }
}
