//! Handles the entries of a request, such as its groups or topics, within bounded memory.
//!
//! The limits of a request bound a response that has a fixed size for each entry. Where an entry's
//! result depends on the cluster's state, such as the members of a group, the handler has to
//! measure results as it goes.

use super::context::RequestContext;
use futures_util::future::join_all;
use std::collections::HashSet;
use std::hash::Hash;
use tidelog_broker_cluster::connections::limits::{Exceeded, RESPONSE_BYTES_MAX};

/// The most entries that are handled concurrently. Each one's future takes kilobytes.
pub const CONCURRENT_MAX: usize = 10_000;
/// A response takes up to this many times its encoded size while it consists of structs.
const DECODED_GROWTH: usize = 5;

/// The size of a response that is being built.
pub struct ResponseSize<'a> {
    context: &'a RequestContext,
    bytes: usize,
}

impl ResponseSize<'_> {
    pub fn new(context: &RequestContext) -> ResponseSize<'_> {
        ResponseSize { context, bytes: 0 }
    }

    /// Counts a part of the response by its encoded size.
    ///
    /// # Errors
    /// Fails if the response becomes too large, or there is no memory for it.
    pub fn add(&mut self, bytes: usize) -> Result<(), Exceeded> {
        self.bytes += bytes;
        if self.bytes > RESPONSE_BYTES_MAX {
            return Err(Exceeded::Response);
        }
        (self.context.connection).charge_response(self.bytes * DECODED_GROWTH)
    }
}

/// The results of `handle` for all entries, in order.
pub async fn handle_all<T, F: Future>(entries: Vec<T>, handle: impl Fn(T) -> F) -> Vec<F::Output> {
    if entries.len() <= CONCURRENT_MAX {
        return join_all(entries.into_iter().map(handle)).await;
    }
    let mut results = Vec::with_capacity(entries.len());
    let mut entries = entries.into_iter();
    while entries.len() > 0 {
        let batch = entries.by_ref().take(CONCURRENT_MAX);
        results.extend(join_all(batch.map(&handle)).await);
    }
    results
}

/// As [`handle_all`], for results of any size. Entries with the same `key` are not handled
/// concurrently, so results that are not measured yet never hold the same state twice.
///
/// # Errors
/// Those of [`ResponseSize::add`] and of `encoded_size`.
pub async fn describe_all<T, K: Eq + Hash, F: Future>(
    context: &RequestContext,
    entries: Vec<T>,
    key: impl Fn(&T) -> K,
    describe: impl Fn(T) -> F,
    encoded_size: impl Fn(&F::Output) -> anyhow::Result<usize>,
) -> anyhow::Result<Vec<F::Output>> {
    let mut size = ResponseSize::new(context);
    let mut results = Vec::with_capacity(entries.len());
    let mut entries = entries.into_iter().peekable();
    while entries.peek().is_some() {
        let (mut keys, mut batch) = (HashSet::new(), Vec::new());
        while batch.len() < CONCURRENT_MAX
            && let Some(entry) = entries.next_if(|entry| keys.insert(key(entry)))
        {
            batch.push(describe(entry));
        }
        for result in join_all(batch).await {
            size.add(encoded_size(&result)?)?;
            results.push(result);
        }
    }
    Ok(results)
}
