//! Takes the credentials from a file in the format of `~/.aws/credentials`. The file is read for each
//! request, so the program that renews it need not notify the broker.

use crate::cloud::error::Failure;
use crate::config::CREDENTIALS_FILE;
use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long the last credentials stand in for an unusable file, which does not say when they expire.
const GRACE_PERIOD: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub struct CredentialsFile {
    path: PathBuf,
    profile: String,
    last: Mutex<Option<LastRead>>,
}

#[derive(Debug)]
struct LastRead {
    credential: Arc<AwsCredential>,
    failing_since: Option<Instant>,
}

impl CredentialsFile {
    pub fn new(path: PathBuf, profile: String) -> CredentialsFile {
        CredentialsFile {
            path,
            profile,
            last: Mutex::new(None),
        }
    }

    fn remember(&self, credential: AwsCredential) -> Arc<AwsCredential> {
        let credential = Arc::new(credential);
        *self.last.lock() = Some(LastRead {
            credential: credential.clone(),
            failing_since: None,
        });
        credential
    }

    fn within_grace_period(&self) -> Option<Arc<AwsCredential>> {
        let mut last = self.last.lock();
        let last = last.as_mut()?;
        let since = *last.failing_since.get_or_insert_with(Instant::now);
        (since.elapsed() < GRACE_PERIOD).then(|| last.credential.clone())
    }
}

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let text = tokio::fs::read(&self.path).await;
        let text = text.and_then(|bytes| Ok(tidelog_values::text::decode(&bytes)?));
        let text = text.map_err(|error| error.to_string());
        let parsed = text.and_then(|text| parse(&text, &self.profile));
        let credential = match parsed {
            Ok(credential) => Ok(self.remember(credential)),
            Err(reason) => self.within_grace_period().ok_or(reason),
        };
        credential.map_err(|reason| {
            let path = self.path.display();
            Failure::Credentials(format!("{CREDENTIALS_FILE} {path}: {reason}")).into()
        })
    }
}

/// An error quotes nothing of the file.
fn parse(text: &str, profile: &str) -> Result<AwsCredential, String> {
    let (mut values, mut is_selected) = (BTreeMap::new(), false);
    for line in text.lines() {
        // No key or token contains a character that begins a comment.
        let line = line.split(['#', ';']).next().unwrap_or_default().trim();
        if let Some(section) = line.strip_prefix('[').and_then(|l| l.strip_suffix(']')) {
            is_selected = section.trim() == profile;
        } else if let Some((name, value)) = line.split_once('=').filter(|_| is_selected) {
            values.insert(name.trim().to_ascii_lowercase(), value.trim());
        }
    }
    let optional = |name: &str| match values.get(name).copied() {
        Some(value) if value.chars().any(char::is_control) => {
            Err(format!("{name} contains control characters"))
        }
        value => Ok(value.filter(|value| !value.is_empty()).map(str::to_owned)),
    };
    let required = |name: &str| {
        optional(name)?.ok_or_else(|| format!("the profile [{profile}] has no {name}"))
    };
    Ok(AwsCredential {
        key_id: required("aws_access_key_id")?,
        secret_key: required("aws_secret_access_key")?,
        token: optional("aws_session_token")?,
    })
}
