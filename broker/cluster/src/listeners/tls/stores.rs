//! Reads the keystore and the truststore of a port.

use std::sync::Arc;
use tidelog_broker_metadata::config::PrincipalMapper;
use tidelog_broker_metadata::config::Secret;
use tidelog_broker_metadata::config::tls::{
    ClientCertificates, StoreSettings, StoreSource, TlsSettings,
};
use tidelog_net::tls::{
    Certificate, ClientAuth, Identity, Load, Passwords, Store, TlsOptions, TrustStore,
};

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
    /// When the CA that issued the identity expires, if the truststore has that CA.
    pub ca_expires_at: Option<i64>,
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
        let identity = identity.map_err(|reason| invalid_store(&settings.keystore, reason))?;
        let (mut client_auth, mut ca_expires_at) = (None, None);
        if let Some((clients, file)) = settings.clients.as_ref().zip(files.truststore.as_ref()) {
            let truststore = store(&clients.truststore, None, file)?;
            ca_expires_at = ca_expiry(&keystore, &truststore, now);
            client_auth = Some(client_auth_of(clients, truststore)?);
        }
        Ok(Stores {
            identity,
            client_auth,
            ca_expires_at,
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

/// When the CAs in the truststore stop vouching for the certificates of the keystore that are valid at
/// `now`. Of several certificates of one CA, the one that expires last counts.
fn ca_expiry(keystore: &Store, truststore: &Store, now: i64) -> Option<i64> {
    fn read(store: &Store) -> impl Iterator<Item = Certificate<'_>> {
        let all = store.certificates.iter();
        all.filter_map(|der| Certificate::read(der))
    }
    let last_expiry = |name: &[u8]| {
        let named = read(truststore).filter(|ca| ca.subject == name);
        named.map(|ca| ca.expires_at).max()
    };
    let valid = read(keystore).filter(|own| own.is_valid_at(now));
    valid.filter_map(|own| last_expiry(own.issuer)).min()
}

fn client_auth_of(clients: &ClientCertificates, store: Store) -> Result<ClientAuth, InvalidStore> {
    let truststore = &clients.truststore;
    let authorities = ClientAuth::truststore(store);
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
