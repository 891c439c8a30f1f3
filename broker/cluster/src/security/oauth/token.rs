//! Parses JSON Web Tokens (RFC 7519, RFC 7515): header, claims and signature, each in base64url and
//! separated by dots.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64URL;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

/// A parsed but unverified token.
pub struct Token<'a> {
    pub header: Header,
    pub claims: Map<String, Value>,
    /// The encoded header and claims that the signature covers.
    pub signed: &'a [u8],
    pub signature: Vec<u8>,
}

/// The token's header.
#[derive(Deserialize)]
pub struct Header {
    pub alg: String,
    /// The key ID.
    pub kid: Option<String>,
    /// Critical extensions, which a validator must understand or reject.
    crit: Option<IgnoredAny>,
}

impl Token<'_> {
    /// # Errors
    /// Describes the problem without quoting the token.
    pub fn read(text: &str) -> Result<Token<'_>, String> {
        let parts: Vec<&str> = text.splitn(4, '.').collect();
        let [header, claims, signature] = parts[..] else {
            return Err(
                "the token is not a JWT: expected three parts separated by dots".to_owned(),
            );
        };
        let decoded = |part: &str, name| {
            let decoded = BASE64URL.decode(part);
            decoded.map_err(|_| format!("invalid base64url in the token's {name}"))
        };
        let signature = decoded(signature, "signature")?;
        let signed = &text.as_bytes()[..header.len() + 1 + claims.len()];
        let header = serde_json::from_slice(&decoded(header, "header")?);
        let header: Header =
            header.map_err(|_| "the token's header is not that of a signed JWT")?;
        if header.crit.is_some() {
            return Err("the token's header requires an unsupported extension (crit)".to_owned());
        }
        let claims = serde_json::from_slice(&decoded(claims, "claims")?);
        Ok(Token {
            header,
            claims: claims.map_err(|_| "the token's claims are not a JSON object")?,
            signed,
            signature,
        })
    }
}
