//! Waiting for a condition with a deadline.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// The interval between checks of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Calls `attempt` until it returns `Some`. An error does not end the wait, so assert on the result
/// what must hold for every attempt.
///
/// # Errors
/// Fails after `limit`, with the error of the last attempt, if any.
pub async fn until<T>(
    what: &str,
    limit: Duration,
    mut attempt: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let started = Instant::now();
    loop {
        let last_error = match tokio::time::timeout(limit, attempt()).await {
            Ok(Ok(Some(value))) => return Ok(value),
            Ok(Ok(None)) => None,
            Ok(Err(error)) => Some(error),
            Err(_) => Some(anyhow::anyhow!("the attempt itself timed out")),
        };
        if started.elapsed() >= limit {
            match last_error {
                Some(error) => {
                    bail!("timed out after {limit:?} waiting for: {what}; last error: {error:#}")
                }
                None => bail!("timed out after {limit:?} waiting for: {what}"),
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
