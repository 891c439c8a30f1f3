//! The schema registry of a profile, and the rules for sending credentials to a registry.

use super::auth::{Mechanism, Pem, SaslProfile, Secret, absolute_path, read};
use super::{AuthOptions, Profile};
use anyhow::{Context, Result, bail};
use clap::Args;
use serde::Deserialize;
use serde_json::{Value, json};
use std::fmt;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use tidelog_client::schemas::{Credentials, RegistryConfig, RegistryUrl};

/// Registry URLs as they were written. They may include a password, so they are not parsed by clap,
/// whose errors quote the value.
#[derive(Clone, PartialEq, Eq, Deserialize)]
#[serde(transparent)]
pub(crate) struct Urls(String);

impl From<String> for Urls {
    fn from(text: String) -> Urls {
        Urls(text)
    }
}

impl Urls {
    pub(crate) fn config(&self) -> Result<RegistryConfig> {
        Ok(RegistryConfig::new(&self.0)?)
    }

    pub(super) fn as_written(&self) -> &str {
        &self.0
    }

    /// Each URL without its credentials; none if one is invalid.
    pub(crate) fn shown(&self) -> Vec<String> {
        let config = self.config();
        let urls = config.iter().flat_map(RegistryConfig::urls);
        urls.map(ToString::to_string).collect()
    }
}

impl fmt::Debug for Urls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shown().fmt(f)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct RegistryProfile {
    pub url: Urls,
    /// `None` to use the SASL credentials.
    pub user: Option<String>,
    pub password: Option<Secret>,
    /// A file whose first line is the password.
    pub password_file: Option<PathBuf>,
    /// `None` to use the CAs that are trusted for the brokers.
    pub authorities: Option<Pem>,
}

/// Reads the first line of a file.
pub(crate) fn read_secret(file: &Path) -> Result<String> {
    let secret = tidelog_values::text::first_line(&read(file)?[..]);
    secret.with_context(|| format!("read {}", file.display()))
}

impl RegistryProfile {
    pub(super) fn new(url: Urls) -> RegistryProfile {
        RegistryProfile {
            url,
            user: None,
            password: None,
            password_file: None,
            authorities: None,
        }
    }

    fn credentials(&self) -> Result<Option<Credentials>> {
        let (user, password) = match (&self.user, &self.password, &self.password_file) {
            (None, None, None) => return Ok(None),
            (Some(user), Some(password), None) => (user, password.0.clone()),
            (Some(user), None, Some(file)) => (user, read_secret(file)?),
            _ => bail!("registry: set user, and either password or password_file"),
        };
        Ok(Some(Credentials::basic(user, password)))
    }

    /// Fails if a URL is invalid or a file cannot be read.
    pub(super) fn check(&self) -> Result<()> {
        self.url.config()?;
        self.authorities.as_ref().map(Pem::load).transpose()?;
        self.credentials().map(drop)
    }

    /// The fields for `profile show`, without secrets.
    pub(super) fn fields(&self) -> [(&'static str, Value); 5] {
        let authorities = self.authorities.as_ref();
        let authorities = authorities.map(|pem| pem.file().unwrap_or("(text)"));
        let password = self.password.as_ref().map(|_| "(secret)");
        [
            ("registry", json!(self.url.shown().join(","))),
            ("registry_user", json!(self.user)),
            ("registry_password", json!(password)),
            ("registry_password_file", json!(self.password_file)),
            ("registry_ca", json!(authorities)),
        ]
    }
}

/// The options of `profile add` for a schema registry.
#[derive(Debug, Args)]
pub(super) struct RegistryOptions {
    /// Schema registry as http[s]://HOST[:PORT],...; defaults to that in --command-config
    #[arg(long, value_name = "URLS")]
    registry: Option<Urls>,
    /// User name for the registry; by default the SASL credentials are used
    #[arg(long, value_name = "NAME", requires = "registry_password_file")]
    registry_user: Option<String>,
    /// File whose first line is the password for the registry
    #[arg(long, value_name = "FILE", requires = "registry_user")]
    registry_password_file: Option<PathBuf>,
    /// PEM file with the CA certificates for the registry; defaults to those for the brokers
    #[arg(long, value_name = "FILE")]
    registry_ca: Option<PathBuf>,
}

/// The error of a command that needs a registry, and has no address for one.
#[derive(Debug)]
pub struct Unspecified;

impl std::fmt::Display for Unspecified {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(
            "no schema registry is specified; use --registry URL, TIDELOG_REGISTRY or a profile \
             with a registry. Tidelog serves it at each broker's http.listener, port 9292 by default",
        )
    }
}

impl std::error::Error for Unspecified {}

impl RegistryOptions {
    pub(super) fn apply_to(
        self,
        imported: Option<RegistryProfile>,
    ) -> Result<Option<RegistryProfile>> {
        // The imported credentials belong to the imported URL.
        let Some(mut registry) = self.registry.map(RegistryProfile::new).or(imported) else {
            if self.registry_user.is_some() || self.registry_ca.is_some() {
                bail!("no schema registry; specify --registry URL");
            }
            return Ok(None);
        };
        if let Some(file) = &self.registry_password_file {
            (registry.user, registry.password) = (self.registry_user, None);
            registry.password_file = Some(absolute_path(file)?);
        }
        if let Some(file) = &self.registry_ca {
            registry.authorities = Some(Pem::new(absolute_path(file)?.to_string_lossy()));
        }
        Ok(Some(registry))
    }
}

/// How a command reaches its registry.
pub(crate) struct Access {
    /// Whether the URL has no credentials other than those for the brokers.
    pub is_cluster_user: bool,
    /// Whether the URL has the host of a bootstrap broker.
    pub is_at_broker: bool,
    pub config: RegistryConfig,
    /// Why the SASL credentials are not sent, if there are any.
    pub withheld: Option<&'static str>,
}

const UNENCRYPTED: &str = "the SASL credentials were not sent, because the URL is not https";
const UNRELATED: &str = "the profile's SASL credentials were not sent, because the registry is \
                         neither the profile's nor on a bootstrap broker's host";
const DELEGATION_TOKEN: &str = "a delegation token cannot authenticate to a registry";

/// Applies a profile to a registry. The profile's registry credentials go only to its own URLs. The
/// SASL credentials go there too, to the hosts of the brokers and, if they are on the command line,
/// to any registry; but never unencrypted to another machine.
pub(crate) fn access(
    urls: &Urls,
    profile: &Profile,
    bootstrap: &str,
    typed: &AuthOptions,
) -> Result<Access> {
    let mut config = urls.config()?;
    let all = |condition: &dyn Fn(&RegistryUrl) -> bool| config.urls().iter().all(condition);
    let own = profile.registry.as_ref().filter(|own| {
        let own_urls = own.url.shown();
        all(&|url| own_urls.contains(&url.to_string()))
    });
    let is_related = own.is_some() || all(&|url| is_on_a_broker(url, bootstrap));
    let is_private = all(&|url| url.is_encrypted() || url.is_loopback());
    let needs_credentials = !all(&RegistryUrl::has_credentials);

    let of_brokers = profile
        .tls
        .as_ref()
        .and_then(|tls| tls.authorities.as_ref());
    let of_registry = own.and_then(|own| own.authorities.as_ref());
    let authorities = match typed.has_ca() {
        true => of_brokers,
        false => of_registry.or(of_brokers.filter(|_| is_related)),
    };
    if let Some(authorities) = authorities {
        config = config.with_authorities(authorities.load()?);
    }

    let own = own.filter(|_| !typed.uses_sasl());
    let own_credentials = own.map(RegistryProfile::credentials).transpose()?.flatten();
    let is_cluster_user = own_credentials.is_none() && needs_credentials;
    let is_at_broker = config
        .urls()
        .iter()
        .all(|url| is_on_a_broker(url, bootstrap));
    let (credentials, withheld) = match &profile.sasl {
        _ if own_credentials.is_some() || !needs_credentials => (own_credentials, None),
        None => (None, None),
        Some(_) if !is_private => (None, Some(UNENCRYPTED)),
        Some(sasl) if !is_related && !is_secret_typed(sasl, typed)? => (None, Some(UNRELATED)),
        Some(sasl) if sasl.delegation_token => (None, Some(DELEGATION_TOKEN)),
        Some(sasl) => (Credentials::from_sasl(&sasl.load()?), None),
    };
    if let Some(credentials) = credentials {
        config = config.with_credentials(credentials);
    }
    Ok(Access {
        config,
        withheld,
        is_cluster_user,
        is_at_broker,
    })
}

/// Whether the command line supplies the password or the tokens of `sasl`. Options such as
/// `--sasl-mechanism` leave the profile's secret in effect.
fn is_secret_typed(sasl: &SaslProfile, typed: &AuthOptions) -> Result<bool> {
    let Some(typed) = typed.apply_to(Profile::default())?.sasl else {
        return Ok(false);
    };
    Ok(match sasl.mechanism {
        Mechanism::Bearer if sasl.token_url.is_some() => typed.secret_file.is_some(),
        Mechanism::Bearer => typed.token_file.is_some() || typed.token_command.is_some(),
        _ => typed.password_file.is_some(),
    })
}

fn is_on_a_broker(url: &RegistryUrl, bootstrap: &str) -> bool {
    bootstrap.split(',').any(|address| {
        let address = address.rsplit("://").next().unwrap_or(address);
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']);
        let is_loopback =
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        host.eq_ignore_ascii_case(url.host()) || (is_loopback && url.is_loopback())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const SASL: &str = "sasl = { mechanism = 'SCRAM-SHA-512', user = 'ann', password = 'secret' }\n\
                        tls = { authorities = '-----BEGIN' }\n";

    /// Whose credentials are sent or why none are, and whether the brokers' CA is trusted.
    fn decide(registry: &str, urls: &str, typed: &AuthOptions) -> (&'static str, bool) {
        let profile = toml::from_str(&format!("{SASL}{registry}")).unwrap();
        let access = access(&urls.to_owned().into(), &profile, "a:1,b:1", typed).unwrap();
        let config = format!("{:?}", access.config);
        assert!(!format!("{config} {profile:?}").contains("\"secret"));
        let user = ["ann", "bob"]
            .into_iter()
            .find(|user| config.contains(user));
        (user.or(access.withheld).unwrap(), config.contains("Pem"))
    }

    #[test]
    fn credentials_go_only_to_related_registries_and_never_in_clear_text() {
        let own = "registry.url = 'https://r1,https://r2'";
        let plain = "registry.url = 'http://r1'";
        let local = "registry.url = 'http://localhost'";
        let with_user = "registry = { url = 'http://r1', user = 'bob', password = 'secret' }";
        for (registry, urls, expected) in [
            (own, "https://r2/", ("ann", true)),
            (own, "https://B:9292", ("ann", true)),
            (own, "https://r1,https://other", (UNRELATED, false)),
            (own, "http://localhost:9292", (UNRELATED, false)),
            (own, "http://a:9292", (UNENCRYPTED, true)),
            (own, "https://bob:secret@r1", ("bob", true)),
            (plain, "http://r1", (UNENCRYPTED, true)),
            (local, "http://localhost", ("ann", true)),
            (with_user, "http://r1", ("bob", true)),
            (with_user, "https://other", (UNRELATED, false)),
        ] {
            let decided = decide(registry, urls, &AuthOptions::default());
            assert_eq!(decided, expected, "{registry} and {urls}");
        }
    }

    #[test]
    fn credentials_on_the_command_line_go_to_any_encrypted_registry() {
        let mut typed = AuthOptions::default();
        typed.set("sasl_password_file", "password.txt");
        assert_eq!(decide("", "https://other", &typed), ("ann", false));
        assert_eq!(decide("", "http://other", &typed), (UNENCRYPTED, false));
    }

    #[test]
    fn other_sasl_options_do_not_release_the_password_of_a_profile() {
        for (option, value) in [
            ("sasl_mechanism", "PLAIN"),
            ("sasl_user", "ann"),
            ("sasl_scope", "all"),
        ] {
            let mut typed = AuthOptions::default();
            typed.set(option, value);
            let decided = decide("", "https://other", &typed);
            assert_eq!(decided, (UNRELATED, false), "{option}");
        }
    }
}
