//! Decides when the stores of a port are loaded again, and whether the result may replace the
//! certificates in use.

use super::stores::{Files, InvalidStore, Stores, invalid_store};
use tidelog_broker_metadata::config::PEERS;
use tidelog_broker_metadata::config::tls::TlsSettings;
use tidelog_net::tls::Identity;

/// Watches the files of one port.
pub struct Reloader {
    port: String,
    /// With the passwords that last opened the stores.
    settings: TlsSettings,
    in_use: Stores,
    /// The contents read by the previous check.
    seen: Snapshot,
    /// The contents last loaded, successfully or not.
    last_loaded: Snapshot,
    has_failed: bool,
    /// When unchanged files may give another result, in seconds since 1970.
    retry_at: Option<i64>,
}

#[derive(Clone, PartialEq, Eq)]
struct Snapshot {
    files: Files,
    /// The configuration file, which may get the password of a new keystore.
    config: Option<Vec<u8>>,
}

impl Snapshot {
    fn new(settings: &TlsSettings, files: Files) -> Snapshot {
        // Reading a pipe again could block.
        let path = settings.config_file.as_ref().filter(|path| path.is_file());
        let config = path.and_then(|path| std::fs::read(path).ok());
        Snapshot { files, config }
    }
}

impl Reloader {
    /// `stores` were parsed from `files`, and are in use.
    pub fn new(port: &str, settings: TlsSettings, files: Files, stores: Stores) -> Reloader {
        let snapshot = Snapshot::new(&settings, files);
        Reloader {
            port: port.to_owned(),
            settings,
            seen: snapshot.clone(),
            last_loaded: snapshot,
            has_failed: false,
            retry_at: stores.changes_at,
            in_use: stores,
        }
    }

    /// Reads the files at `now`, in seconds since 1970. Returns the stores to use from now on, or
    /// `None` if nothing is new. Blocks.
    ///
    /// # Errors
    /// Why new files are rejected. Each version of the files is reported once.
    pub fn check(&mut self, now: i64) -> Result<Option<&Stores>, InvalidStore> {
        let snapshot = Snapshot::new(&self.settings, Files::read(&self.settings));
        let has_settled = snapshot == self.seen;
        self.seen = snapshot;
        let is_changed = self.seen.files != self.last_loaded.files
            || (self.has_failed && self.seen != self.last_loaded);
        let is_due = self.retry_at.is_some_and(|at| at <= now);
        if !has_settled || !(is_changed || is_due) {
            return Ok(None);
        }
        self.last_loaded = self.seen.clone();
        let had_failed = std::mem::replace(&mut self.has_failed, true);
        self.retry_at = None;
        let new = self.parse(now)?;
        self.retry_at = new.changes_at;
        // A new truststore applies even if the unchanged certificate has expired meanwhile.
        let is_same = new.identity.is_same(&self.in_use.identity);
        if !is_same {
            let checked = self.check_replacement(&new, now);
            checked.map_err(|reason| invalid_store(&self.settings.keystore, reason))?;
        }
        self.has_failed = false;
        self.in_use = new;
        Ok((is_changed || had_failed || !is_same).then_some(&self.in_use))
    }

    pub fn ca_expires_at(&self) -> Option<i64> {
        self.in_use.ca_expires_at
    }

    /// Parses the files with the known passwords, or else with those in the configuration file.
    fn parse(&mut self, now: i64) -> Result<Stores, InvalidStore> {
        let files = &self.last_loaded.files;
        let error = match Stores::parse(&self.settings, files, now) {
            Ok(stores) => return Ok(stores),
            Err(error) => error,
        };
        for settings in self.settings.with_current_passwords(&self.port) {
            if let Ok(stores) = Stores::parse(&settings, files, now) {
                self.settings = settings;
                return Ok(stores);
            }
        }
        Err(error)
    }

    /// Checks that the clients of the certificate in use would accept the new one.
    fn check_replacement(&self, new: &Stores, now: i64) -> Result<(), String> {
        new.identity.check_as_server(now)?;
        self.check_hosts(&new.identity)?;
        if self.port != PEERS {
            return Ok(());
        }
        // If the broker's truststore accepts its own certificate, brokers evidently share it.
        let as_peer = |stores: &Stores| {
            let check = |trusted| stores.identity.check_as_client(trusted, now);
            stores.trusted().map_or(Ok(()), check)
        };
        match (as_peer(&self.in_use), as_peer(new)) {
            (Ok(()), Err(reason)) => Err(format!("other brokers would reject it: {reason}")),
            _ => Ok(()),
        }
    }

    /// As in Kafka, a new certificate may add hosts but not drop any. The exception is one that
    /// corrects a certificate for the wrong host.
    fn check_hosts(&self, new: &Identity) -> Result<(), String> {
        let (old, new) = (self.in_use.identity.hosts(), new.hosts());
        let is_gained = |host: &String| new.include(host) && !old.include(host);
        if self.settings.allows_san_changes || self.settings.hosts.iter().any(is_gained) {
            return Ok(());
        }
        let (mut dropped, names) = (old.names(), new.names());
        dropped.retain(|host| !names.contains(host) && !new.include(host));
        if dropped.is_empty() {
            return Ok(());
        }
        Err(format!(
            "its certificate is not for {}, unlike the one in use; if that is intended, restart the \
             broker or run it with ssl.allow.san.changes = true",
            dropped.join(", ")
        ))
    }
}
