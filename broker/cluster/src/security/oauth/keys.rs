//! JSON Web Keys (RFC 7517) and signature verification (RFC 7518).

use super::token::Token;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};
use serde::Deserialize;
use serde_json::Value;
use std::fmt;
use std::ops::RangeInclusive;

/// Supported RSA modulus sizes. Shorter keys are insecure and longer ones are slow.
const RSA_BYTES: RangeInclusive<usize> = 256..=1024;

/// Describes a [`KeySet`] that is empty.
pub const NO_KEYS: &str =
    "the JWKS has no signing key of type RSA (2048 to 8192 bits), P-256, P-384 or Ed25519";

/// The keys of one issuer.
pub struct KeySet(Vec<Key>);

struct Key {
    id: Option<String>,
    /// The only algorithm that the key may be used with, if it declares one.
    algorithm: Option<String>,
    public: PublicKey,
}

enum PublicKey {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    Curve(Curve, Vec<u8>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Curve {
    P256,
    P384,
    Ed25519,
}

/// The reason why a signature was not verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VerifyError {
    /// The token is invalid, and refreshing the keys would not help.
    Invalid(String),
    /// No key matches the token, or none has its key ID.
    UnknownKey,
    /// The key with the token's key ID did not sign it. The issuer may have replaced that key.
    WrongSignature,
}

/// The verification method of a signature algorithm.
enum Verifier {
    Rsa(&'static RsaParameters),
    Curve(Curve, &'static dyn VerificationAlgorithm),
}

/// HMAC algorithms are deliberately absent: anyone could sign with a public key as the secret.
fn verifier_for(algorithm: &str) -> Option<Verifier> {
    Some(match algorithm {
        "RS256" => Verifier::Rsa(&signature::RSA_PKCS1_2048_8192_SHA256),
        "RS384" => Verifier::Rsa(&signature::RSA_PKCS1_2048_8192_SHA384),
        "RS512" => Verifier::Rsa(&signature::RSA_PKCS1_2048_8192_SHA512),
        "PS256" => Verifier::Rsa(&signature::RSA_PSS_2048_8192_SHA256),
        "PS384" => Verifier::Rsa(&signature::RSA_PSS_2048_8192_SHA384),
        "PS512" => Verifier::Rsa(&signature::RSA_PSS_2048_8192_SHA512),
        "ES256" => Verifier::Curve(Curve::P256, &signature::ECDSA_P256_SHA256_FIXED),
        "ES384" => Verifier::Curve(Curve::P384, &signature::ECDSA_P384_SHA384_FIXED),
        // RFC 9864 names the algorithm `Ed25519`.
        "EdDSA" | "Ed25519" => Verifier::Curve(Curve::Ed25519, &signature::ED25519),
        _ => return None,
    })
}

/// A key as it appears in a JWKS.
#[derive(Deserialize)]
struct Jwk {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    #[serde(rename = "use")]
    purpose: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl KeySet {
    /// Parses a JWKS. Keys that cannot verify a token are skipped, so the result may be empty.
    ///
    /// # Errors
    /// Fails if the text is not a JWKS.
    pub fn read(text: &[u8]) -> Result<KeySet, String> {
        #[derive(Deserialize)]
        struct Set {
            keys: Vec<Value>,
        }
        let text = tidelog_values::text::decode_json(text).map_err(|error| error.to_string())?;
        let set: Result<Set, _> = serde_json::from_str(&text);
        let set = set.map_err(|_| {
            r#"the document is not a JWKS, which starts with {"keys": ["#.to_owned()
        })?;
        let keys = set.keys.into_iter().filter_map(|key| {
            let jwk: Jwk = serde_json::from_value(key).ok()?;
            jwk.key()
        });
        Ok(KeySet(keys.collect()))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Verifies the signature of a token.
    ///
    /// # Errors
    /// Returns the reason why the signature was not verified.
    pub fn verify(&self, token: &Token<'_>) -> Result<(), VerifyError> {
        let (algorithm, id) = (&*token.header.alg, token.header.kid.as_deref());
        let Some(verifier) = verifier_for(algorithm) else {
            return Err(VerifyError::Invalid(format!(
                "unsupported signature algorithm {algorithm:?}; expected RS256 to 512, PS256 \
                 to 512, ES256, ES384 or EdDSA"
            )));
        };
        let is_named = |key: &&Key| id.is_some() && key.id.as_deref() == id;
        let is_candidate = |key: &&Key| id.is_none() || key.id.is_none() || is_named(key);
        let mut candidates = self.0.iter().filter(is_candidate);
        if candidates.any(|key| key.verifies(token, &verifier)) {
            return Ok(());
        }
        match self.0.iter().any(|key| is_named(&key)) {
            true => Err(VerifyError::WrongSignature),
            false => Err(VerifyError::UnknownKey),
        }
    }
}

impl Key {
    fn verifies(&self, token: &Token<'_>, verifier: &Verifier) -> bool {
        let own = self.algorithm.as_deref();
        if own.is_some_and(|own| own != token.header.alg) {
            return false;
        }
        let checked = match (&self.public, verifier) {
            (PublicKey::Rsa { n, e }, Verifier::Rsa(parameters)) => {
                let key = RsaPublicKeyComponents { n, e };
                key.verify(parameters, token.signed, &token.signature)
            }
            (PublicKey::Curve(own, point), Verifier::Curve(curve, algorithm)) if own == curve => {
                let key = UnparsedPublicKey::new(*algorithm, point);
                key.verify(token.signed, &token.signature)
            }
            _ => return false,
        };
        checked.is_ok()
    }
}

impl Jwk {
    fn key(self) -> Option<Key> {
        if self.purpose.is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let public = match (&*self.kty, self.crv.as_deref()) {
            ("RSA", _) => PublicKey::Rsa {
                n: number(&self.n?).filter(|n| RSA_BYTES.contains(&n.len()))?,
                e: number(&self.e?)?,
            },
            ("EC", Some("P-256")) => PublicKey::Curve(Curve::P256, point(&self.x?, &self.y?, 32)?),
            ("EC", Some("P-384")) => PublicKey::Curve(Curve::P384, point(&self.x?, &self.y?, 48)?),
            ("OKP", Some("Ed25519")) => PublicKey::Curve(Curve::Ed25519, decode(&self.x?)?),
            _ => return None,
        };
        Some(Key {
            id: self.kid,
            algorithm: self.alg,
            public,
        })
    }
}

/// RFC 7518 requires base64url without padding. Some issuers add padding or use the standard
/// alphabet, and Kafka accepts both.
fn decode(text: &str) -> Option<Vec<u8>> {
    let text = text
        .trim_end_matches('=')
        .replace('+', "-")
        .replace('/', "_");
    URL_SAFE_NO_PAD.decode(text).ok()
}

/// Decodes an integer without the leading zeros that some issuers add and ring rejects.
fn number(text: &str) -> Option<Vec<u8>> {
    let bytes = decode(text)?;
    let first = bytes.iter().position(|byte| *byte != 0)?;
    Some(bytes[first..].to_vec())
}

/// Builds an uncompressed point, as ring expects.
fn point(x: &str, y: &str, length: usize) -> Option<Vec<u8>> {
    let mut point = vec![4];
    for coordinate in [x, y] {
        let bytes = number(coordinate)?;
        point.resize(point.len() + length.checked_sub(bytes.len())?, 0);
        point.extend(bytes);
    }
    Some(point)
}

impl fmt::Debug for KeySet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys", self.0.len())
    }
}
