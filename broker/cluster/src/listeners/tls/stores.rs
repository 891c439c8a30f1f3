//! Reads the keystore and the truststore of a port.

use std::sync::Arc;
use tidelog_broker_metadata::config::PrincipalMapper;
use tidelog_broker_metadata::config::Secret;
use tidelog_broker_metadata::config::tls::{
    ClientCertificates, StoreSettings, StoreSource, TlsSettings,
};
use tidelog_net::tls::{ClientAuth, Identity, Load, Passwords, Store, TlsOptions, TrustStore};

/// The contents of the stores, or why they cannot be read.
#[derive(Clone, PartialEq, Eq)]
pub struct Files {
    keystore: Result<Vec<u8>, String>,
    truststore: Option<Result<Vec<u8>, String>>,
}

/// A setting, and why the store or value that it names is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{setting}{location}: {reason}")]
pub struct InvalidStore {
    setting: String,
    location: String,
    reason: String,
}

/// The parsed stores.
pub struct Stores {
    pub identity: Identity,
    client_auth: Option<ClientAuth>,
    /// When a certificate in the keystore next becomes valid or invalid, in seconds since 1970.
    pub changes_at: Option<i64>,
}

impl Files {
    /// Blocks.
    pub fn read(settings: &TlsSettings) -> Files {
        let read = |store: &StoreSettings| match &store.source {
            StoreSource::File(path) => std::fs::read(path).map_err(|error| error.to_string()),
            StoreSource::Text(text) => Ok(text.reveal().into()),
        };
        let clients = settings.clients.as_ref();
        Files {
            keystore: read(&settings.keystore),
            truststore: clients.map(|clients| read(&clients.truststore)),
        }
    }
}

impl Stores {
    /// Selects the identity that is valid at `now`, in seconds since 1970.
    pub fn parse(settings: &TlsSettings, files: &Files, now: i64) -> Result<Stores, InvalidStore> {
        let key_password = settings.key_password.as_ref().map(Secret::reveal);
        let keystore = store(&settings.keystore, key_password, &files.keystore)?;
        let identity = Identity::at(&keystore, now);
        let clients = settings.clients.as_ref().zip(files.truststore.as_ref());
        let client_auth = clients.map(|(clients, file)| client_auth(clients, file));
        Ok(Stores {
            identity: identity.map_err(|reason| invalid_store(&settings.keystore, reason))?,
            client_auth: client_auth.transpose()?,
            changes_at: keystore.next_validity_change(now),
        })
    }

    pub fn trusted(&self) -> Option<&TrustStore> {
        self.client_auth.as_ref().map(|auth| &auth.truststore)
    }

    pub fn offer(&self, settings: &TlsSettings, load: Load) -> TlsOptions {
        TlsOptions {
            identity: self.identity.clone(),
            client_auth: self.client_auth.clone(),
            versions: settings.versions.clone(),
            cipher_suites: settings.cipher_suites.clone(),
            load,
        }
    }
}

pub fn invalid_cipher_suites(reason: String) -> InvalidStore {
    InvalidStore {
        setting: "ssl.cipher.suites".to_owned(),
        location: String::new(),
        reason: format!("{reason}: the cipher suites must match ssl.enabled.protocols"),
    }
}

fn client_auth(
    clients: &ClientCertificates,
    file: &Result<Vec<u8>, String>,
) -> Result<ClientAuth, InvalidStore> {
    let truststore = &clients.truststore;
    let authorities = ClientAuth::truststore(store(truststore, None, file)?);
    let rules: PrincipalMapper = clients.rules.clone();
    Ok(ClientAuth {
        truststore: authorities.map_err(|reason| invalid_store(truststore, reason))?,
        is_required: clients.is_required,
        subject_filter: Arc::new(move |name| rules.map(name).is_some()),
    })
}

fn store(
    settings: &StoreSettings,
    key_password: Option<&str>,
    file: &Result<Vec<u8>, String>,
) -> Result<Store, InvalidStore> {
    let passwords = Passwords {
        store: settings.password.reveal(),
        key: key_password,
    };
    let bytes = file.as_ref().map_err(Clone::clone);
    let read = bytes.and_then(|bytes| Store::read(settings.kind, bytes, passwords));
    read.map_err(|reason| invalid_store(settings, reason))
}

pub fn invalid_store(settings: &StoreSettings, reason: String) -> InvalidStore {
    let location = match &settings.source {
        StoreSource::File(path) => format!(" = {}", path.display()),
        StoreSource::Text(_) => String::new(),
    };
    InvalidStore {
        setting: settings.setting.clone(),
        location,
        reason,
    }
}
