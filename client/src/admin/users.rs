//! SCRAM users. Only the salted password is sent to the cluster, never the password itself.

use super::{Admin, text};
use crate::boxed;
use crate::error::{Error, ErrorCode, Result};
use crate::security::{ScramHash, salt};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use tidelog_values::cold::ColdSort as _;

/// The parameters of a stored SCRAM credential, which determine the mechanism that its user can
/// authenticate with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScramCredential {
    /// The mechanism's hash function.
    pub hash: ScramHash,
    /// The iteration count, which sets the cost of each authentication and of each offline password
    /// guess. Kafka accepts 4096 to 16384.
    pub iterations: u32,
}

impl ScramCredential {
    /// Uses the same iteration count as Kafka's tools.
    pub fn new(hash: ScramHash) -> ScramCredential {
        ScramCredential {
            hash,
            iterations: 4096,
        }
    }

    /// Sets [`ScramCredential::iterations`].
    #[must_use]
    pub fn with_iterations(mut self, iterations: u32) -> ScramCredential {
        self.iterations = iterations;
        self
    }
}

/// A user with SCRAM credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScramUser {
    /// The user name, without the `User:` prefix.
    pub name: String,
    /// One credential per mechanism.
    pub credentials: Vec<ScramCredential>,
}

pub(super) fn number(hash: ScramHash) -> i8 {
    match hash {
        ScramHash::Sha256 => 1,
        ScramHash::Sha512 => 2,
    }
}

/// Returns `None` for mechanisms that this client does not support.
pub(super) fn hash(number: i8) -> Option<ScramHash> {
    [ScramHash::Sha256, ScramHash::Sha512]
        .into_iter()
        .find(|hash| self::number(*hash) == number)
}

impl Admin {
    /// Lists the users with SCRAM credentials, sorted by name: all of them, or those in `names`
    /// that exist.
    ///
    /// # Errors
    /// Fails if the cluster rejects the request.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn describe_users(&self, names: Option<&[String]>) -> Result<Vec<ScramUser>> {
        if names.is_some_and(<[String]>::is_empty) {
            return Ok(Vec::new());
        }
        let names = names.unwrap_or_default().iter();
        let users = names.map(|name| UserName::default().with_name(text(name)));
        // An empty list selects all users. So does null, but Apache Kafka never responds when it
        // should reject a request with null.
        let users = Some(users.collect());
        let request = DescribeUserScramCredentialsRequest::default().with_users(users);
        let operation = "list the users";
        let described = self.call_controller(operation, &request, |_, response| {
            Error::check(
                operation,
                response.error_code,
                response.error_message.as_deref(),
            )?;
            let mut users = Vec::new();
            for user in response.results {
                if ErrorCode(user.error_code) == ErrorCode::RESOURCE_NOT_FOUND {
                    continue;
                }
                let operation = format!("look up user {:?}", &*user.user);
                Error::check(operation, user.error_code, user.error_message.as_deref())?;
                let credentials = user.credential_infos.iter().filter_map(|info| {
                    Some(ScramCredential {
                        hash: hash(info.mechanism)?,
                        iterations: info.iterations.try_into().unwrap_or(0),
                    })
                });
                users.push(ScramUser {
                    name: user.user.to_string(),
                    credentials: credentials.collect(),
                });
            }
            users.cold_sort_by(|a, b| a.name.cmp(&b.name));
            Ok(users)
        });
        described.await
    }

    /// Sets or replaces a user's password for one mechanism, creating the user if necessary. Open
    /// connections stay open.
    ///
    /// # Errors
    /// Fails if the cluster rejects the request, for example with
    /// [`ErrorCode::UNACCEPTABLE_CREDENTIAL`].
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn set_password(
        &self,
        user: &str,
        password: &str,
        credential: ScramCredential,
    ) -> Result<()> {
        let ScramCredential { hash, iterations } = credential;
        let (secret, salt_bytes) = (password.to_owned(), uuid::Uuid::new_v4().into_bytes());
        let salting = tokio::task::spawn_blocking(move || {
            salt(hash, secret.as_bytes(), &salt_bytes, iterations)
        });
        let salted = salting.await.map_err(|_| Error::Closed)?;
        let upsertion = ScramCredentialUpsertion::default()
            .with_name(text(user))
            .with_mechanism(number(hash))
            .with_iterations(iterations.try_into().unwrap_or(i32::MAX))
            .with_salt(salt_bytes.to_vec().into())
            .with_salted_password(salted.into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]);
        let operation = format!("set the password of user {user:?}");
        self.alter_user(operation, &request).await
    }

    /// Deletes a user's password for one mechanism. A user without any password cannot
    /// authenticate, and Tidelog brokers close that user's connections.
    ///
    /// # Errors
    /// [`ErrorCode::RESOURCE_NOT_FOUND`] if there is no such password. After a lost connection,
    /// this may mean that an earlier attempt succeeded.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_password(&self, user: &str, hash: ScramHash) -> Result<()> {
        let deletion = ScramCredentialDeletion::default()
            .with_name(text(user))
            .with_mechanism(number(hash));
        let request = AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion]);
        let operation = format!("delete the password of user {user:?}");
        self.alter_user(operation, &request).await
    }

    pub(super) async fn alter_user(
        &self,
        operation: String,
        request: &AlterUserScramCredentialsRequest,
    ) -> Result<()> {
        let altered = self.call_controller("alter the user", request, |_, response| {
            let mut results = response.results.iter();
            results.try_for_each(|result| {
                let message = result.error_message.as_deref();
                Error::check(operation.clone(), result.error_code, message)
            })
        });
        altered.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;
    use kafka_protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
    use kafka_protocol::messages::describe_user_scram_credentials_response::{
        CredentialInfo, DescribeUserScramCredentialsResult,
    };
    use kafka_protocol::messages::{
        AlterUserScramCredentialsResponse, DescribeUserScramCredentialsResponse, MetadataRequest,
    };

    #[tokio::test(start_paused = true)]
    async fn only_the_salted_password_is_sent() {
        let client = mock::client(|incoming| {
            let altered = incoming.with(|request: AlterUserScramCredentialsRequest| {
                let mut result = AlterUserScramCredentialsResult::default();
                if let Some(set) = request.upsertions.first() {
                    assert_eq!((set.mechanism, set.iterations), (2, 5000));
                    let salted = salt(ScramHash::Sha512, b"secret", &set.salt, 5000);
                    assert_eq!((&*set.name, &*set.salted_password), ("ann", &*salted));
                } else {
                    assert_eq!(request.deletions[0].mechanism, 1);
                    result.error_code = 91;
                }
                AlterUserScramCredentialsResponse::default().with_results(vec![result])
            });
            let described = incoming.with(|request: DescribeUserScramCredentialsRequest| {
                assert_eq!(request.users.map(|users| users.len()), Some(2));
                let info = CredentialInfo::default()
                    .with_mechanism(2)
                    .with_iterations(5000);
                let found = DescribeUserScramCredentialsResult::default()
                    .with_user("ann".into())
                    .with_credential_infos(vec![info]);
                let missing = DescribeUserScramCredentialsResult::default()
                    .with_user("bob".into())
                    .with_error_code(91);
                let results = vec![missing, found];
                DescribeUserScramCredentialsResponse::default().with_results(results)
            });
            let metadata = incoming.with(|_: MetadataRequest| mock::cluster("t", &[]));
            altered.or(described).or(metadata)
        });
        // Salting is slow in unoptimized test builds.
        let client = client.with_call_timeout(std::time::Duration::from_secs(9));
        let admin = Admin::new(client).await.unwrap();
        let credential = ScramCredential::new(ScramHash::Sha512).with_iterations(5000);
        let set = admin.set_password("ann", "secret", credential);
        set.await.unwrap();
        let names = ["ann", "bob"].map(str::to_owned);
        let found = admin.describe_users(Some(&names)).await.unwrap();
        let ann = ScramUser {
            name: "ann".to_owned(),
            credentials: vec![credential],
        };
        assert_eq!(found, [ann]);
        let rejected = admin.delete_password("ann", ScramHash::Sha256).await;
        let code = rejected.unwrap_err().code();
        assert_eq!(code, Some(ErrorCode::RESOURCE_NOT_FOUND));
    }
}
