//! TLS and logins from the command line: in place of what a profile says, or beside it.

use super::login::{Mechanism, Pem, SaslProfile, Tls, full};
use super::{Profile, foreign};
use crate::help::LOGINS;
use anyhow::Result;
use clap::Args;
use std::path::{Path, PathBuf};

/// Options that many commands share; help shows them with `profile add` alone, as they are many.
#[derive(Debug, Clone, Default, Args)]
pub struct LoginOptions {
    /// Settings of another client: Java's client.properties, or librdkafka's or kcat's .conf
    #[arg(long, global = true, value_name = "FILE", help_heading = LOGINS)]
    command_config: Option<PathBuf>,
    /// Encrypt connections, and trust brokers that the system trusts
    #[arg(long, global = true, help_heading = LOGINS)]
    tls: bool,
    /// Encrypt connections; the authorities that may sign the brokers' certificates, in PEM
    #[arg(long, alias = "tls-authorities", global = true, value_name = "FILE", help_heading = LOGINS)]
    tls_ca: Option<PathBuf>,
    /// A certificate to show to brokers that ask for one, in PEM
    #[arg(long, global = true, value_name = "FILE", help_heading = LOGINS)]
    tls_certificate: Option<PathBuf>,
    /// The certificate's key, in PEM, if it is not in the same file
    #[arg(long, global = true, value_name = "FILE", help_heading = LOGINS)]
    tls_key: Option<PathBuf>,
    /// Take a broker's certificate whatever host it is for
    #[arg(long, global = true, help_heading = LOGINS)]
    tls_any_host: bool,
    /// How to log in; without it by SCRAM-SHA-512, with a token by OAUTHBEARER
    #[arg(long, global = true, value_enum, ignore_case = true, help_heading = LOGINS)]
    sasl_mechanism: Option<Mechanism>,
    /// Who logs in
    #[arg(long, global = true, value_name = "NAME", help_heading = LOGINS)]
    sasl_user: Option<String>,
    /// A file whose first line is the password
    #[arg(long, global = true, value_name = "FILE", help_heading = LOGINS)]
    sasl_password_file: Option<PathBuf>,
    /// A file with a bearer token
    #[arg(long, global = true, value_name = "FILE", help_heading = LOGINS)]
    sasl_token_file: Option<PathBuf>,
    /// A command that prints a bearer token
    #[arg(long, global = true, value_name = "COMMAND", help_heading = LOGINS)]
    sasl_token_command: Option<String>,
    /// Where an identity provider gives out bearer tokens
    #[arg(long, global = true, value_name = "URL", help_heading = LOGINS)]
    sasl_token_url: Option<String>,
    /// The client's id at the identity provider
    #[arg(long, global = true, value_name = "ID", help_heading = LOGINS)]
    sasl_client: Option<String>,
    /// A file whose first line is the client's secret at the identity provider
    #[arg(long, global = true, value_name = "FILE", help_heading = LOGINS)]
    sasl_secret_file: Option<PathBuf>,
    /// What the token is to be good for
    #[arg(long, global = true, value_name = "SCOPE", help_heading = LOGINS)]
    sasl_scope: Option<String>,
}

fn pem(path: &Path) -> Result<Pem> {
    Ok(Pem::new(full(path)?.to_string_lossy()))
}

/// Sets `field` if there is an option for it.
fn set<F, T>(
    field: &mut Option<F>,
    option: &Option<T>,
    make: impl Fn(&T) -> Result<F>,
) -> Result<()> {
    if let Some(given) = option {
        *field = Some(make(given)?);
    }
    Ok(())
}

impl LoginOptions {
    /// Another client's file, if one is named.
    ///
    /// # Errors
    /// When it cannot be read, or asks for what this client does not do.
    pub fn foreign(&self) -> Result<Option<Profile>> {
        let file = self.command_config.as_deref();
        file.map(foreign::read).transpose()
    }

    /// The profile with what the options say in place of what it says.
    ///
    /// # Errors
    /// When options do not go together.
    pub fn over(&self, mut profile: Profile) -> Result<Profile> {
        if self.encrypts() {
            let tls = profile.tls.get_or_insert_default();
            self.set_tls(tls)?;
        }
        if self.logs_in() {
            let mechanism = self.mechanism(profile.sasl.as_ref());
            let own = profile.sasl.take();
            // Another way to log in has nothing in common with the profile's.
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

    fn encrypts(&self) -> bool {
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

    fn logs_in(&self) -> bool {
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
        let file = |path: &PathBuf| full(path);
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

    /// Takes the value of one of its options from a command line that is being typed.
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

    /// The same of an option without a value.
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

    fn options(typed: &str) -> LoginOptions {
        let command = LoginOptions::augment_args(Command::new("t").no_binary_name(true));
        let matches = command.get_matches_from(typed.split_whitespace());
        LoginOptions::from_arg_matches(&matches).unwrap()
    }

    fn over(profile: &str, typed: &str) -> Profile {
        let profile: Profile = toml::from_str(profile).unwrap();
        options(typed).over(profile).unwrap()
    }

    const ANN: &str = "sasl = { mechanism = \"PLAIN\", user = \"ann\", password = \"pw\" }";

    #[test]
    fn options_come_before_the_profile() {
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
        let new = over("", "--sasl-user bob --tls-authorities /ca.pem");
        assert_eq!(new.sasl.unwrap().mechanism, Mechanism::Scram512);
        assert_eq!(new.tls.unwrap().authorities, Some(Pem::new("/ca.pem")));
    }

    #[test]
    fn a_login_that_lacks_something_names_the_option() {
        for (typed, remedy) in [
            ("--sasl-user ann", "--sasl-password-file FILE"),
            ("--sasl-mechanism PLAIN", "--sasl-user NAME"),
            ("--sasl-mechanism oauthbearer", "--sasl-token-command"),
            ("--sasl-token-url https://a", "--sasl-client ID"),
        ] {
            let sasl = over("", typed).sasl.unwrap();
            let said = sasl.load().unwrap_err().to_string();
            assert!(said.contains(remedy), "{typed}: {said}");
        }
    }
}
