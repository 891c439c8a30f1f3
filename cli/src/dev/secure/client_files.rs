//! Writes a user's client configuration: for Java, for librdkafka, and as a profile.
//!
//! Existing files keep their contents, including manual edits; only the addresses of the brokers
//! and of their schema registry are updated.

use crate::cert::SECRET;
use anyhow::{Context, Result};
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use toml::Value;

/// The name of the `tidelog` profiles file.
pub const PROFILES: &str = "profiles.toml";

/// The connection settings shared by all users.
pub struct ClientFiles<'a> {
    pub dir: &'a Path,
    pub bootstrap: &'a str,
    /// The URL of the schema registry, if it is enabled.
    pub registry: Option<&'a str>,
    pub authorities: PathBuf,
}

/// The path of the file that holds only a user's password.
pub fn password(dir: &Path, user: &str) -> PathBuf {
    dir.join(format!("{user}.password"))
}

impl ClientFiles<'_> {
    /// Writes a user's files, the password file last.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn write(&self, user: &str, password: &str) -> Result<()> {
        let named = |ending: &str| self.dir.join(format!("{user}.{ending}"));
        update(&named("properties"), &self.java(user, password))?;
        update(&named("librdkafka.conf"), &self.librdkafka(user, password))?;
        let profiles = self.dir.join(PROFILES);
        let current = existing(&profiles)?.unwrap_or_default();
        let profile = self.profile(user);
        let has_profile = current.contains(&format!("[profiles.{user}]"));
        let whole = if has_profile {
            current
        } else {
            current + &profile
        };
        let whole = match self.registry {
            Some(url) => with_registry(&whole, user, url),
            None => whole,
        };
        let bootstrap = profile.lines().find(|line| is_bootstrap(line));
        replace(&profiles, &with_bootstrap(&whole, bootstrap.unwrap_or("")))?;
        replace(&self::password(self.dir, user), &format!("{password}\n"))
    }

    fn java(&self, user: &str, password: &str) -> String {
        let authorities = java_text(&self.authorities.display().to_string());
        format!(
            "bootstrap.servers={}\n\
             security.protocol=SASL_SSL\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.location={authorities}\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{user}\" password=\"{password}\";\n",
            self.bootstrap
        )
    }

    fn librdkafka(&self, user: &str, password: &str) -> String {
        format!(
            "bootstrap.servers={}\n\
             security.protocol=SASL_SSL\n\
             ssl.ca.location={}\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             sasl.username={user}\n\
             sasl.password={password}\n",
            self.bootstrap,
            self.authorities.display()
        )
    }

    fn profile(&self, user: &str) -> String {
        let text = |text: &Path| Value::from(text.display().to_string());
        format!(
            "[profiles.{user}]\n\
             bootstrap = {}\n\
             tls = {{ authorities = {} }}\n\
             sasl = {{ mechanism = \"SCRAM-SHA-512\", user = \"{user}\", password_file = {} }}\n\n",
            Value::from(self.bootstrap),
            text(&self.authorities),
            text(&self::password(self.dir, user)),
        )
    }
}

/// Escapes text for a Java properties file, which is read as Latin-1.
fn java_text(text: &str) -> String {
    let units = text.encode_utf16().map(|unit| match u8::try_from(unit) {
        Ok(b'\\') => "\\\\".to_owned(),
        Ok(unit) if unit.is_ascii() => char::from(unit).to_string(),
        _ => format!("\\u{unit:04x}"),
    });
    units.collect()
}

/// Writes the file or, if it exists, updates only its broker addresses.
fn update(path: &Path, text: &str) -> Result<()> {
    let text = match existing(path)? {
        Some(current) => {
            let bootstrap = text.lines().find(|line| is_bootstrap(line));
            with_bootstrap(&current, bootstrap.unwrap_or(""))
        }
        None => text.to_owned(),
    };
    replace(path, &text)
}

/// The text of a file that the user may have edited; `None` if there is no such file.
fn existing(path: &Path) -> Result<Option<String>> {
    match tidelog_values::text::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        read => Ok(Some(
            read.with_context(|| format!("read {}", path.display()))?,
        )),
    }
}

fn is_bootstrap(line: &str) -> bool {
    line.starts_with("bootstrap")
}

fn with_bootstrap(text: &str, bootstrap: &str) -> String {
    let lines = text.lines();
    let lines = lines.map(|line| if is_bootstrap(line) { bootstrap } else { line });
    lines.flat_map(|line| [line, "\n"]).collect()
}

/// Names the registry in a user's profile, unless the profile has one that was added manually.
fn with_registry(profiles: &str, user: &str, url: &str) -> String {
    const MARK: &str = "# updated by tidelog dev";
    let heading = format!("[profiles.{user}]");
    let (mut lines, mut is_inside) = (Vec::new(), false);
    for line in profiles.lines() {
        if line.trim_start().starts_with('[') {
            is_inside = line.trim_start().starts_with(&heading);
        }
        if !(is_inside && line.ends_with(MARK)) {
            lines.push(line);
        }
    }
    let parsed = lines.join("\n").parse::<toml::Table>().unwrap_or_default();
    let profile = parsed.get("profiles").and_then(|all| all.get(user));
    let added = format!("registry = {{ url = {} }}  {MARK}", Value::from(url));
    let position = lines
        .iter()
        .position(|line| line.trim_start().starts_with(&heading));
    if let Some(position) = position
        && profile.is_some_and(|profile| profile.get("registry").is_none())
    {
        lines.insert(position + 1, &added);
    }
    lines.into_iter().flat_map(|line| [line, "\n"]).collect()
}

/// Writes a file that only its owner can read.
fn replace(path: &Path, text: &str) -> Result<()> {
    let shown = || format!("write {}", path.display());
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).with_context(shown)?;
    }
    let mut options = OpenOptions::new();
    let options = options.write(true).create(true).truncate(true).mode(SECRET);
    let mut file = options.open(path).with_context(shown)?;
    file.write_all(text.as_bytes()).with_context(shown)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn the_registry_is_added_and_updated_unless_it_is_manual() {
        let manual = "[profiles.ann]\n[profiles.bob]\nregistry.url = 'mine'\n";
        let mut text = manual.to_owned();
        for url in ["http://h:1", "http://h:2"] {
            text = with_registry(&with_registry(&text, "ann", url), "bob", url);
            let parsed: toml::Table = text.parse().expect("TOML");
            let of = |user: &str| parsed["profiles"][user]["registry"]["url"].as_str();
            assert_eq!([of("ann"), of("bob")], [Some(url), Some("mine")]);
        }
    }

    #[test]
    fn manual_edits_survive_a_port_change() {
        let dir = tempfile::tempdir().expect("temporary directory");
        let access = |bootstrap| ClientFiles {
            dir: dir.path(),
            bootstrap,
            registry: None,
            authorities: "/a b/ü\\/ca.pem".into(),
        };
        let read = |file: &str| fs::read_to_string(dir.path().join(file)).expect(file);
        access("h:1").write("ann", "secret").expect("written");
        access("h:1").write("bob", "other").expect("written");
        let java = read("ann.properties");
        assert!(
            java.contains("location=/a b/\\u00fc\\\\/ca.pem\n"),
            "{java}"
        );
        let added = dir.path().join("ann.properties");
        fs::write(&added, java.clone() + "client.id=mine\n").expect("written");

        access("h:2").write("ann", "secret").expect("written");
        let moved = java.replace("h:1", "h:2") + "client.id=mine\n";
        assert_eq!(read("ann.properties"), moved);
        assert!(read("ann.librdkafka.conf").starts_with("bootstrap.servers=h:2\n"));
        let profiles: toml::Table = read(PROFILES).parse().expect("TOML");
        for user in ["ann", "bob"] {
            let profile = &profiles["profiles"][user];
            assert_eq!(profile["bootstrap"].as_str(), Some("h:2"));
            let authorities = profile["tls"]["authorities"].as_str();
            assert_eq!(authorities, Some("/a b/ü\\/ca.pem"));
        }
        for file in fs::read_dir(dir.path()).expect("files") {
            let file = file.expect("a file").metadata().expect("a mode");
            assert_eq!(file.permissions().mode() & 0o777, 0o600);
        }
    }
}
