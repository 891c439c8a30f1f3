//! Encrypts secrets with a key that is derived from the secret that all brokers share.
//!
//! The format is the prefix, and in Base64 a mark of the key, a nonce, and the ciphertext of AES-256-GCM.
//! The nonce is derived from the secret and its context, so that an unchanged secret changes no metadata.

use super::tokens::hmac_of;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use tidelog_messaging::SEALED_PREFIX;

/// A multiple of three, so that the mark is the start of the Base64.
const MARK_BYTES: usize = 6;

/// Delegation tokens derive their passwords from their ids, which have no spaces.
fn derive(broker_secret: &str, purpose: &str) -> Vec<u8> {
    hmac_of(broker_secret, &format!("sealing {purpose}"))
}

fn key(broker_secret: &str) -> LessSafeKey {
    let key = UnboundKey::new(&AES_256_GCM, &derive(broker_secret, "key")[..32]);
    LessSafeKey::new(key.expect("the key has the algorithm's length"))
}

/// What every text begins with that was encrypted with this broker secret.
fn marked_prefix(broker_secret: &str) -> String {
    let mark = BASE64.encode(&derive(broker_secret, "mark")[..MARK_BYTES]);
    format!("{SEALED_PREFIX}{mark}")
}

pub fn seal(broker_secret: &str, secret: &str, context: &str) -> String {
    let input = format!("nonce {} {context}{secret}", context.len());
    let mut nonce = [0; NONCE_LEN];
    nonce.copy_from_slice(&derive(broker_secret, &input)[..NONCE_LEN]);
    let mut sealed = secret.as_bytes().to_vec();
    let (unique, context) = (Nonce::assume_unique_for_key(nonce), Aad::from(context));
    let result = key(broker_secret).seal_in_place_append_tag(unique, context, &mut sealed);
    result.expect("a secret is shorter than the algorithm's limit");
    marked_prefix(broker_secret) + &BASE64.encode([&nonce[..], &sealed].concat())
}

/// `None` unless [`seal`] has returned `text` for this broker secret and context.
pub fn open(broker_secret: &str, text: &str, context: &str) -> Option<String> {
    let encoded = text.strip_prefix(&marked_prefix(broker_secret))?;
    let mut bytes = BASE64.decode(encoded).ok()?;
    let (nonce, sealed) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
    let nonce = Nonce::assume_unique_for_key(*nonce);
    let secret = key(broker_secret).open_in_place(nonce, Aad::from(context), sealed);
    String::from_utf8(secret.ok()?.to_vec()).ok()
}

/// Whether the bytes contain a text that was encrypted with another broker secret.
pub fn has_foreign_secret(broker_secret: &str, bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    text.matches(SEALED_PREFIX).count() > text.matches(&marked_prefix(broker_secret)).count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn only_the_same_key_and_context_open_a_secret(secret in ".{0,80}", context in ".{0,20}") {
            let sealed = seal("shared", &secret, &context);
            prop_assert_eq!(&sealed, &seal("shared", &secret, &context));
            prop_assert_eq!(open("shared", &sealed, &context), Some(secret));
            prop_assert_eq!(open("other", &sealed, &context), None);
            prop_assert_eq!(open("shared", &sealed, &format!("{context}x")), None);
            prop_assert_eq!(open("shared", &sealed[..sealed.len() - 2], &context), None);
            prop_assert!(!has_foreign_secret("shared", sealed.as_bytes()));
            prop_assert!(has_foreign_secret("other", sealed.as_bytes()));
        }
    }
}
