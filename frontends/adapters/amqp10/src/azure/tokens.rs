//! The node `$cbs`, which accepts shared access signatures and JSON Web Tokens.
//!
//! A signature limits a connection to the entities below its resource, until it expires. Within
//! those entities, the ACLs of its access key's user apply.

use super::entity::path_of;
use crate::error::{LIMIT_EXCEEDED, Result, UNAUTHORIZED, fault};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode_str;
use ring::hmac;
use std::collections::BTreeMap;
use tidelog_messaging::{Credentials, Session, User};

const GRANTS_MAX: usize = 4096;
const TOKEN_BYTES_MAX: usize = 32 << 10;

/// The entities that the tokens of a connection cover.
#[derive(Default)]
pub struct Grants {
    /// The access key of all of the connection's signatures. Only one key is allowed, so that
    /// revoking it ends the connection. The text is empty for JSON Web Tokens.
    key_id: Option<String>,
    /// The expiry time of each grant in milliseconds since the Unix epoch, by its path in lower
    /// case.
    expiries: BTreeMap<String, i64>,
}

struct Signature {
    key_id: String,
    path: String,
    expiry_ms: i64,
    signed: String,
    digest: Vec<u8>,
}

impl Signature {
    fn parse(token: &str) -> Option<Signature> {
        let fields = token.strip_prefix("SharedAccessSignature ")?;
        let raw = |name| fields.split('&').find_map(|field| field.strip_prefix(name));
        let decoded = |name| percent_decode_str(raw(name)?).decode_utf8().ok();
        let resource = decoded("sr=")?;
        // The query is removed, because the administration clients sign the whole URL of a request.
        let resource = resource.split('?').next().unwrap_or_default();
        let resource = percent_decode_str(resource).decode_utf8_lossy();
        // A resource may leave out its scheme, but not its host.
        let after_scheme = resource
            .split_once("://")
            .map_or(&*resource, |(_, rest)| rest);
        Some(Signature {
            key_id: decoded("skn=")?.into_owned(),
            path: path_of(&format!("sb://{after_scheme}")).to_ascii_lowercase(),
            expiry_ms: raw("se=")?.parse::<i64>().ok()?.saturating_mul(1000),
            signed: format!("{}\n{}", raw("sr=")?, raw("se=")?),
            digest: STANDARD.decode(&*decoded("sig=")?).ok()?,
        })
    }

    fn is_valid(&self, secret: &str, now_ms: i64) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        hmac::verify(&key, self.signed.as_bytes(), &self.digest).is_ok() && self.expiry_ms > now_ms
    }
}

impl Grants {
    /// Verifies a token, records its grant, and returns its user. The caller must end the
    /// connection if that user differs from the user of an earlier token.
    pub async fn put(&mut self, session: &dyn Session, token: &str, now_ms: i64) -> Result<User> {
        self.expiries.retain(|_, expiry_ms| *expiry_ms > now_ms);
        if self.expiries.len() >= GRANTS_MAX || token.len() > TOKEN_BYTES_MAX {
            return Err(fault(
                LIMIT_EXCEEDED,
                format!("a connection may have {GRANTS_MAX} tokens of {TOKEN_BYTES_MAX} bytes"),
            ));
        }
        let signature = Signature::parse(token);
        let key_id = signature.as_ref().map_or("", |signature| &signature.key_id);
        if self
            .key_id
            .as_ref()
            .is_some_and(|earlier| earlier != key_id)
        {
            return Err(fault(
                UNAUTHORIZED,
                "all tokens of a connection must have the same access key",
            ));
        }
        let verify = &|secret: &str| {
            signature
                .as_ref()
                .is_some_and(|s| s.is_valid(secret, now_ms))
        };
        let credentials = match signature {
            Some(_) => Credentials::Signature { key_id, verify },
            None => Credentials::Password {
                name: "",
                password: token,
            },
        };
        let user = session.authenticate(credentials).await;
        let user =
            user.ok_or_else(|| fault(UNAUTHORIZED, "the token is invalid or has expired"))?;
        self.key_id = Some(key_id.to_owned());
        // The grant of a JSON Web Token needs no expiry, because the authenticated session ends by
        // itself when the token expires.
        let (path, expiry_ms) =
            signature.map_or((String::new(), i64::MAX), |s| (s.path, s.expiry_ms));
        self.expiries.insert(path, expiry_ms);
        Ok(user)
    }

    pub fn check(&self, path: &str, now_ms: i64) -> Result {
        let folded = path.to_ascii_lowercase();
        let mut ends = path
            .match_indices('/')
            .map(|(at, _)| at)
            .chain([0, path.len()]);
        match ends.any(|end| {
            self.expiries
                .get(&folded[..end])
                .is_some_and(|ms| *ms > now_ms)
        }) {
            true => Ok(()),
            false => Err(fault(
                UNAUTHORIZED,
                format!("the connection has no valid token for '{path}'"),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_covers_the_entities_below_its_resource_until_it_expires() {
        let token = "SharedAccessSignature sr=sb%3A%2F%2Fhost%2Forders&se=2&skn=key&\
                     sig=eO34M6d1SUJCK%2BmjQtBW1TXTOQ8xDrXnc0dMiGUwyi0%3D";
        let signature = Signature::parse(token).expect("a signature");
        assert!(signature.is_valid("secret", 1999));
        assert!(!signature.is_valid("secret", 2000) && !signature.is_valid("other", 0));
        let grants = Grants {
            key_id: None,
            expiries: [(signature.path, signature.expiry_ms)].into(),
        };
        for (path, now_ms, expected) in [
            ("orders", 0, true),
            ("Orders/$management", 0, true),
            ("orders2", 0, false),
            ("", 0, false),
            ("orders", 2000, false),
        ] {
            assert_eq!(grants.check(path, now_ms).is_ok(), expected, "{path}");
        }
    }
}
