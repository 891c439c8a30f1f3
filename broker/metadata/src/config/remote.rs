//! The settings of tiered storage: the broker's store, and what a topic keeps where.

use super::BrokerConfig;
use super::table::TopicValues;
use tidelog_remote::config::{Invalid, Settings, StoreConfig};

/// The topic setting that turns tiering on.
pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
/// The topic setting that sends batches to other racks through the store.
pub const REMOTE_REPLICATION_ENABLE: &str = "remote.replication.enable";
/// As a local retention: the same as the total retention.
const AS_TOTAL: i64 = -2;
/// As a retention: no limit. As a copy lag: the same as the local retention.
const UNSET: i64 = -1;

impl BrokerConfig {
    /// The store, or `None` if tiered storage is off.
    ///
    /// # Errors
    /// Returns the invalid setting and the reason.
    pub fn remote_store(&self) -> Result<Option<StoreConfig>, Invalid> {
        let fixed = &self.fixed;
        let settings = Settings {
            url: &fixed.remote_storage_url,
            endpoint: &fixed.remote_storage_endpoint,
            region: &fixed.remote_storage_region,
            credentials: &fixed.remote_storage_credentials,
            access_key_id: fixed.remote_storage_access_key_id.reveal(),
            secret_access_key: fixed.remote_storage_secret_access_key.reveal(),
            session_token: fixed.remote_storage_session_token.reveal(),
            credentials_file: &fixed.remote_storage_credentials_file,
            profile: &fixed.remote_storage_credentials_profile,
            role_arn: &fixed.remote_storage_role_arn,
            sts_endpoint: &fixed.remote_storage_sts_endpoint,
            token_file: &fixed.remote_storage_web_identity_token_file,
            ca_file: &fixed.https_ca_location,
            checksum: &fixed.remote_storage_checksum,
            kms_key_id: &fixed.remote_storage_kms_key_id,
            proxy: fixed.remote_storage_proxy.reveal(),
            azure_account: &fixed.remote_storage_azure_account,
            azure_account_key: fixed.remote_storage_azure_account_key.reveal(),
            azure_authority_host: &fixed.remote_storage_azure_authority_host,
            azure_client_id: &fixed.remote_storage_azure_client_id,
            azure_tenant_id: &fixed.remote_storage_azure_tenant_id,
            environment: Some(|name| std::env::var(name).ok()),
        };
        let is_enabled = fixed.remote_log_storage_system_enable;
        is_enabled
            .then(|| StoreConfig::parse(&settings))
            .transpose()
    }
}

/// A pair of limits by age and by size. A negative value is no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub ms: i64,
    pub bytes: i64,
}

/// A topic's effective tiering settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tiering {
    pub is_enabled: bool,
    /// Whether closed segments are uploaded, and dropped after the local retention.
    pub is_copying: bool,
    /// Whether tiering is off and the remote records are to be deleted.
    pub is_deleting: bool,
    pub local_retention: Limits,
    /// A segment is uploaded once it is this old, or once this many bytes follow it.
    pub copy_lag: Limits,
    /// The time between an object's expiry and its deletion.
    pub delete_delay_ms: i64,
}

impl From<&TopicValues> for Tiering {
    fn from(values: &TopicValues) -> Tiering {
        let local = |own: i64, total: i64| match own {
            AS_TOTAL if values.cleanup_policy.delete => total,
            AS_TOTAL => UNSET,
            own => own,
        };
        let local_retention = Limits {
            ms: local(values.local_retention_ms, values.retention_ms),
            bytes: local(values.local_retention_bytes, values.retention_bytes),
        };
        // A segment cannot be dropped before its upload, so no lag exceeds the local retention.
        let lag = |own: i64, local: i64| match (own, local) {
            (UNSET, _) => local,
            (_, UNSET) => own,
            _ => own.min(local),
        };
        let is_enabled = values.remote_storage_enable;
        Tiering {
            is_enabled,
            is_copying: is_enabled
                && !values.remote_log_copy_disable
                && !values.cleanup_policy.compact,
            is_deleting: !is_enabled && values.remote_log_delete_on_disable,
            local_retention,
            copy_lag: Limits {
                ms: lag(values.remote_copy_lag_ms, local_retention.ms),
                bytes: lag(values.remote_copy_lag_bytes, local_retention.bytes),
            },
            delete_delay_ms: values.file_delete_delay_ms,
        }
    }
}

/// Checks a topic's tiering settings against each other and, for an existing topic, against its
/// settings `before` the change. The rules are Kafka's.
///
/// # Errors
/// Returns the reason for the rejection.
pub fn check_tiering(
    new: &TopicValues,
    before: Option<&TopicValues>,
    broker: &BrokerConfig,
) -> Result<(), String> {
    let was_enabled = before.is_some_and(|before| before.remote_storage_enable);
    if !new.remote_storage_enable {
        if was_enabled && !new.remote_log_delete_on_disable {
            return Err(
                "It is invalid to disable remote storage without deleting remote data: \
                        set remote.log.delete.on.disable=true to delete it, or keep \
                        remote.storage.enable=true and set remote.log.copy.disable=true to stop \
                        uploading."
                    .to_owned(),
            );
        }
        return Ok(());
    }
    if !broker.fixed.remote_log_storage_system_enable {
        return Err(
            "Tiered Storage functionality is disabled in the broker: set \
                    remote.log.storage.system.enable=true on all brokers first."
                .to_owned(),
        );
    }
    if new.cleanup_policy.compact {
        return Err("Remote log storage is unsupported for the compacted topics".to_owned());
    }
    if !was_enabled && before.is_some_and(|before| before.cleanup_policy.compact) {
        return Err(
            "Remote log storage is unsupported for the compacted topics: change \
                    cleanup.policy first. Uploads begin when the compacted records have expired."
                .to_owned(),
        );
    }
    for (unit, local, total) in [
        ("ms", new.local_retention_ms, new.retention_ms),
        ("bytes", new.local_retention_bytes, new.retention_bytes),
    ] {
        let invalid = |reason: String| {
            Err(format!(
                "Invalid value {local} for configuration local.retention.{unit}: {reason}"
            ))
        };
        if local == AS_TOTAL || local == total {
            continue;
        }
        if total != UNSET && (local == UNSET || local > total) {
            return invalid(format!(
                "must not exceed retention.{unit}, which is {total}"
            ));
        }
        if new.remote_log_copy_disable {
            return invalid(format!(
                "must be -2 or equal retention.{unit} while remote.log.copy.disable is true"
            ));
        }
    }
    Ok(())
}
