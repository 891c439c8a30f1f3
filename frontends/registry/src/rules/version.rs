//! Finds the version that a request names.

use crate::error::{ApiError, Code, Result};
use crate::store::{State, Version};

/// A version number in a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    Latest,
    Number(i32),
}

impl Selector {
    pub fn parse(text: &str) -> Result<Selector> {
        match text.trim().parse() {
            Ok(number @ 1..) => Ok(Selector::Number(number)),
            Ok(-1) => Ok(Selector::Latest),
            _ if text.trim().eq_ignore_ascii_case("latest") => Ok(Selector::Latest),
            _ => Err(Code::InvalidVersion.error(format!(
                "The specified version '{text}' is not a valid version id. Allowed values are \
                 between [1, 2^31-1] and the string \"latest\""
            ))),
        }
    }

    /// The selected version and its number. Soft-deleted versions count only `with_deleted`.
    pub fn find(self, state: &State, subject: &str, with_deleted: bool) -> Result<(i32, Version)> {
        let is_visible = |version: &Version| with_deleted || !version.is_deleted;
        let mut all = state.versions(subject).into_iter().flatten();
        let latest = all.rfind(|(_, version)| is_visible(version));
        let latest = latest.ok_or_else(|| ApiError::subject_not_found(subject))?;
        let number = match self {
            Selector::Latest => *latest.0,
            Selector::Number(number) => number,
        };
        match state.version(subject, number) {
            Some(version) if is_visible(version) => Ok((number, version.clone())),
            _ => Err(Code::VersionNotFound.error(format!("Version {number} not found."))),
        }
    }
}
