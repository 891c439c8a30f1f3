//! Routes a message within a budget of steps. A small amount of work is done inline, and a larger
//! amount on a worker.

use std::sync::Arc;
use tidelog_broker_metadata::metadata::catalog::Catalog;
use tidelog_budget::Account;
use tidelog_messaging::catalog::Queue;
use tidelog_messaging::routing::Origin;
use tidelog_messaging::{Error, Message, Result};

/// The most steps that are taken inline, which is about a millisecond of work.
const INLINE_STEPS_MAX: usize = 20_000;
/// The most steps for one message, which is about a second of work. A million bindings of a headers
/// exchange fit.
const STEPS_MAX: usize = 20_000_000;

/// Returns the queues that the message goes to from an exchange of a namespace.
///
/// # Errors
/// Returns `Invalid` if that takes too many steps.
pub async fn route(
    catalog: &Catalog,
    from: (&str, (&str, Origin)),
    routed: (&[&str], &Message),
    account: &Account,
) -> Result<Vec<Arc<Queue>>> {
    within_steps(account, |steps| catalog.route(from, routed, steps)).await
}

/// Calls `select` with a budget of steps. `select` returns `None` if they do not suffice.
///
/// # Errors
/// Returns `Invalid` if the largest budget does not suffice.
pub async fn within_steps<T: Send>(
    account: &Account,
    select: impl Fn(usize) -> Option<T> + Send + Sync,
) -> Result<T> {
    if let Some(targets) = select(INLINE_STEPS_MAX) {
        return Ok(targets);
    }
    let targets = Box::pin(account.work(|| select(STEPS_MAX))).await;
    targets.ok_or_else(|| {
        Error::Invalid(format!(
            "routing the message takes more than {STEPS_MAX} steps: use fewer or shorter routing \
             keys, or simpler bindings"
        ))
    })
}
