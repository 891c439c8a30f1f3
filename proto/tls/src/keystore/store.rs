//! Keystores and truststores in any supported format.

use super::cipher::{self, WRONG_PASSWORD};
use super::der::{OCTET_STRING, Reader, SEQUENCE};
use super::{Certificate, jks, pem, pkcs12};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use rustls_pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

/// Keys and certificates, in file order.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Store {
    pub keys: Vec<PrivateKeyDer<'static>>,
    pub certificates: Vec<CertificateDer<'static>>,
}

/// Kafka's store types.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    Pem,
    /// PKCS12 or JKS. Like Java, this accepts either format for both types.
    Java,
}

/// The passwords of a store and its keys. As in Java, an empty store password allows reading the
/// unencrypted parts and skips the integrity check.
#[derive(Debug, Clone, Copy)]
pub struct Passwords<'a> {
    pub store: &'a str,
    /// `None` means the store password.
    pub key: Option<&'a str>,
}

impl Store {
    /// Reads the contents of a store file, or of an inline setting.
    ///
    /// # Errors
    /// Fails if the store has another type, is corrupt or a password is wrong.
    pub fn read(kind: StoreKind, bytes: &[u8], passwords: Passwords<'_>) -> Result<Store, String> {
        let bytes = &*tidelog_values::text::normalize_pem(bytes).map_err(|e| e.to_string())?;
        let is_pem = pem::is_pem(bytes);
        let key = passwords.key.unwrap_or(passwords.store);
        match kind {
            StoreKind::Pem if is_pem => Store::of_pem(bytes, key),
            StoreKind::Pem => Err("the content is not PEM: it has no -----BEGIN line".to_owned()),
            StoreKind::Java if is_pem => {
                Err("the content is PEM: set the store type to PEM".to_owned())
            }
            StoreKind::Java => {
                let read = if bytes.starts_with(&jks::MAGIC) {
                    jks::read(bytes, passwords.store, key)
                } else {
                    pkcs12::read(bytes, passwords.store, key)
                };
                read.map_err(|reason| match &*reason {
                    WRONG_PASSWORD if passwords.store.is_empty() => {
                        "the store is password-protected, but no password is set".to_owned()
                    }
                    _ => reason,
                })
            }
        }
    }

    /// The first time after `now` at which one of the certificates becomes valid or invalid, both
    /// in seconds since the Unix epoch.
    pub fn next_validity_change(&self, now: i64) -> Option<i64> {
        let all = self
            .certificates
            .iter()
            .filter_map(|c| Certificate::read(c));
        let changes = all.flat_map(|c| [c.valid_from, c.expires_at.saturating_add(1)]);
        changes.filter(|at| *at > now).min()
    }

    /// The whole store as unencrypted PEM, for consumers that accept no other format.
    pub fn to_pem(&self) -> String {
        let keys = self.keys.iter().map(|key| match key {
            PrivateKeyDer::Pkcs1(_) => ("RSA PRIVATE KEY", key.secret_der()),
            PrivateKeyDer::Sec1(_) => ("EC PRIVATE KEY", key.secret_der()),
            _ => ("PRIVATE KEY", key.secret_der()),
        });
        let certificates = self.certificates.iter();
        let certificates = certificates.map(|der| ("CERTIFICATE", der.as_ref()));
        let blocks = keys.chain(certificates).map(|(label, der)| {
            let text = BASE64.encode(der);
            format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n")
        });
        blocks.collect()
    }

    fn of_pem(bytes: &[u8], password: &str) -> Result<Store, String> {
        let mut store = Store::default();
        let text = String::from_utf8_lossy(bytes);
        for pem::Block {
            label,
            der,
            encryption,
        } in pem::blocks(&text)?
        {
            let der = match encryption {
                None => der,
                Some(_) if password.is_empty() => {
                    return Err("the key is encrypted, but no password is set".to_owned());
                }
                Some(info) => super::cipher::decrypt_traditional(info, &der, password)?,
            };
            match label {
                "CERTIFICATE" | "X509 CERTIFICATE" => store.add_certificate(der),
                "PRIVATE KEY" => store.add_pkcs8(der),
                "ENCRYPTED PRIVATE KEY" => store.add_encrypted_pkcs8(&der, password)?,
                "RSA PRIVATE KEY" => store.keys.push(PrivatePkcs1KeyDer::from(der).into()),
                "EC PRIVATE KEY" => store.keys.push(PrivateSec1KeyDer::from(der).into()),
                _ => {}
            }
        }
        Ok(store)
    }

    pub(super) fn add_certificate(&mut self, der: Vec<u8>) {
        self.certificates.push(der.into());
    }

    pub(super) fn add_pkcs8(&mut self, der: Vec<u8>) {
        self.keys.push(PrivatePkcs8KeyDer::from(der).into());
    }

    pub(super) fn add_encrypted_pkcs8(&mut self, der: &[u8], password: &str) -> Result<(), String> {
        let mut info = Reader::new(der).inside(SEQUENCE);
        let parts = info.as_mut().and_then(|info| {
            let algorithm = info.expect(SEQUENCE)?;
            Some((algorithm, info.expect(OCTET_STRING)?))
        });
        let (algorithm, data) = parts.ok_or("the private key is corrupt")?;
        let key = cipher::decrypt(algorithm, data, password);
        self.add_pkcs8(key.map_err(|reason| format!("cannot decrypt the private key: {reason}"))?);
        Ok(())
    }
}
