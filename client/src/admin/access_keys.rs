//! Access keys: revocable secrets with which applications authenticate as a user on the listeners
//! of messaging protocols. Only Tidelog brokers have them.

use super::{Admin, text};
use crate::attempt::LIST_ACCESS_KEYS;
use crate::boxed;
use crate::connection::Connection;
use crate::error::{Error, ErrorCode, Result};
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest,
};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use std::collections::BTreeMap;
use tidelog_proto_kafka::access_keys::{
    AccessKeyEntry, AccessKeyRequest, AccessKeyResponse, CREATE, DELETE, IMPORT, TAG,
};

const KEYS_PER_REQUEST: usize = 200;

/// An access key, without its secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AccessKey {
    /// The ID, which is not secret. A client sends it as its user name.
    pub id: String,
    /// The user that the key authenticates as.
    pub user: String,
    /// When the key was created, in milliseconds since the Unix epoch.
    pub created_ms: i64,
}

impl Admin {
    /// Creates an access key for a user, and returns it with its secret. The secret cannot be
    /// retrieved later. A retry after a lost response may leave another, unused key.
    ///
    /// # Errors
    /// [`ErrorCode::RESOURCE_NOT_FOUND`] if the user does not exist,
    /// [`ErrorCode::POLICY_VIOLATION`] if it has too many keys, and
    /// [`ErrorCode::DELEGATION_TOKEN_AUTH_DISABLED`] if the broker has no
    /// `delegation.token.secret.key`.
    ///
    /// # Cancel safety
    /// If the call is cancelled, the key may still be created, and its secret is then unknown.
    /// Delete such a key.
    #[boxed]
    pub async fn create_access_key(&self, user: &str) -> Result<(AccessKey, String)> {
        const OPERATION: &str = "create an access key";
        let requested = AccessKeyEntry {
            user: text(user),
            ..AccessKeyEntry::default()
        };
        let response = self.alter_access_keys(OPERATION, CREATE, vec![requested]);
        let response = response.await?;
        let created = response.keys.first().map(access_key);
        let missing = || Error::broker(OPERATION, ErrorCode::UNSUPPORTED_VERSION);
        Ok((created.ok_or_else(missing)?, response.secret.to_string()))
    }

    /// Lists the access keys of all users, by ID.
    ///
    /// # Errors
    /// [`ErrorCode::CLUSTER_AUTHORIZATION_FAILED`] without Describe on the cluster, and
    /// [`ErrorCode::UNSUPPORTED_VERSION`] if the broker has no access keys.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn list_access_keys(&self) -> Result<Vec<AccessKey>> {
        const OPERATION: &str = LIST_ACCESS_KEYS;
        let request = DescribeUserScramCredentialsRequest::default()
            .with_users(Some(Vec::new()))
            .with_unknown_tagged_field(TAG, Bytes::new());
        let response = self.call_controller(OPERATION, &request, |connection, response| {
            read(connection, OPERATION, &response.unknown_tagged_fields)
        });
        Ok(response.await?.keys.iter().map(access_key).collect())
    }

    /// Deletes an access key. The brokers close the connections that authenticated with it.
    ///
    /// # Errors
    /// [`ErrorCode::RESOURCE_NOT_FOUND`] if the key does not exist.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn delete_access_key(&self, id: &str) -> Result<()> {
        let requested = AccessKeyEntry {
            id: text(id),
            ..AccessKeyEntry::default()
        };
        let response = self.alter_access_keys("delete the access key", DELETE, vec![requested]);
        response.await.map(drop)
    }

    /// Adds listed keys that the cluster lacks. They keep their secrets if both clusters have the
    /// same `delegation.token.secret.key`.
    ///
    /// # Errors
    /// [`ErrorCode::RESOURCE_NOT_FOUND`] if the user of a key does not exist.
    ///
    /// # Cancel safety
    /// If the call is cancelled, some or all of its changes may still take effect, as after a
    /// timeout.
    #[boxed]
    pub async fn import_access_keys(&self, keys: &[AccessKey]) -> Result<()> {
        for keys in keys.chunks(KEYS_PER_REQUEST) {
            let entries = keys.iter().map(|key| AccessKeyEntry {
                id: text(&key.id),
                user: text(&key.user),
                created_ms: key.created_ms,
            });
            let entries: Vec<_> = entries.collect();
            self.alter_access_keys("import access keys", IMPORT, entries)
                .await?;
        }
        Ok(())
    }

    async fn alter_access_keys(
        &self,
        operation: &'static str,
        action: i8,
        keys: Vec<AccessKeyEntry>,
    ) -> Result<AccessKeyResponse> {
        let mut field = BytesMut::new();
        let encoded = AccessKeyRequest { action, keys }.encode(&mut field, 0);
        encoded.map_err(|_| Error::broker(operation, ErrorCode::INVALID_REQUEST))?;
        let request = AlterUserScramCredentialsRequest::default()
            .with_unknown_tagged_field(TAG, field.freeze());
        let response = self.call_controller(operation, &request, |connection, response| {
            read(connection, operation, &response.unknown_tagged_fields)
        });
        response.await
    }
}

fn access_key(entry: &AccessKeyEntry) -> AccessKey {
    AccessKey {
        id: entry.id.to_string(),
        user: entry.user.to_string(),
        created_ms: entry.created_ms,
    }
}

fn read(
    connection: &Connection,
    operation: &str,
    fields: &BTreeMap<i32, Bytes>,
) -> Result<AccessKeyResponse> {
    let Some(field) = fields.get(&TAG) else {
        return Err(Error::broker(operation, ErrorCode::UNSUPPORTED_VERSION));
    };
    let response = AccessKeyResponse::decode(&mut field.clone(), 0);
    let response = response.map_err(|error| Error::Malformed {
        address: connection.address().clone(),
        reason: format!("the access key response: {error}"),
    })?;
    let message = response.error_message.as_deref();
    Error::check(operation, response.error_code, message)?;
    Ok(response)
}
