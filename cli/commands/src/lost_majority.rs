//! Names a lost majority as the cause of a command's failure, and the remedy.

use crate::cluster::diagnosis;
use anyhow::Error;
use std::fmt;
use tidelog_client::{Admin, ClientConfig, ErrorCode, ErrorKind, RetryPolicy};
use tidelog_values::sentences::names_lost_majority;
use tokio::time::timeout;

const REMEDY: &str = "start the other brokers, or see docs/runbooks/lost-majority.md";

/// The failure of a command that a lost majority may explain, such as an incomplete output.
#[derive(Debug)]
pub struct Symptom(pub String);

impl fmt::Display for Symptom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Symptom {}

/// Whether a broker has refused to act as a leader or a coordinator, without saying why.
pub fn is_unserved(error: &tidelog_client::Error) -> bool {
    let codes = [
        ErrorCode::NOT_LEADER_OR_FOLLOWER,
        ErrorCode::NOT_COORDINATOR,
        ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ];
    error.code().is_some_and(|code| codes.contains(&code))
        && !names_lost_majority(&error.to_string())
}

/// The remedy, if the error names the cause.
pub fn remedy(error: &Error) -> Option<&'static str> {
    names_lost_majority(&format!("{error:#}")).then_some(REMEDY)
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
    error.chain().any(|cause| match cause.downcast_ref() {
        Some(tidelog_client::Error::Timeout { .. }) => true,
        Some(other) => is_unserved(other),
        None => cause.is::<Symptom>(),
    })
}

/// Adds the cause to an error that lacks it, if the cluster reports that it has no majority.
pub async fn explain(error: Error, mut config: ClientConfig) -> Error {
    if remedy(&error).is_some() {
        return error;
    }
    config.wait_hook = None;
    match timeout(diagnosis::REQUEST_TIMEOUT, quorum_error(config)).await {
        Ok(Ok(Some(cause))) if names_lost_majority(&cause) => {
            Error::msg(format!("{error:#}; {cause}"))
        }
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_symptom_of_an_outage_is_investigated() {
        let refused = Error::new(tidelog_client::Error::Broker {
            what: "any words".to_owned(),
            code: ErrorCode::NOT_LEADER_OR_FOLLOWER,
            message: None,
        });
        assert!(may_explain(&refused.context("back up")));
        assert!(may_explain(&Symptom("any words".to_owned()).into()));
        assert!(!may_explain(&Error::msg(
            "topic NotLeaderOrFollower does not exist"
        )));
    }
}
