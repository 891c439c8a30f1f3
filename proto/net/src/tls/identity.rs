//! A server's identity: its certificate chain and private key.

use super::errors::certificate_reason;
use super::{Hosts, Store, TrustStore};
use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;
use tidelog_tls::keystore::Certificate;
use tidelog_tls::keystore::der::{self, INTEGER, OCTET_STRING, Reader, SEQUENCE, context, element};
use tidelog_tls::keystore::name;
use tidelog_tls::trust::{Role, check_usable};
use tokio_rustls::rustls::Error;
use tokio_rustls::rustls::crypto::ring::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer, UnixTime};
use tokio_rustls::rustls::sign::{CertifiedKey, SigningKey};

/// A private key with its certificate chain.
#[derive(Debug, Clone)]
pub struct Identity {
    pub(super) key: Arc<CertifiedKey>,
    /// The earliest expiry in the chain, in seconds since the Unix epoch.
    pub(super) expires_at: i64,
}

impl Identity {
    /// Like [`Identity::at`], for the current time.
    ///
    /// # Errors
    /// Describes what the store lacks.
    pub fn of(store: &Store) -> Result<Identity, String> {
        Identity::at(store, UnixTime::now().as_secs().cast_signed())
    }

    /// Selects a key and its certificate chain from a store, whatever their order. Prefers
    /// certificates that are valid at `now`, in seconds since the Unix epoch; then the first key;
    /// then its certificate that expires last.
    ///
    /// # Errors
    /// Describes what the store lacks.
    pub fn at(store: &Store, now: i64) -> Result<Identity, String> {
        if store.keys.is_empty() {
            return Err("the keystore contains no private key".to_owned());
        }
        if store.certificates.is_empty() {
            return Err("the keystore contains no certificate".to_owned());
        }
        let read =
            |der| Certificate::read(der).ok_or("the keystore contains a corrupt certificate");
        let all = store.certificates.iter().map(|der| read(der));
        let all = all.collect::<Result<Vec<_>, _>>()?;
        let mut pairs = Vec::new();
        for (position, key) in store.keys.iter().enumerate() {
            for (leaf, certificate) in all.iter().enumerate() {
                let is_invalid = !certificate.is_valid_at(now);
                let rank = (is_invalid, position, Reverse(certificate.expires_at));
                let key = signing_key(key, certificate.public_key);
                pairs.extend(key.map(|key| (rank, leaf, key)));
            }
        }
        let Some((_, leaf, key)) = pairs.into_iter().min_by_key(|(rank, ..)| *rank) else {
            let is_known = store.keys.iter().any(|key| any_supported_type(key).is_ok());
            return Err(if is_known {
                "no certificate in the keystore matches its private key".to_owned()
            } else {
                "the private key is unsupported or matches no certificate; supported keys are \
                 RSA from 2048 bits, ECDSA with P-256 or P-384, and Ed25519"
                    .to_owned()
            });
        };
        let chain = chain(leaf, &all, now);
        let expires = chain.iter().map(|at| all[*at].expires_at).min();
        let certificates = chain.iter().map(|at| store.certificates[*at].clone());
        Ok(Identity {
            key: Arc::new(CertifiedKey::new(certificates.collect(), key)),
            expires_at: expires.unwrap_or(0),
        })
    }

    /// Whether both present the same certificate chain.
    pub fn is_same(&self, other: &Identity) -> bool {
        self.key.cert == other.key.cert
    }

    /// The hosts that its certificate names.
    pub fn hosts(&self) -> Hosts {
        Hosts(self.key.cert.first().cloned())
    }

    /// Checks what every client checks, whichever CAs it trusts: the validity periods at `now`, in
    /// seconds since the Unix epoch, and the extended key usage.
    ///
    /// # Errors
    /// Returns the reason why clients would reject the certificate chain.
    pub fn check_as_server(&self, now: i64) -> Result<(), String> {
        let (leaf, issuers) = (&self.key.cert[0], &self.key.cert[1..]);
        check_usable(leaf, Role::Server, unix_time(now)).map_err(|error| explain(&error))?;
        let mut issuers = issuers.iter().filter_map(|der| Certificate::read(der));
        // Clients use their own copy of a root CA.
        match issuers.find(|ca| ca.issuer != ca.subject && !ca.is_valid_at(now)) {
            None => Ok(()),
            Some(ca) => Err(format!(
                "the certificate of its intermediate CA {} has expired or is not valid yet",
                name::text(ca.subject).unwrap_or_default()
            )),
        }
    }

    /// Checks that a server with this truststore accepts the identity from a client at `now`.
    ///
    /// # Errors
    /// Returns the reason why the server would reject it.
    pub fn check_as_client(&self, trusted: &TrustStore, now: i64) -> Result<(), String> {
        let (leaf, issuers) = (&self.key.cert[0], &self.key.cert[1..]);
        let verifier = trusted.clone().client_verifier(true);
        let verified = verifier.verify_client_cert(leaf, issuers, unix_time(now));
        verified.map(drop).map_err(|error| explain(&error))
    }
}

fn unix_time(seconds: i64) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(seconds.try_into().unwrap_or(0)))
}

fn explain(error: &Error) -> String {
    match error {
        Error::InvalidCertificate(error) => certificate_reason(error),
        error => error.to_string(),
    }
}

/// The positions of the certificate at `leaf` and of its issuers, as far as the store has them.
fn chain(leaf: usize, all: &[Certificate<'_>], now: i64) -> Vec<usize> {
    let mut chain = vec![leaf];
    let mut last = leaf;
    while all[last].issuer != all[last].subject {
        let issuer_name = all[last].issuer;
        // Several certificates may share a subject. Among the valid ones, prefer the next in the
        // file, where the issuer usually is.
        let others = (last + 1..all.len()).chain(0..last);
        let named = others.filter(|at| all[*at].subject == issuer_name && !chain.contains(at));
        match named.min_by_key(|at| !all[*at].is_valid_at(now)) {
            Some(issuer) => last = issuer,
            None => break,
        }
        chain.push(last);
    }
    chain
}

/// The signing key for `key`, if it matches `public_key`.
fn signing_key(key: &PrivateKeyDer<'static>, public_key: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let matches_public_key = |key: &Arc<dyn SigningKey>| {
        let own = key.public_key();
        own.is_some_and(|own| own.as_ref() == public_key)
    };
    let whole = any_supported_type(key).ok();
    let completed = || any_supported_type(&completed(key, public_key)?).ok();
    whole.or_else(completed).filter(matches_public_key)
}

/// Adds the public key to an ECDSA private key. Java omits it, and ring requires it.
fn completed(key: &PrivateKeyDer<'_>, public_key: &[u8]) -> Option<PrivateKeyDer<'static>> {
    let PrivateKeyDer::Pkcs8(key) = key else {
        return None;
    };
    let mut public = Reader::new(public_key).inside(SEQUENCE)?;
    let (kind, point) = (public.take()?, public.take()?);
    let mut fields = Reader::new(key.secret_pkcs8_der()).inside(SEQUENCE)?;
    fields.expect(INTEGER)?;
    if fields.take()? != kind {
        return None;
    }
    let mut secret = Reader::new(fields.expect(OCTET_STRING)?).inside(SEQUENCE)?;
    secret.expect(INTEGER)?;
    let secret = secret.take().filter(|s| s.tag == OCTET_STRING)?;
    let point = (point.tag == der::BIT_STRING).then(|| element(context(1), &[point.whole]))?;
    let secret = element(SEQUENCE, &[&[INTEGER, 1, 1], secret.whole, &point]);
    let secret = element(OCTET_STRING, &[&secret]);
    let key = element(SEQUENCE, &[&[INTEGER, 1, 0], kind.whole, &secret]);
    Some(PrivatePkcs8KeyDer::from(key).into())
}
