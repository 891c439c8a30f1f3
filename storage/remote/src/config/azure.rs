//! The settings of a container of Azure Blob Storage.

use super::network::secure_endpoint;
use super::{CREDENTIALS, ENDPOINT, Invalid, Location, Network, Settings, TOKEN_FILE, URL};
use super::{is_name, optional};
use std::fmt;

pub const ACCOUNT: &str = "remote.storage.azure.account";
pub const ACCOUNT_KEY: &str = "remote.storage.azure.account.key";
pub const AUTHORITY_HOST: &str = "remote.storage.azure.authority.host";
pub const CLIENT_ID: &str = "remote.storage.azure.client.id";
pub const TENANT_ID: &str = "remote.storage.azure.tenant.id";

const PUBLIC_AUTHORITY: &str = "https://login.microsoftonline.com";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AzureConfig {
    pub account: String,
    pub container: String,
    /// Without leading or trailing `/`; may be empty.
    pub prefix: String,
    /// The URL of the account, without a trailing `/`.
    pub endpoint: String,
    pub credentials: AzureCredentials,
    pub network: Network,
}

#[derive(Clone, PartialEq, Eq)]
pub enum AzureCredentials {
    /// In Base64.
    AccountKey(String),
    /// A token in a file is exchanged for that of an identity, as on AKS.
    WorkloadIdentity {
        authority: String,
        tenant_id: String,
        client_id: String,
        token_file: String,
    },
    /// The metadata service of a virtual machine. Without an id, it chooses the machine's own identity.
    ManagedIdentity { client_id: Option<String> },
}

impl fmt::Debug for AzureCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            AzureCredentials::AccountKey(_) => "static",
            AzureCredentials::WorkloadIdentity { .. } => "web-identity",
            AzureCredentials::ManagedIdentity { .. } => "instance",
        })
    }
}

impl AzureConfig {
    pub(super) fn parse(
        location: Location,
        settings: &Settings<'_>,
    ) -> Result<AzureConfig, Invalid> {
        let account = settings.azure_account;
        let is_lower = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        if !(3..=24).contains(&account.len()) || !account.chars().all(is_lower) {
            let reason = "must name the storage account, in 3 to 24 lowercase letters and digits";
            return Err((ACCOUNT, reason.to_owned()));
        }
        if !location.bucket.chars().all(|c| is_lower(c) || c == '-') {
            let reason = "the container must consist of lowercase letters, digits and '-'";
            return Err((URL, reason.to_owned()));
        }
        // An emulator has the account in its path.
        let (url, path) = (
            settings.endpoint.trim_end_matches('/'),
            format!("/{account}"),
        );
        let origin = url.strip_suffix(&path).filter(|rest| !rest.ends_with('/'));
        let endpoint = match secure_endpoint(ENDPOINT, origin.unwrap_or(url))? {
            Some(_) => url.to_owned(),
            None => format!("https://{account}.blob.core.windows.net"),
        };
        Ok(AzureConfig {
            account: account.to_owned(),
            container: location.bucket,
            prefix: location.prefix,
            endpoint,
            credentials: credentials(settings)?,
            network: Network::parse(settings)?,
        })
    }
}

fn credentials(settings: &Settings<'_>) -> Result<AzureCredentials, Invalid> {
    match settings.credentials {
        "static" => (settings.required(ACCOUNT_KEY, settings.azure_account_key))
            .map(AzureCredentials::AccountKey),
        "web-identity" => {
            let tenant_id = settings.required(TENANT_ID, settings.azure_tenant_id)?;
            if !is_name(&tenant_id) {
                return Err((TENANT_ID, "must be the tenant's id or domain".to_owned()));
            }
            let authority = secure_endpoint(AUTHORITY_HOST, settings.azure_authority_host)?;
            Ok(AzureCredentials::WorkloadIdentity {
                authority: authority.unwrap_or_else(|| PUBLIC_AUTHORITY.to_owned()),
                tenant_id,
                client_id: settings.required(CLIENT_ID, settings.azure_client_id)?,
                token_file: settings.required(TOKEN_FILE, settings.token_file)?,
            })
        }
        "instance" => Ok(AzureCredentials::ManagedIdentity {
            client_id: optional(CLIENT_ID, settings.azure_client_id)?,
        }),
        _ => Err((
            CREDENTIALS,
            "must be static, web-identity or instance for an az:// URL".to_owned(),
        )),
    }
}
