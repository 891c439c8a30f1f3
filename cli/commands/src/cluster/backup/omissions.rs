//! What a backup or a restore leaves out.

use crate::partial::Partial;
use anyhow::Result;
use tidelog_client::{Error, ErrorCode};

/// The errors of a cluster that lacks a feature, or of a user who lacks a permission.
const TOLERATED: [ErrorCode; 4] = [
    ErrorCode::CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode::GROUP_AUTHORIZATION_FAILED,
    ErrorCode::SECURITY_DISABLED,
    ErrorCode::UNSUPPORTED_VERSION,
];

#[derive(Debug, Default)]
pub struct Omissions {
    /// The short names that a report lists, such as `users`.
    pub parts: Vec<String>,
    /// The explanations that [`Omissions::check`] has not seen yet.
    pub reasons: Vec<String>,
}

impl Omissions {
    pub fn add(&mut self, part: &str, reason: impl std::fmt::Display) {
        self.parts.push(part.to_owned());
        self.reasons.push(format!("without {part}: {reason}"));
    }

    /// Turns a lack of permission or support into the omission of `part`.
    pub fn tolerate<T>(&mut self, part: &str, result: Result<T, Error>) -> Result<Option<T>> {
        match result {
            Ok(value) => Ok(Some(value)),
            Err(error)
                if matches!(error, Error::Unsupported { .. })
                    || error.code().is_some_and(|code| TOLERATED.contains(&code)) =>
            {
                self.add(part, error);
                Ok(None)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Fails if anything was omitted since the last call, unless the user accepts that.
    pub fn check(&mut self, partial: Partial, outcome: &str) -> Result<()> {
        partial.check(outcome, &std::mem::take(&mut self.reasons))
    }
}
