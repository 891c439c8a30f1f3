//! Names a lost majority as the cause of a command's failure, and the remedy.

use crate::cluster::diagnosis;
use anyhow::Error;
use tidelog_client::{Admin, ClientConfig, ErrorKind, RetryPolicy};
use tokio::time::timeout;

/// How brokers report the cause, to Kafka's clients and over HTTP.
const SIGNS: [&str; 2] = ["reaches no majority", "no majority of the metadata"];
/// How commands fail if the cause has not reached them.
const SYMPTOMS: [&str; 4] = [
    "the output is incomplete",
    "because the metadata quorum has no leader",
    "NotLeaderOrFollower",
    "CoordinatorNotAvailable",
];
const REMEDY: &str = "start the other brokers, or see docs/runbooks/lost-majority.md";

fn is_named(message: &str) -> bool {
    SIGNS.iter().any(|sign| message.contains(sign))
}

/// The remedy, if the error names the cause.
pub fn remedy(error: &Error) -> Option<&'static str> {
    is_named(&format!("{error:#}")).then_some(REMEDY)
}

/// Why the cluster has no controller; `None` if it has one.
///
/// # Errors
/// Fails if no broker can be asked.
pub async fn quorum_error(config: ClientConfig) -> tidelog_client::Result<Option<String>> {
    match Admin::new(config.with_retry(RetryPolicy::never())).await {
        Ok(admin) => Ok(diagnosis::quorum(&admin).await.err()),
        Err(error) if error.kind() == Some(ErrorKind::NoMajority) => Ok(Some(error.to_string())),
        Err(error) => Err(error),
    }
}

/// Whether the error is worth asking the cluster about its majority.
pub fn may_explain(error: &Error) -> bool {
    let client = error.downcast_ref::<tidelog_client::Error>();
    let message = format!("{error:#}");
    matches!(client, Some(tidelog_client::Error::Timeout { .. }))
        || SYMPTOMS.iter().any(|symptom| message.contains(symptom))
}

/// Adds the cause to an error that lacks it, if the cluster reports that it has no majority.
pub async fn explain(error: Error, mut config: ClientConfig) -> Error {
    if remedy(&error).is_some() {
        return error;
    }
    config.wait_hook = None;
    match timeout(diagnosis::REQUEST_TIMEOUT, quorum_error(config)).await {
        Ok(Ok(Some(cause))) if is_named(&cause) => Error::msg(format!("{error:#}; {cause}")),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_symptom_of_an_outage_is_investigated() {
        let refused = Error::msg("not served (NotLeaderOrFollower)").context("back up");
        assert!(may_explain(&refused));
        assert!(!may_explain(&Error::msg("the topic does not exist")));
    }
}
