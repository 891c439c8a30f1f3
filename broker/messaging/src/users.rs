//! Users, their tags and their permissions, as RabbitMQ's tools manage them.
//!
//! Reading needs Describe on the cluster, except for the caller's own record. Every change needs
//! Alter on the cluster, as in Kafka's API. It resolves once every live broker has applied it.

use crate::{Client, Error, Result, User};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;

/// The tag that gives a user the permissions on the cluster resource, including that to manage
/// users.
pub const ADMINISTRATOR_TAG: &str = "administrator";
/// The tag that lets a user see all namespaces, queues, exchanges and connections.
pub const MONITORING_TAG: &str = "monitoring";

/// The regular expressions for the names that a user may configure, write and read in one
/// namespace, in the order of [`Permission`](crate::Permission). An expression matches part of a
/// name, and the empty one matches none.
pub type Expressions = [String; 3];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UserRecord {
    pub has_password: bool,
    /// The user's tags. They are `None` for a user that was never stored through
    /// [`Users::put_user`].
    pub tags: Option<Vec<String>>,
    /// The user's permissions, by namespace.
    pub permissions: BTreeMap<String, Expressions>,
}

impl UserRecord {
    /// Returns whether the user exists. Permissions alone do not show that, because an import may
    /// also give them to a name that authenticates only with a token or a certificate.
    pub fn exists(&self) -> bool {
        self.has_password || self.tags.is_some()
    }
}

/// The hash functions of RabbitMQ's passwords. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum HashAlgorithm {
    Md5 = 1,
    Sha256 = 2,
    Sha512 = 3,
}

/// The hash of a salt followed by a password.
#[derive(Clone)]
pub struct PasswordHash {
    pub algorithm: HashAlgorithm,
    pub salt: [u8; 4],
    pub digest: Vec<u8>,
}

impl PasswordHash {
    /// Reads RabbitMQ's format, in which the digest follows the salt.
    ///
    /// # Errors
    /// Returns `Invalid` if the length does not suit the algorithm.
    pub fn parse(algorithm: HashAlgorithm, bytes: &[u8]) -> Result<PasswordHash> {
        let digest_bytes = match algorithm {
            HashAlgorithm::Md5 => 16,
            HashAlgorithm::Sha256 => 32,
            HashAlgorithm::Sha512 => 64,
        };
        match bytes.split_first_chunk() {
            Some((salt, digest)) if digest.len() == digest_bytes => Ok(PasswordHash {
                algorithm,
                salt: *salt,
                digest: digest.to_vec(),
            }),
            _ => Err(Error::Invalid(format!(
                "the password hash has {} bytes, but its algorithm needs {}",
                bytes.len(),
                4 + digest_bytes
            ))),
        }
    }
}

/// A change of a user's password. The type has no `Debug`, so that it cannot be logged.
#[derive(Clone)]
pub enum PasswordChange {
    Keep,
    Remove,
    Text(String),
    /// Sets a hash, which works only with the mechanisms that send the password itself, such as
    /// PLAIN.
    Hash(PasswordHash),
}

/// What a change of a permission does with the user's other ACLs for the namespace's entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OtherAcls {
    Keep,
    Remove,
}

pub trait Users: Send + Sync + 'static {
    /// Returns the users that have a password, tags or permissions, by name.
    fn user_records(&self, caller: &User) -> BTreeMap<String, UserRecord>;

    /// Checks that the client may change users and that the cluster can store such a change, and
    /// otherwise fails as a change would.
    fn authorize_user_changes<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<()>>;
    /// Returns whether ACLs, and therefore permissions, are enforced.
    fn is_authorization_enabled(&self) -> bool;
    /// Validates a user. Fails with `Invalid` if the name, a tag or an expression could not be
    /// stored, or if users authenticate and the expressions would not be enforced.
    fn check_user(&self, name: &str, tags: &[String], expressions: &[String]) -> Result<()>;

    /// Creates or changes a user, and replaces its tags.
    fn put_user<'a>(
        &'a self,
        client: &'a Client,
        name: &'a str,
        password: PasswordChange,
        tags: &'a [String],
    ) -> BoxFuture<'a, Result<()>>;
    /// Removes a user's passwords, keys, tokens, tags and permissions, and the ACLs that allow it
    /// anything.
    fn delete_user<'a>(&'a self, client: &'a Client, name: &'a str) -> BoxFuture<'a, Result<()>>;

    /// Replaces or removes the user's permission in `client.namespace`.
    fn set_permission<'a>(
        &'a self,
        client: &'a Client,
        user: &'a str,
        expressions: Option<&'a Expressions>,
        other_acls: OtherAcls,
    ) -> BoxFuture<'a, Result<()>>;
}
