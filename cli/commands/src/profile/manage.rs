//! `tidelog profile`: creates, shows and selects connection profiles.

use super::auth::{Pem, SaslProfile, Secret, Tls};
use super::registry::{RegistryOptions, Urls};
use super::{AuthOptions, Profile, Profiles, edit, profiles_path};
use crate::color::plain;
use crate::dry_run::{DryRun, would};
use crate::output::{OutputOptions, Table, addresses};
use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use serde_json::{Value, json};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use tidelog_client::ClientConfig;

#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog profile add prod --bootstrap kafka-1:9092,kafka-2:9092\n  \
                  tidelog profile use prod"
)]
pub struct Manage {
    #[command(flatten)]
    output: OutputOptions,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List profiles
    #[command(after_help = "Example:\n  tidelog profile list")]
    List,
    /// Show a profile, or the default one if no name is given. Passwords are not shown
    #[command(after_help = "Example:\n  tidelog profile show prod")]
    Show {
        /// Profile name
        name: Option<String>,
    },
    /// Add a profile
    #[command(
        after_help = "Examples:\n  tidelog profile add prod --bootstrap kafka-1:9092,kafka-2:9092\n  \
                      tidelog profile add prod --bootstrap kafka-1:9093 --tls-ca ca.pem \
                      --sasl-mechanism SCRAM-SHA-512 --sasl-user ann --sasl-password-file ann.txt"
    )]
    Add(Box<Add>),
    /// Set the default profile
    #[command(after_help = "Example:\n  tidelog profile use prod")]
    Use {
        /// Profile name
        name: String,
    },
    /// Remove a profile; the cluster itself is not affected
    #[command(after_help = "Example:\n  tidelog profile remove prod")]
    Remove {
        /// Profile name
        name: String,
        #[command(flatten)]
        dry_run: DryRun,
    },
}

#[derive(Debug, Args)]
struct Add {
    /// Profile name: letters, digits, - and _
    #[arg(value_parser = name)]
    name: String,
    /// Bootstrap brokers; defaults to those in --command-config
    #[arg(long, short, value_name = "HOST:PORT,...", value_parser = addresses, required_unless_present = "command_config")]
    bootstrap: Option<String>,
    #[command(flatten)]
    registry: RegistryOptions,
    /// AMQP management listener as http[s]://HOST:PORT, for `definitions`, `export` and `apply`
    #[arg(long, value_name = "URL")]
    management_url: Option<Urls>,
    #[command(flatten)]
    login: AuthOptions,
}

fn name(text: &str) -> Result<String, String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if text.is_empty() || !text.chars().all(is_plain) {
        return Err("use letters, digits, - and _".to_owned());
    }
    Ok(text.to_owned())
}

impl Manage {
    /// # Errors
    /// Fails if the profiles file cannot be read or written, or lacks the requested profile.
    pub fn run(self) -> Result<()> {
        let json = self.output.json();
        let file = File::open()?;
        match self.command {
            Command::List => file.list(json),
            Command::Show { name } => file.show(name, json),
            Command::Add(add) => file.add(*add, json),
            Command::Use { name } => {
                file.find(&name)?;
                file.save(edit::set_default(&file.text, &name))?;
                print_result(
                    json,
                    &name,
                    "use",
                    &format!("the default profile is now {name}"),
                )
            }
            Command::Remove { name, dry_run } => {
                file.find(&name)?;
                if dry_run.is_on() {
                    return would(json, &format!("remove profile {name}"));
                }
                file.save(edit::remove(&file.text, &name))?;
                print_result(
                    json,
                    &name,
                    "removed",
                    &format!("removed profile {}", plain(&name)),
                )
            }
        }
    }
}

fn print_result(json: bool, name: &str, action: &str, sentence: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    if json {
        writeln!(out, "{}", json!({"profile": name, "done": action}))?;
    } else {
        writeln!(out, "{sentence}")?;
    }
    Ok(())
}

/// The current profiles file; empty if it does not exist yet.
struct File {
    path: PathBuf,
    text: String,
    profiles: Profiles,
}

impl File {
    fn open() -> Result<File> {
        let path = profiles_path()
            .context("cannot locate the profiles file: set HOME or TIDELOG_PROFILES")?;
        let text = match tidelog_values::text::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => String::new(),
            read => read.with_context(|| format!("read {}", path.display()))?,
        };
        let profiles = Profiles::parse(&text);
        let profiles = profiles.with_context(|| format!("read {}", path.display()))?;
        Ok(File {
            path,
            text,
            profiles,
        })
    }

    fn find(&self, name: &str) -> Result<Profile> {
        let found = self.profiles.find(Some(name));
        let found = found.with_context(|| self.path.display().to_string())?;
        Ok(found.unwrap_or_default())
    }

    fn list(&self, json: bool) -> Result<()> {
        let mut out = std::io::stdout().lock();
        let mut table = Table::new(["PROFILE", "BOOTSTRAP", "TLS", "USER", "DEFAULT"]);
        for (name, profile) in &self.profiles.profiles {
            let is_default = self.profiles.default.as_ref() == Some(name);
            if json {
                writeln!(out, "{}", object(fields(name, profile, is_default)))?;
                continue;
            }
            let yes = |yes| if yes { "yes" } else { "-" }.to_owned();
            let text = |text: Option<&str>| text.map_or("-".to_owned(), plain);
            let user = profile
                .sasl
                .as_ref()
                .and_then(|sasl| sasl.user.as_ref().or(sasl.client.as_ref()));
            table.row([
                plain(name),
                text(profile.bootstrap.as_deref()),
                yes(profile.tls.is_some()),
                text(user.map(String::as_str)),
                yes(is_default),
            ]);
        }
        if json {
            return Ok(());
        }
        if self.profiles.profiles.is_empty() {
            let hint =
                "no profiles yet; `tidelog profile add NAME --bootstrap HOST:PORT` creates one";
            writeln!(out, "{hint}")?;
            return Ok(());
        }
        Ok(table.print(&mut out)?)
    }

    fn show(&self, name: Option<String>, json: bool) -> Result<()> {
        let name = name.or_else(|| self.profiles.default.clone());
        let name =
            name.context("there is no default profile; `tidelog profile list` shows all profiles")?;
        let profile = self.find(&name)?;
        let is_default = self.profiles.default.as_ref() == Some(&name);
        let fields = fields(&name, &profile, is_default);
        let mut out = std::io::stdout().lock();
        if json {
            writeln!(out, "{}", object(fields))?;
            return Ok(());
        }
        for (field, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
            let value = value.as_str().map_or_else(|| value.to_string(), plain);
            writeln!(out, "{field:16}  {value}")?;
        }
        writeln!(out, "{:16}  {}", "file", self.path.display())?;
        Ok(())
    }

    fn add(&self, add: Add, json: bool) -> Result<()> {
        if self.profiles.profiles.contains_key(&add.name) {
            bail!(
                "{} already has a profile {:?}; remove it first with `tidelog profile remove {}`",
                self.path.display(),
                add.name,
                add.name
            );
        }
        let name = add.name.clone();
        let profile = add.profile()?;
        // Report unusable files now rather than on first use of the profile.
        profile.secure(ClientConfig::new(
            profile.bootstrap.as_deref().unwrap_or_default(),
        ))?;
        if let Some(registry) = &profile.registry {
            registry.check()?;
        }
        self.save(edit::add(&self.text, &name, &profile))?;
        let hint = format!(
            "added profile {name}; select it with `--profile {name}`, or make it the default \
             with `tidelog profile use {name}`"
        );
        print_result(json, &name, "added", &hint)
    }

    /// Replaces the file atomically.
    ///
    /// # Errors
    /// Fails if the edit failed or the file cannot be written.
    fn save(&self, edited: Result<String>) -> Result<()> {
        let text = edited.with_context(|| self.path.display().to_string())?;
        let shown = || format!("write {}", self.path.display());
        // If the file is a symbolic link, replace its target.
        let path = fs::canonicalize(&self.path).unwrap_or_else(|_| self.path.clone());
        let dir = path.parent().unwrap_or(Path::new("."));
        fs::create_dir_all(dir).with_context(shown)?;
        let mut temp_path = path.clone().into_os_string();
        temp_path.push(format!(".{}", std::process::id()));
        let temp_path = PathBuf::from(temp_path);
        let replace = || -> std::io::Result<()> {
            // The file may contain passwords.
            let mut options = OpenOptions::new();
            let mut new = options
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&temp_path)?;
            new.write_all(text.as_bytes())?;
            if let Ok(before) = fs::metadata(&path) {
                new.set_permissions(before.permissions())?;
            }
            new.sync_all()?;
            fs::rename(&temp_path, &path)
        };
        let replaced = replace();
        if replaced.is_err() {
            // Remove the temporary file, if it was created.
            let _ = fs::remove_file(&temp_path);
        }
        replaced.with_context(shown)
    }
}

impl Add {
    /// Builds the profile with absolute paths, so that it works from any directory.
    fn profile(self) -> Result<Profile> {
        let imported = self.login.imported_profile()?.unwrap_or_default();
        let profile = self.login.apply_to(imported)?;
        let bootstrap = self.bootstrap.or_else(|| profile.bootstrap.clone());
        let bootstrap =
            bootstrap.context("no bootstrap brokers; specify --bootstrap HOST:PORT,...")?;
        if let Some(url) = &self.management_url {
            let invalid = "--management-url must be http[s]://HOST:PORT";
            url.config().ok().context(invalid)?;
        }
        Ok(Profile {
            bootstrap: Some(bootstrap),
            management_url: self.management_url,
            registry: self.registry.apply_to(profile.registry)?,
            ..profile
        })
    }
}

/// A profile's fields in display order, with secrets redacted.
fn fields(name: &str, profile: &Profile, is_default: bool) -> Vec<(&'static str, Value)> {
    let (tls, sasl) = (profile.tls.as_ref(), profile.sasl.as_ref());
    let pem = |of: fn(&Tls) -> &Option<Pem>| {
        let pem = tls.and_then(|tls| of(tls).as_ref());
        json!(pem.map(|pem| pem.file().unwrap_or("(text)")))
    };
    let word = |of: fn(&SaslProfile) -> &Option<String>| json!(sasl.and_then(|s| of(s).as_ref()));
    let file = |of: fn(&SaslProfile) -> &Option<PathBuf>| json!(sasl.and_then(|s| of(s).as_ref()));
    let secret = |of: fn(&SaslProfile) -> &Option<Secret>| {
        json!(sasl.and_then(|sasl| of(sasl).as_ref()).map(|_| "(secret)"))
    };
    let yes = |yes: bool| if yes { json!(true) } else { Value::Null };
    let mut fields = vec![
        ("profile", json!(name)),
        ("default", json!(is_default)),
        ("bootstrap", json!(profile.bootstrap)),
        ("tls", yes(tls.is_some())),
        ("authorities", pem(|tls| &tls.authorities)),
        ("certificate", pem(|tls| &tls.certificate)),
        ("key", pem(|tls| &tls.key)),
        ("any_host", yes(tls.is_some_and(|tls| tls.any_host))),
        ("mechanism", json!(sasl.map(|sasl| sasl.mechanism.name()))),
        ("user", word(|sasl| &sasl.user)),
        ("password", secret(|sasl| &sasl.password)),
        ("password_file", file(|sasl| &sasl.password_file)),
        (
            "delegation_token",
            yes(sasl.is_some_and(|sasl| sasl.delegation_token)),
        ),
        ("token_file", file(|sasl| &sasl.token_file)),
        ("token_command", word(|sasl| &sasl.token_command)),
        ("token_url", word(|sasl| &sasl.token_url)),
        ("client", word(|sasl| &sasl.client)),
        ("secret", secret(|sasl| &sasl.secret)),
        ("secret_file", file(|sasl| &sasl.secret_file)),
        ("scope", word(|sasl| &sasl.scope)),
        (
            "management_url",
            json!(
                profile
                    .management_url
                    .as_ref()
                    .map(|url| url.shown().join(","))
            ),
        ),
    ];
    if let Some(registry) = &profile.registry {
        fields.extend(registry.fields());
    }
    fields
}

fn object(fields: Vec<(&'static str, Value)>) -> Value {
    let fields = fields.into_iter();
    Value::Object(
        fields
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_not_shown() {
        let text = "[profiles.a]\nsasl = { mechanism = \"PLAIN\", user = \"ann\", password = \"pw1\" }\n\
             registry = { url = \"http://bob:pw1@a\", user = \"cid\", password = \"pw1\" }";
        let profiles = Profiles::parse(text).unwrap();
        let shown = object(fields("a", &profiles.profiles["a"], false)).to_string();
        assert!(shown.contains("ann") && !shown.contains("pw1"), "{shown}");
    }
}
