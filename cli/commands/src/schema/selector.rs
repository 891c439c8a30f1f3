//! The argument `SUBJECT[:VERSION]`, and suggestions for an unknown subject.

use crate::topic::names::similar;
use anyhow::anyhow;
use std::str::FromStr;
use tidelog_client::schemas::{Deleted, Error, Registry, Version, codes};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Selector {
    pub subject: String,
    pub version: Option<Version>,
}

impl Selector {
    pub(crate) fn or_latest(&self) -> Version {
        self.version.unwrap_or(Version::Latest)
    }
}

/// A colon belongs to the subject unless a number or `latest` follows it.
impl FromStr for Selector {
    type Err = String;

    fn from_str(text: &str) -> Result<Selector, String> {
        let is_number = |text: &str| {
            let digits = text.strip_prefix('-').unwrap_or(text);
            digits.bytes().all(|byte| byte.is_ascii_digit())
        };
        let (subject, version) = match text.rsplit_once(':') {
            Some((subject, "latest")) => (subject, Some(Version::Latest)),
            // This includes an empty version, as from an unset shell variable.
            Some((subject, number)) if is_number(number) => match number.parse() {
                Ok(number @ 1..) => (subject, Some(Version::Number(number))),
                _ => return Err("a version is a number from 1, or `latest`".to_owned()),
            },
            _ => (text, None),
        };
        if subject.is_empty() {
            return Err("the subject is empty".to_owned());
        }
        Ok(Selector {
            subject: subject.to_owned(),
            version,
        })
    }
}

/// Explains an unknown-subject error. Other errors are unchanged.
pub(crate) async fn suggest(registry: &Registry, subject: &str, error: Error) -> anyhow::Error {
    if error.code() != Some(codes::SUBJECT_NOT_FOUND) {
        return error.into();
    }
    let known = registry
        .subjects(Deleted::Exclude)
        .await
        .unwrap_or_default();
    let known: Vec<&str> = known.iter().map(String::as_str).collect();
    let of_topic = format!("{subject}-value");
    let of_topic = known.iter().copied().find(|name| *name == of_topic);
    match of_topic.or_else(|| similar(subject, &known)) {
        Some(similar) => anyhow!("subject {subject:?} does not exist; did you mean {similar:?}?"),
        None => anyhow!(
            "subject {subject:?} does not exist; `tidelog schema list` shows the existing subjects"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_follows_the_last_colon() {
        for (text, subject, version) in [
            ("a", "a", None),
            ("a:2", "a", Some(Version::Number(2))),
            ("urn:a", "urn:a", None),
            ("a:1:latest", "a:1", Some(Version::Latest)),
        ] {
            let selector: Selector = text.parse().unwrap();
            assert_eq!((&*selector.subject, selector.version), (subject, version));
        }
        for wrong in ["", ":1", "a:", "a:0", "a:-1", "a:99999999999"] {
            wrong.parse::<Selector>().unwrap_err();
        }
    }
}
