//! The broker's side of SCRAM (RFC 5802, and RFC 7677 for SHA-256), without channel binding: both
//! sides prove that they know the password, or what was derived from it.

use super::credential::{is_same, sign, stored_key};
use crate::metadata::access::users::{Credential, ScramHash};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;

/// What a client says first.
#[derive(Debug, PartialEq, Eq)]
pub struct First {
    /// Or the id of a delegation token.
    pub user: String,
    /// Whether `user` is a token's id.
    pub by_token: bool,
    nonce: String,
    /// The GS2 header, which the client repeats in its final message.
    header: String,
    /// The message without its head, which both sides sign.
    bare: String,
}

/// What a client has been asked.
#[derive(Debug)]
pub struct Challenge {
    hash: ScramHash,
    credential: Credential,
    /// The GS2 header of the first message, in base64.
    binding: String,
    /// Both nonces.
    nonce: String,
    /// The first messages of both sides, as they are signed.
    said: String,
}

impl First {
    /// Reads `n,[a=NAME],n=NAME,r=NONCE[,KEY=VALUE…]`.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn read(message: &[u8]) -> Result<First, String> {
        let text = std::str::from_utf8(message).map_err(|_| "the message is no text")?;
        let mut parts = text.splitn(3, ',');
        let (binding, on_behalf_of, bare) = (parts.next(), parts.next(), parts.next());
        let (Some("n" | "y"), Some(on_behalf_of), Some(bare)) = (binding, on_behalf_of, bare)
        else {
            return Err("the message does not begin as one without channel binding".to_owned());
        };
        let mut fields = bare.split(',');
        let mut next = |key| fields.next().and_then(|field| field.strip_prefix(key));
        let (Some(user), Some(nonce)) = (next("n="), next("r=")) else {
            return Err("the message lacks a name or a nonce".to_owned());
        };
        let user = name(user)?;
        if user.is_empty() || nonce.is_empty() {
            return Err("the name or the nonce is empty".to_owned());
        }
        match on_behalf_of.strip_prefix("a=").map(name).transpose()? {
            None if !on_behalf_of.is_empty() => {
                return Err("the head of the message makes no sense".to_owned());
            }
            Some(other) if !other.is_empty() && other != user => {
                return Err(format!("{user} asks to be somebody else"));
            }
            _ => {}
        }
        let is_token = |field: &str| field.eq_ignore_ascii_case("tokenauth=true");
        Ok(First {
            user,
            by_token: fields.any(is_token),
            nonce: nonce.to_owned(),
            header: text[..text.len() - bare.len()].to_owned(),
            bare: bare.to_owned(),
        })
    }

    /// Asks for a proof that the client knows the password of `credential`. `nonce` was never used
    /// before.
    pub fn challenge(
        self,
        credential: Credential,
        hash: ScramHash,
        nonce: &str,
    ) -> (Challenge, String) {
        let nonce = format!("{}{nonce}", self.nonce);
        let (salt, iterations) = (BASE64.encode(&credential.salt), credential.iterations);
        let question = format!("r={nonce},s={salt},i={iterations}");
        let challenge = Challenge {
            hash,
            credential,
            binding: BASE64.encode(&self.header),
            said: format!("{},{question}", self.bare),
            nonce,
        };
        (challenge, question)
    }
}

impl Challenge {
    /// Reads `c=BINDING,r=NONCE[,KEY=VALUE…],p=PROOF`, and proves in return that this broker
    /// knows the user.
    ///
    /// # Errors
    /// Why the client is not that user.
    pub fn answer(self, message: &[u8]) -> Result<String, String> {
        let text = std::str::from_utf8(message).map_err(|_| "the message is no text")?;
        let (signed, proof) = text.rsplit_once(",p=").ok_or("there is no proof")?;
        let mut fields = signed.split(',');
        // The proof covers the header only through this field (RFC 5802, sections 5.1 and 6).
        let binding = fields.next().and_then(|field| field.strip_prefix("c="));
        if binding != Some(&self.binding) {
            return Err("the channel binding differs from the first message's header".to_owned());
        }
        // Many a librdkafka has its own nonce once more in front of both, which Kafka accepts. What
        // counts is that ours is signed.
        let nonce = fields.next().and_then(|field| field.strip_prefix("r="));
        if !nonce.is_some_and(|nonce| nonce.ends_with(&self.nonce)) {
            return Err("the answer is not to what was asked".to_owned());
        }
        let proof = BASE64
            .decode(proof)
            .map_err(|_| "the proof is not base64")?;
        let said = format!("{},{signed}", self.said);
        let signature = sign(self.hash, &self.credential.stored_key, said.as_bytes());
        let client_key = proof.iter().zip(&signature).map(|(p, s)| p ^ s);
        let client_key: Vec<u8> = client_key.collect();
        let stored_key = stored_key(self.hash, &client_key);
        if proof.len() != signature.len() || !is_same(&stored_key, &self.credential.stored_key) {
            return Err("wrong password".to_owned());
        }
        let own = sign(self.hash, &self.credential.server_key, said.as_bytes());
        Ok(format!("v={}", BASE64.encode(own)))
    }
}

/// A name as it is: on the way, commas and equals signs are `=2C` and `=3D`.
///
/// # Errors
/// When there is another equals sign in it.
pub fn name(escaped: &str) -> Result<String, String> {
    let mut parts = escaped.split('=');
    let mut name = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (sign, rest) = match (part.strip_prefix("2C"), part.strip_prefix("3D")) {
            (Some(rest), _) => (',', rest),
            (_, Some(rest)) => ('=', rest),
            _ => return Err("the name has an equals sign that is not escaped".to_owned()),
        };
        name.push(sign);
        name.push_str(rest);
    }
    Ok(name)
}
