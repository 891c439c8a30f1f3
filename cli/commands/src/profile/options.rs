//! Command-line options for TLS and SASL, which override or extend a profile.

use super::auth::{Mechanism, Pem, SaslProfile, Tls, absolute_path};
use super::{Profile, import};
use crate::help::AUTH;
use anyhow::Result;
use clap::Args;
use std::path::{Path, PathBuf};

/// Options shared by many commands. There are so many that only the help of `profile add` shows
/// them.
#[derive(Debug, Clone, Default, Args)]
pub struct AuthOptions {
    /// Read connection settings from a Java client.properties or a librdkafka or kcat .conf file
    #[arg(long, global = true, value_name = "FILE", help_heading = AUTH)]
    command_config: Option<PathBuf>,
    /// Use TLS and verify brokers against the system's trust store
    #[arg(long, global = true, help_heading = AUTH)]
    tls: bool,
    /// Use TLS and verify brokers against the CA certificates in this PEM file
    #[arg(long, global = true, value_name = "FILE", help_heading = AUTH)]
    tls_ca: Option<PathBuf>,
    /// Client certificate in PEM format, for mutual TLS
    #[arg(long, global = true, value_name = "FILE", help_heading = AUTH)]
    tls_certificate: Option<PathBuf>,
    /// Private key of the client certificate in PEM format, if it is in a separate file
    #[arg(long, global = true, value_name = "FILE", help_heading = AUTH)]
    tls_key: Option<PathBuf>,
    /// Skip host name verification of broker certificates
    #[arg(long, global = true, help_heading = AUTH)]
    tls_any_host: bool,
    /// SASL mechanism; defaults to SCRAM-SHA-512, or to OAUTHBEARER with a token
    #[arg(long, global = true, value_enum, ignore_case = true, help_heading = AUTH)]
    sasl_mechanism: Option<Mechanism>,
    /// SASL user name
    #[arg(long, global = true, value_name = "NAME", help_heading = AUTH)]
    sasl_user: Option<String>,
    /// File whose first line is the password
    #[arg(long, global = true, value_name = "FILE", help_heading = AUTH)]
    sasl_password_file: Option<PathBuf>,
    /// File that contains a bearer token
    #[arg(long, global = true, value_name = "FILE", help_heading = AUTH)]
    sasl_token_file: Option<PathBuf>,
    /// Command that prints a bearer token
    #[arg(long, global = true, value_name = "COMMAND", help_heading = AUTH)]
    sasl_token_command: Option<String>,
    /// OAuth token endpoint of the identity provider
    #[arg(long, global = true, value_name = "URL", help_heading = AUTH)]
    sasl_token_url: Option<String>,
    /// OAuth client id
    #[arg(long, global = true, value_name = "ID", help_heading = AUTH)]
    sasl_client: Option<String>,
    /// File whose first line is the OAuth client secret
    #[arg(long, global = true, value_name = "FILE", help_heading = AUTH)]
    sasl_secret_file: Option<PathBuf>,
    /// OAuth scope to request
    #[arg(long, global = true, value_name = "SCOPE", help_heading = AUTH)]
    sasl_scope: Option<String>,
}

fn pem(path: &Path) -> Result<Pem> {
    Ok(Pem::new(absolute_path(path)?.to_string_lossy()))
}

/// Sets `field` if the option was given.
fn set<F, T>(
    field: &mut Option<F>,
    option: &Option<T>,
    convert: impl Fn(&T) -> Result<F>,
) -> Result<()> {
    if let Some(value) = option {
        *field = Some(convert(value)?);
    }
    Ok(())
}

impl AuthOptions {
    /// Imports the file given by `--command-config`, if any.
    ///
    /// # Errors
    /// Fails if the file cannot be read or requires a feature that this client lacks.
    pub fn imported_profile(&self) -> Result<Option<Profile>> {
        let file = self.command_config.as_deref();
        file.map(import::read).transpose()
    }

    pub(crate) fn imported_setting(&self, name: &str) -> Result<Option<String>> {
        match &self.command_config {
            Some(file) => import::setting(file, name),
            None => Ok(None),
        }
    }

    /// Overrides the profile's settings with these options.
    ///
    /// # Errors
    /// Fails if the options conflict.
    pub fn apply_to(&self, mut profile: Profile) -> Result<Profile> {
        if self.uses_tls() {
            let tls = profile.tls.get_or_insert_default();
            self.set_tls(tls)?;
        }
        if self.uses_sasl() {
            let mechanism = self.mechanism(profile.sasl.as_ref());
            let own = profile.sasl.take();
            // Token and password authentication share no settings, so switching discards the
            // profile's.
            let own = own.filter(|own| {
                (own.mechanism == Mechanism::Bearer) == (mechanism == Mechanism::Bearer)
            });
            let mut sasl = own.unwrap_or_else(|| SaslProfile::new(mechanism));
            sasl.mechanism = mechanism;
            self.set_sasl(&mut sasl)?;
            profile.sasl = Some(sasl);
        }
        Ok(profile)
    }

    fn uses_tls(&self) -> bool {
        let files = [&self.tls_ca, &self.tls_certificate, &self.tls_key];
        self.tls || self.tls_any_host || files.iter().any(|file| file.is_some())
    }

    fn set_tls(&self, tls: &mut Tls) -> Result<()> {
        set(&mut tls.authorities, &self.tls_ca, |path| pem(path))?;
        if self.tls_certificate.is_some() {
            tls.key = None;
        }
        set(&mut tls.certificate, &self.tls_certificate, |path| {
            pem(path)
        })?;
        set(&mut tls.key, &self.tls_key, |path| pem(path))?;
        tls.any_host |= self.tls_any_host;
        Ok(())
    }

    fn has_tokens(&self) -> bool {
        self.sasl_token_file.is_some()
            || self.sasl_token_command.is_some()
            || self.sasl_token_url.is_some()
    }

    pub(super) fn has_ca(&self) -> bool {
        self.tls_ca.is_some()
    }

    pub(super) fn uses_sasl(&self) -> bool {
        let words = [&self.sasl_user, &self.sasl_client, &self.sasl_scope];
        let files = [&self.sasl_password_file, &self.sasl_secret_file];
        self.sasl_mechanism.is_some()
            || self.has_tokens()
            || words.iter().any(|word| word.is_some())
            || files.iter().any(|file| file.is_some())
    }

    fn mechanism(&self, own: Option<&SaslProfile>) -> Mechanism {
        let of_profile = || own.map(|own| own.mechanism);
        match self.sasl_mechanism {
            Some(mechanism) => mechanism,
            None if self.has_tokens() => Mechanism::Bearer,
            None => of_profile().unwrap_or(Mechanism::Scram512),
        }
    }

    fn set_sasl(&self, sasl: &mut SaslProfile) -> Result<()> {
        let word = |word: &String| Ok(word.clone());
        let file = |path: &PathBuf| absolute_path(path);
        if self.sasl_user.is_some() {
            sasl.delegation_token = false;
        }
        set(&mut sasl.user, &self.sasl_user, word)?;
        if self.sasl_password_file.is_some() {
            sasl.password = None;
        }
        set(&mut sasl.password_file, &self.sasl_password_file, file)?;
        if self.has_tokens() {
            (sasl.token_file, sasl.token_command, sasl.token_url) = (None, None, None);
        }
        set(&mut sasl.token_file, &self.sasl_token_file, file)?;
        set(&mut sasl.token_command, &self.sasl_token_command, word)?;
        set(&mut sasl.token_url, &self.sasl_token_url, word)?;
        set(&mut sasl.client, &self.sasl_client, word)?;
        if self.sasl_secret_file.is_some() {
            sasl.secret = None;
        }
        set(&mut sasl.secret_file, &self.sasl_secret_file, file)?;
        set(&mut sasl.scope, &self.sasl_scope, word)
    }

    /// Sets an option from a partial command line, for completion.
    pub fn set(&mut self, option: &str, value: &str) {
        let (word, file) = (|| Some(value.to_owned()), || Some(PathBuf::from(value)));
        match option {
            "command_config" => self.command_config = file(),
            "tls_ca" => self.tls_ca = file(),
            "tls_certificate" => self.tls_certificate = file(),
            "tls_key" => self.tls_key = file(),
            "sasl_mechanism" => {
                self.sasl_mechanism = clap::ValueEnum::from_str(value, true).ok();
            }
            "sasl_user" => self.sasl_user = word(),
            "sasl_password_file" => self.sasl_password_file = file(),
            "sasl_token_file" => self.sasl_token_file = file(),
            "sasl_token_command" => self.sasl_token_command = word(),
            "sasl_token_url" => self.sasl_token_url = word(),
            "sasl_client" => self.sasl_client = word(),
            "sasl_secret_file" => self.sasl_secret_file = file(),
            "sasl_scope" => self.sasl_scope = word(),
            _ => {}
        }
    }

    /// Sets a flag from a partial command line, for completion.
    pub fn set_flag(&mut self, option: &str) {
        match option {
            "tls" => self.tls = true,
            "tls_any_host" => self.tls_any_host = true,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Command, FromArgMatches};

    fn options(typed: &str) -> AuthOptions {
        let command = AuthOptions::augment_args(Command::new("t").no_binary_name(true));
        let matches = command.get_matches_from(typed.split_whitespace());
        AuthOptions::from_arg_matches(&matches).unwrap()
    }

    fn over(profile: &str, typed: &str) -> Profile {
        let profile: Profile = toml::from_str(profile).unwrap();
        options(typed).apply_to(profile).unwrap()
    }

    const ANN: &str = "sasl = { mechanism = \"PLAIN\", user = \"ann\", password = \"pw\" }";

    #[test]
    fn options_override_the_profile() {
        assert_eq!(over(ANN, ""), toml::from_str(ANN).unwrap());
        let bob = over(ANN, "--sasl-user bob --sasl-password-file /b --tls")
            .sasl
            .unwrap();
        assert_eq!(
            (bob.mechanism, bob.user.as_deref()),
            (Mechanism::Plain, Some("bob"))
        );
        assert_eq!((bob.password, bob.password_file), (None, Some("/b".into())));
        let token = over(ANN, "--sasl-token-command date").sasl.unwrap();
        assert_eq!((token.mechanism, token.user), (Mechanism::Bearer, None));
        let new = over("", "--sasl-user bob --tls-ca /ca.pem");
        assert_eq!(new.sasl.unwrap().mechanism, Mechanism::Scram512);
        assert_eq!(new.tls.unwrap().authorities, Some(Pem::new("/ca.pem")));
    }

    #[test]
    fn incomplete_sasl_options_name_the_missing_option() {
        for (typed, remedy) in [
            ("--sasl-user ann", "--sasl-password-file FILE"),
            ("--sasl-mechanism PLAIN", "--sasl-user NAME"),
            ("--sasl-mechanism oauthbearer", "--sasl-token-command"),
            ("--sasl-token-url https://a", "--sasl-client ID"),
        ] {
            let sasl = over("", typed).sasl.unwrap();
            let message = sasl.load().unwrap_err().to_string();
            assert!(message.contains(remedy), "{typed}: {message}");
        }
    }
}
