//! The keys that sign tokens. The first broker that needs one generates it, and stores it in the
//! cluster's metadata, encrypted if the cluster has a `delegation.token.secret.key`.
//!
//! A broker that cannot decrypt any key adds one, so changing that secret also replaces the key.

use crate::status::{Code, Result, Status};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine as _};
use parking_lot::Mutex;
use prost::Message;
use ring::digest::{SHA256, digest};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair as _, Signature,
};
use serde_json::{Value as Json, json};
use std::sync::Arc;
use tidelog_messaging::{Document, Documents, Vault};
use tidelog_values::clock::now_ms;

pub const ALGORITHM: &str = "ES256";
pub const TOKEN_LIFETIME_SECONDS: i64 = 3600;
const DOCUMENT: &str = "pubsub.oidc-keys";
const KEYS_MAX: usize = 8;
const ATTEMPTS_MAX: usize = 8;

/// The stored keys, the oldest first.
#[derive(Clone, PartialEq, Message)]
struct StoredKeys {
    #[prost(message, repeated, tag = "1")]
    all: Vec<StoredKey>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredKey {
    /// The public key as an uncompressed point of P-256, which is the byte 4 followed by both
    /// coordinates.
    #[prost(bytes = "vec", tag = "1")]
    public: Vec<u8>,
    /// The private key as PKCS #8 in Base64, as the vault has sealed it.
    #[prost(string, tag = "2")]
    private: String,
    #[prost(int64, tag = "3")]
    created_ms: i64,
}

impl StoredKey {
    fn id(&self) -> String {
        BASE64.encode(&digest(&SHA256, &self.public).as_ref()[..12])
    }

    fn jwk(&self) -> Option<Json> {
        let (x, y) = self.public.get(1..)?.split_at_checked(32)?;
        Some(json!({
            "alg": ALGORITHM, "crv": "P-256", "kid": self.id(), "kty": "EC", "use": "sig",
            "x": BASE64.encode(x), "y": BASE64.encode(y),
        }))
    }
}

pub struct SigningKey {
    pub id: String,
    pair: EcdsaKeyPair,
}

fn no_randomness<E>(_: E) -> Status {
    Code::Unavailable.because("the operating system provides no random numbers")
}

impl SigningKey {
    pub fn sign(&self, text: &[u8]) -> Result<Signature> {
        self.pair
            .sign(&SystemRandom::new(), text)
            .map_err(no_randomness)
    }
}

pub struct Keys {
    documents: Arc<dyn Documents>,
    vault: Arc<dyn Vault>,
    /// The key that this broker signs with, and the version of the document that has it.
    current: Mutex<Option<(u64, Arc<SigningKey>)>>,
    /// A lock that makes concurrent pushes propose only one new key.
    loading: tokio::sync::Mutex<()>,
}

impl Keys {
    pub fn new(documents: Arc<dyn Documents>, vault: Arc<dyn Vault>) -> Keys {
        Keys {
            documents,
            vault,
            current: Mutex::default(),
            loading: Default::default(),
        }
    }

    fn read(&self) -> Result<(u64, StoredKeys)> {
        let document = self.documents.document(DOCUMENT);
        let document =
            document.ok_or_else(|| Code::Unavailable.because("the broker is starting"))?;
        Ok((document.version, StoredKeys::decode(document.value)?))
    }

    /// Decrypts a stored key, if this broker can. A key that is stored without encryption is no
    /// longer used once the cluster has a secret.
    fn open(&self, key: &StoredKey) -> Option<SigningKey> {
        let text = Some(&key.private).filter(|text| self.vault.seal(text, DOCUMENT) == **text)?;
        let pkcs8 = BASE64.decode(self.vault.open(text, DOCUMENT)?).ok()?;
        let pair = EcdsaKeyPair::from_pkcs8(&P256, &pkcs8, &SystemRandom::new()).ok()?;
        Some(SigningKey { id: key.id(), pair })
    }

    fn generate(&self) -> Result<StoredKey> {
        let random = SystemRandom::new();
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(&P256, &random).map_err(no_randomness)?;
        let pair =
            EcdsaKeyPair::from_pkcs8(&P256, pkcs8.as_ref(), &random).map_err(no_randomness)?;
        Ok(StoredKey {
            public: pair.public_key().as_ref().to_vec(),
            private: self.vault.seal(&BASE64.encode(pkcs8), DOCUMENT),
            created_ms: now_ms(),
        })
    }

    fn cached(&self) -> Option<Arc<SigningKey>> {
        let (version, key) = self.current.lock().clone()?;
        (self.documents.document_version(DOCUMENT) == Some(version)).then_some(key)
    }

    /// Returns the newest key that this broker can decrypt. If there is none, it stores a new key,
    /// and only that needs a quorum.
    pub async fn current(&self) -> Result<Arc<SigningKey>> {
        if let Some(key) = self.cached() {
            return Ok(key);
        }
        let _loading = self.loading.lock().await;
        for _ in 0..ATTEMPTS_MAX {
            let (version, mut keys) = self.read()?;
            if let Some(key) = keys.all.iter().rev().find_map(|key| self.open(key)) {
                let key = Arc::new(key);
                *self.current.lock() = Some((version, key.clone()));
                return Ok(key);
            }
            keys.all.push(self.generate()?);
            keys.all.drain(..keys.all.len().saturating_sub(KEYS_MAX));
            let next = Document {
                version: version + 1,
                value: keys.encode_to_vec().into(),
            };
            self.documents.replace_document(DOCUMENT, next).await?;
            self.documents.await_metadata().await?;
        }
        Err(Code::Unavailable.because("concurrent changes have prevented storing a signing key"))
    }

    /// Returns the public keys as JWKs. A replaced key stays in the list until the tokens that it
    /// has signed have expired.
    pub async fn published(&self, now_ms: i64) -> Result<Vec<Json>> {
        let (current, (_, keys)) = (self.current().await?, self.read()?);
        let successors = keys.all.iter().skip(1).map(Some).chain([None]);
        let is_recent = |key: &StoredKey| now_ms < key.created_ms + TOKEN_LIFETIME_SECONDS * 1000;
        let valid =
            keys.all.iter().zip(successors).filter(|(key, successor)| {
                successor.is_none_or(is_recent) || key.id() == current.id
            });
        Ok(valid.filter_map(|(key, _)| key.jwk()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;
    use futures_util::future::BoxFuture;

    #[derive(Default)]
    struct Metadata(Mutex<Document>);

    impl Documents for Metadata {
        fn document(&self, _: &str) -> Option<Document> {
            Some(self.0.lock().clone())
        }

        fn document_version(&self, _: &str) -> Option<u64> {
            Some(self.0.lock().version)
        }

        fn replace_document<'a>(
            &'a self,
            _: &'a str,
            next: Document,
        ) -> BoxFuture<'a, tidelog_messaging::Result<bool>> {
            *self.0.lock() = next;
            Box::pin(async { Ok(true) })
        }

        fn await_metadata(&self) -> BoxFuture<'_, tidelog_messaging::Result<()>> {
            Box::pin(async { Ok(()) })
        }

        fn await_live_brokers(&self) -> BoxFuture<'_, ()> {
            Box::pin(async {})
        }
    }

    /// A vault that seals a text by putting the secret and a period before it.
    struct Secret(&'static str);

    impl Vault for Secret {
        fn seal(&self, secret: &str, _: &str) -> String {
            match self.0.is_empty() || secret.contains('.') {
                true => secret.to_owned(),
                false => format!("{}.{secret}", self.0),
            }
        }

        fn open(&self, text: &str, _: &str) -> Option<String> {
            let (secret, text) = text.split_once('.').unwrap_or((self.0, text));
            (secret == self.0).then(|| text.to_owned())
        }
    }

    #[test]
    fn another_secret_replaces_the_key_and_the_earlier_one_is_published_for_an_hour() {
        let metadata = Arc::new(Metadata::default());
        let broker = |secret| Keys::new(metadata.clone(), Arc::new(Secret(secret)));
        let id = |secret| {
            let key = broker(secret).current().now_or_never().expect("ready");
            key.expect("a key").id.clone()
        };
        let published = |secret, now_ms| {
            let keys = broker(secret)
                .published(now_ms)
                .now_or_never()
                .expect("ready");
            Vec::from_iter(keys.expect("keys").iter().map(|key| key["kid"].clone()))
        };
        let ids = ["", "old", "new"].map(id);
        assert!(ids[0] != ids[1] && ids[1] != ids[2]);
        // During a rolling change, the brokers with the earlier secret add no further key.
        assert_eq!(["", "old", "new"].map(id), ids);
        assert_eq!(published("new", now_ms()), ids);
        let later_ms = now_ms() + TOKEN_LIFETIME_SECONDS * 1000;
        assert_eq!(published("new", later_ms), ids[2..]);
        assert_eq!(published("old", later_ms), ids[1..]);
    }
}
