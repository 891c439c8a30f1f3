//! The TLS and SASL settings of a profile, and their conversion to client configuration.

use crate::login::store::Store;
use crate::login::tokens;
use anyhow::{Context, Error, Result, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::ValueEnum;
use serde::Deserialize;
use std::fmt;
use std::path::{Path, PathBuf, absolute};
use tidelog_client::{ClientCredentials, Sasl, ScramHash, TlsConfig, TokenSource};

/// Certificates or a key in PEM format: either inline text or a file name.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub(super) struct Pem(String);

const BEGIN: &str = "-----BEGIN";

impl Pem {
    pub(super) fn new(text: impl Into<String>) -> Pem {
        Pem(text.into())
    }

    /// The file name; `None` for inline text, which may contain a private key.
    pub(super) fn file(&self) -> Option<&str> {
        (!self.0.contains(BEGIN)).then_some(&self.0)
    }

    /// Makes the file name absolute; inline text is unchanged.
    pub(super) fn into_absolute(self) -> Result<Pem> {
        match self.file() {
            Some(file) => Ok(Pem::new(absolute_path(Path::new(file))?.to_string_lossy())),
            None => Ok(self),
        }
    }

    pub(super) fn as_written(&self) -> &str {
        &self.0
    }

    pub(super) fn load(&self) -> Result<Vec<u8>> {
        match self.file() {
            Some(file) => {
                let bytes = read(Path::new(file))?;
                let pem = tidelog_values::text::normalize_pem(&bytes);
                Ok(pem.with_context(|| format!("read {file}"))?.into_owned())
            }
            None => Ok(self.0.clone().into_bytes()),
        }
    }
}

impl fmt::Debug for Pem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.file().unwrap_or("(text)"))
    }
}

/// A value that is redacted in debug output.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub(super) struct Secret(pub(super) String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("(secret)")
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Tls {
    /// The CAs trusted for broker certificates; `None` for the system's trust store.
    pub authorities: Option<Pem>,
    /// The client certificate for mutual TLS.
    pub certificate: Option<Pem>,
    /// `None` if the key is in the certificate file.
    pub key: Option<Pem>,
    /// Skips host name verification of broker certificates.
    pub any_host: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, ValueEnum)]
pub(super) enum Mechanism {
    #[serde(rename = "PLAIN")]
    #[value(name = "PLAIN")]
    Plain,
    #[serde(rename = "SCRAM-SHA-256")]
    #[value(name = "SCRAM-SHA-256")]
    Scram256,
    #[serde(rename = "SCRAM-SHA-512")]
    #[value(name = "SCRAM-SHA-512")]
    Scram512,
    #[serde(rename = "OAUTHBEARER")]
    #[value(name = "OAUTHBEARER")]
    Bearer,
}

impl Mechanism {
    pub(super) fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram256 => "SCRAM-SHA-256",
            Mechanism::Scram512 => "SCRAM-SHA-512",
            Mechanism::Bearer => "OAUTHBEARER",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SaslProfile {
    pub mechanism: Mechanism,
    /// Used by all mechanisms except OAUTHBEARER.
    pub user: Option<String>,
    pub password: Option<Secret>,
    /// A file whose first line is the password.
    pub password_file: Option<PathBuf>,
    /// Whether user and password are the id and HMAC of a delegation token.
    #[serde(default)]
    pub delegation_token: bool,
    /// A file that contains a bearer token.
    pub token_file: Option<PathBuf>,
    /// A command that prints a bearer token.
    pub token_command: Option<String>,
    /// The OAuth token endpoint, which issues tokens for `client` and its secret.
    pub token_url: Option<String>,
    pub client: Option<String>,
    pub secret: Option<Secret>,
    /// A file whose first line is the client secret.
    pub secret_file: Option<PathBuf>,
    pub scope: Option<String>,
    /// A PEM file with the CAs trusted for `token_url`.
    pub token_authorities: Option<PathBuf>,
    /// The login that provides the tokens.
    #[serde(skip)]
    pub login: Option<Store>,
}

/// Makes a path absolute, so that a profile works from any directory.
pub(super) fn absolute_path(path: &Path) -> Result<PathBuf> {
    if path.to_str().is_none() {
        bail!("{}: the file name is not valid UTF-8", path.display());
    }
    absolute(path).with_context(|| path.display().to_string())
}

pub(super) fn read(file: &Path) -> Result<Vec<u8>> {
    std::fs::read(file).with_context(|| format!("read {}", file.display()))
}

impl Tls {
    pub(super) fn load(&self) -> Result<TlsConfig> {
        let mut builder = TlsConfig::builder();
        if let Some(authorities) = &self.authorities {
            builder = builder.authorities(authorities.load()?);
        }
        if self.any_host {
            builder = builder.any_host();
        }
        match (&self.certificate, &self.key) {
            (None, None) => {}
            (Some(certificate), Some(key)) => {
                builder = builder.identity(certificate.load()?, key.load()?);
            }
            (Some(both), None) => {
                let both = both.load()?;
                if !String::from_utf8_lossy(&both).contains("PRIVATE KEY-----") {
                    bail!("tls: the certificate needs a private key; set `key` or --tls-key FILE");
                }
                builder = builder.identity(both.clone(), both);
            }
            (None, Some(_)) => {
                bail!(
                    "tls: the key needs a certificate; set `certificate` or --tls-certificate \
                     FILE"
                )
            }
        }
        Ok(builder.build()?)
    }
}

fn load_secret(field: &str, (inline, file): (&Option<Secret>, &Option<PathBuf>)) -> Result<String> {
    match (inline, file) {
        (Some(secret), None) => Ok(secret.0.clone()),
        (None, Some(file)) => {
            let secret = tidelog_values::text::first_line(&read(file)?[..]);
            secret.with_context(|| format!("read {}", file.display()))
        }
        _ => bail!("sasl: set either {field} or {field}_file (--sasl-{field}-file FILE)"),
    }
}

impl SaslProfile {
    pub(super) fn new(mechanism: Mechanism) -> SaslProfile {
        SaslProfile {
            mechanism,
            user: None,
            password: None,
            password_file: None,
            delegation_token: false,
            token_file: None,
            token_command: None,
            token_url: None,
            client: None,
            secret: None,
            secret_file: None,
            scope: None,
            token_authorities: None,
            login: None,
        }
    }

    pub(super) fn load(&self) -> Result<Sasl> {
        if let Some(store) = &self.login {
            return Ok(tokens::sasl(store.clone()));
        }
        let hash = match self.mechanism {
            Mechanism::Bearer => return Ok(Sasl::tokens(self.tokens()?)),
            Mechanism::Scram256 => Some(ScramHash::Sha256),
            Mechanism::Scram512 => Some(ScramHash::Sha512),
            Mechanism::Plain => None,
        };
        let user = self.user.as_deref();
        let user = user.context("sasl: no user name; set user or --sasl-user NAME")?;
        let password = load_secret("password", (&self.password, &self.password_file))?;
        Ok(match hash {
            None if self.delegation_token => {
                bail!("sasl: delegation tokens require SCRAM-SHA-256 or SCRAM-SHA-512")
            }
            None => Sasl::plain(user, password),
            Some(hash) if self.delegation_token => {
                let secret = BASE64.decode(password.trim());
                let secret = secret.map_err(|_| {
                    Error::msg("sasl: the password of a delegation token is its HMAC, in base64")
                })?;
                Sasl::delegation_token(hash, user, &secret)
            }
            Some(hash) => Sasl::scram(hash, user, password),
        })
    }

    fn tokens(&self) -> Result<TokenSource> {
        Ok(
            match (&self.token_file, &self.token_command, &self.token_url) {
                (Some(file), None, None) => TokenSource::File(file.clone()),
                (None, Some(command), None) => TokenSource::Command(command.clone()),
                (None, None, Some(url)) => {
                    let client = self.client.as_deref();
                    let client =
                        client.context("sasl: token_url needs client (--sasl-client ID)")?;
                    let secret = load_secret("secret", (&self.secret, &self.secret_file))?;
                    let mut provider = ClientCredentials::new(url, client, secret);
                    provider.scope = self.scope.clone();
                    provider.authorities = self.token_authorities.clone();
                    TokenSource::ClientCredentials(provider)
                }
                _ => bail!(
                    "sasl: OAUTHBEARER needs exactly one token source: token_file, \
                     token_command or token_url (--sasl-token-file, --sasl-token-command, \
                     --sasl-token-url)"
                ),
            },
        )
    }
}
