//! Reads the keystore and the truststore of a port.

use crate::config::NameRules;
use crate::config::Secret;
use crate::config::tls::{ClientCertificates, Place, StoreSettings, TlsSettings};
use std::sync::Arc;
use tidelog_net::tls::{ClientAuth, Identity, Load, Offer, Passwords, Store, TrustStore};

/// The contents of the stores, or why they cannot be read.
#[derive(Clone, PartialEq, Eq)]
pub struct Files {
    keystore: Result<Vec<u8>, String>,
    truststore: Option<Result<Vec<u8>, String>>,
}

/// A setting, and why the store or value that it names is invalid.
#[derive(Debug, thiserror::Error)]
#[error("{setting}{place}: {reason}")]
pub struct Unusable {
    setting: String,
    place: String,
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
        let read = |store: &StoreSettings| match &store.place {
            Place::File(path) => std::fs::read(path).map_err(|error| error.to_string()),
            Place::Text(text) => Ok(text.reveal().into()),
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
    pub fn parse(settings: &TlsSettings, files: &Files, now: i64) -> Result<Stores, Unusable> {
        let key_password = settings.key_password.as_ref().map(Secret::reveal);
        let keystore = store(&settings.keystore, key_password, &files.keystore)?;
        let identity = Identity::at(&keystore, now);
        let clients = settings.clients.as_ref().zip(files.truststore.as_ref());
        let client_auth = clients.map(|(clients, file)| client_auth(clients, file));
        Ok(Stores {
            identity: identity.map_err(|reason| unusable(&settings.keystore, reason))?,
            client_auth: client_auth.transpose()?,
            changes_at: keystore.next_validity_change(now),
        })
    }

    pub fn trusted(&self) -> Option<&TrustStore> {
        self.client_auth.as_ref().map(|auth| &auth.authorities)
    }

    pub fn offer(&self, settings: &TlsSettings, load: Load) -> Offer {
        Offer {
            identity: self.identity.clone(),
            client_auth: self.client_auth.clone(),
            versions: settings.versions.clone(),
            cipher_suites: settings.cipher_suites.clone(),
            load,
        }
    }
}

pub fn no_suite(reason: String) -> Unusable {
    Unusable {
        setting: "ssl.cipher.suites".to_owned(),
        place: String::new(),
        reason: format!("{reason}: the cipher suites must match ssl.enabled.protocols"),
    }
}

fn client_auth(
    clients: &ClientCertificates,
    file: &Result<Vec<u8>, String>,
) -> Result<ClientAuth, Unusable> {
    let truststore = &clients.truststore;
    let authorities = ClientAuth::authorities(store(truststore, None, file)?);
    let rules: NameRules = clients.rules.clone();
    Ok(ClientAuth {
        authorities: authorities.map_err(|reason| unusable(truststore, reason))?,
        is_required: clients.is_required,
        admits: Arc::new(move |name| rules.user(name).is_some()),
    })
}

fn store(
    settings: &StoreSettings,
    key_password: Option<&str>,
    file: &Result<Vec<u8>, String>,
) -> Result<Store, Unusable> {
    let passwords = Passwords {
        store: settings.password.reveal(),
        key: key_password,
    };
    let bytes = file.as_ref().map_err(Clone::clone);
    let read = bytes.and_then(|bytes| Store::read(settings.kind, bytes, passwords));
    read.map_err(|reason| unusable(settings, reason))
}

pub fn unusable(settings: &StoreSettings, reason: String) -> Unusable {
    let place = match &settings.place {
        Place::File(path) => format!(" = {}", path.display()),
        Place::Text(_) => String::new(),
    };
    Unusable {
        setting: settings.setting.clone(),
        place,
        reason,
    }
}
