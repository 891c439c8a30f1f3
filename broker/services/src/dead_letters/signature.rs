//! Signs dead letters, so that a redrive can tell a broker's history from one that a client wrote.
//!
//! A signature is the last header of its record. It is the HMAC-SHA256 of the key, the value and the
//! other headers, so it cannot be moved to another message. The cluster's key is a document of the
//! catalog, which a standby copies and a backup does not.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;
use ring::hmac;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::catalog::change;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::catalog::commands::{CatalogChange, DocumentRecord};
use tidelog_messaging::{Error, Message, SIGNATURE_EXTENSION, record};
use uuid::Uuid;

const DOCUMENT: &str = "dead-letter-key";
/// The header with the signature of a plain share group's dead letter.
pub const HEADER: &[u8] = b"__dlq.errors.signature";
/// An upper bound on the size of that header.
pub const HEADER_BYTES: usize = 72;

#[derive(Debug)]
pub struct SigningKey(hmac::Key);

impl SigningKey {
    fn new(secret: &[u8]) -> SigningKey {
        SigningKey(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    /// Returns `None` if no broker has signed a dead letter yet.
    pub fn of(image: &MetadataImage) -> Option<SigningKey> {
        Some(SigningKey::new(&image.catalog.document(DOCUMENT)?.value))
    }

    /// Returns the key, and creates it on first use.
    ///
    /// # Errors
    /// Fails if the key must be created while the metadata has no quorum.
    pub async fn ensure(cluster: &Cluster) -> Result<SigningKey, Error> {
        let image = cluster.metadata.load_full();
        if let Some(key) = SigningKey::of(&image) {
            return Ok(key);
        }
        if image.cluster_id.is_empty() {
            return Err(Error::Unavailable(
                "the cluster is still forming".to_owned(),
            ));
        }
        let secret = [Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()];
        let document = DocumentRecord {
            name: DOCUMENT.to_owned(),
            version: 1,
            value: secret.concat().into(),
        };
        // Of concurrent proposals, only the first is applied.
        change(cluster, CatalogChange::SetDocument(document), None).await?;
        let behind = || Error::Unavailable("this broker's metadata is behind".to_owned());
        SigningKey::of(&cluster.metadata.load()).ok_or_else(behind)
    }

    /// `format` keeps a signature of one kind of dead letter from being valid for the other.
    fn sign<'a>(&self, format: &'a [u8], parts: impl IntoIterator<Item = &'a [u8]>) -> String {
        let mut context = hmac::Context::with_key(&self.0);
        for part in [format].into_iter().chain(parts) {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        BASE64.encode(context.sign())
    }

    /// Compares in a time that reveals nothing about `expected`.
    fn matches(&self, expected: &str, given: &[u8]) -> bool {
        hmac::verify(
            &self.0,
            expected.as_bytes(),
            hmac::sign(&self.0, given).as_ref(),
        )
        .is_ok()
    }

    /// Returns the value of [`HEADER`] for a plain share group's dead letter.
    pub fn sign_record<'a>(
        &self,
        key_and_value: [&'a [u8]; 2],
        headers: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> String {
        let headers = headers.flat_map(|(name, value)| [name, value]);
        self.sign(HEADER, key_and_value.into_iter().chain(headers))
    }

    /// Returns whether a broker wrote this record as a plain share group's dead letter.
    pub fn has_signed_record(&self, fields: &Bytes) -> bool {
        let mut headers = Vec::from_iter(record::headers(fields));
        let Some((HEADER, given)) = headers.pop() else {
            return false;
        };
        let message = record::decode(fields.clone());
        let contents = [message.key.as_deref().unwrap_or_default(), &message.body];
        self.matches(&self.sign_record(contents, headers.into_iter()), given)
    }

    /// The time to live and the due time are left out, because a target may set them. A redrive
    /// does not keep them.
    fn signature_of(&self, mut message: Message) -> String {
        (message.ttl_ms, message.due_ms) = (None, None);
        // Stored signatures were computed with an empty value in place of a null one.
        message.is_tombstone = false;
        let body = std::mem::take(&mut message.body);
        self.sign(
            SIGNATURE_EXTENSION.as_bytes(),
            [&body[..], &record::encode(&message)],
        )
    }

    /// Signs the dead letter of a declared queue.
    pub fn sign_message(&self, message: &mut Message) {
        message
            .extensions
            .retain(|(name, _)| name != SIGNATURE_EXTENSION);
        let signature = self.signature_of(message.clone());
        message
            .extensions
            .push((SIGNATURE_EXTENSION.to_owned(), signature.into()));
    }

    /// Returns whether a broker wrote this message as the dead letter of a declared queue.
    pub fn has_signed_message(&self, message: &Message) -> bool {
        let mut rest = message.clone();
        let last = rest
            .extensions
            .pop_if(|(name, _)| name == SIGNATURE_EXTENSION);
        last.is_some_and(|(_, given)| self.matches(&self.signature_of(rest), &given))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use tidelog_messaging::Value;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_signature_survives_storage_and_no_change(
            body: Vec<u8>, key: Option<Vec<u8>>, name in "(tl\\.)?[a-z]{0,9}", number: i64,
            at: prop::sample::Index, flipped in 1..=u8::MAX,
        ) {
            let mut message = Message {
                body: body.into(),
                key: key.map(Bytes::from),
                properties: vec![(name, Value::I64(number))],
                ..Message::default()
            };
            let key = SigningKey::new(b"cluster");
            prop_assert!(!key.has_signed_message(&message));
            key.sign_message(&mut message);
            let stored = record::encode(&message);
            prop_assert!(key.has_signed_message(&record::decode(stored.clone())));
            prop_assert!(!key.has_signed_record(&stored));
            prop_assert!(!SigningKey::new(b"other").has_signed_message(&message));
            let mut changed = stored.to_vec();
            *at.get_mut(&mut changed) ^= flipped;
            let changed = Message { is_tombstone: false, ..record::decode(changed.into()) };
            prop_assert_eq!(key.has_signed_message(&changed), changed == message);
        }
    }
}
