//! The settings of the brokers of a local cluster.

use super::certificates::Certificates;
use super::member::Member;
use super::ports::Ports;
use super::remote;
use super::secure::SecureSetup;
use anyhow::{Result, bail};
use std::path::PathBuf;
use tidelog_broker::config::{BrokerConfig, Service, cluster};
use tidelog_remote::config::{StoreConfig, URL};

/// The journal file size of a temporary cluster. A new file is written in full when it is created,
/// which is wasted work if a test writes little.
const TEMPORARY_JOURNAL_BYTES: u32 = 8 << 20;

const TIERING: &str = "remote.log.storage.system.enable";

/// The kind of local cluster.
#[derive(Clone, Copy)]
pub enum Kind<'a> {
    /// No authentication or authorization.
    Unsecured,
    Temporary,
    Secure(&'a SecureSetup),
}

/// The configuration computed before the brokers start.
#[derive(Debug)]
pub struct Prepared {
    /// The configuration file of each member.
    pub files: Vec<String>,
    /// The console URL of the first broker, unless its console is disabled.
    pub console: Option<String>,
    /// The schema registry's URL on the first broker, if it is enabled.
    pub registry: Option<String>,
    /// The same for the REST API.
    pub rest: Option<String>,
    /// The directory to create for remote storage, if the brokers use the default one.
    pub remote_dir: Option<PathBuf>,
    /// The certificates to create, if the AMQP listeners of an unsecured cluster also accept TLS.
    pub certificates: Option<Certificates>,
}

/// Builds each member's configuration file. `overrides` are the user's `NAME=VALUE` settings for
/// all members.
///
/// # Errors
/// Fails if the settings are invalid. Checking here lets the error name the offending `--set`
/// option.
pub fn prepare(members: &[Member], overrides: &[String], kind: Kind<'_>) -> Result<Prepared> {
    let (mut files, mut checked) = (Vec::new(), Vec::new());
    let remote_dir = default_remote_dir(members, overrides);
    let remote_url = remote_dir.as_deref().map(|dir| (URL, remote::url(dir)));
    let certificates = certificates_for_service_bus(members, overrides, kind);
    let optional_tls = Vec::from_iter(certificates.iter().flat_map(|certificates| {
        let detection = ("amqp.tls.detection.enable", "true".to_owned());
        certificates
            .keystore_settings()
            .into_iter()
            .chain([detection])
    }));
    for member in members {
        let defaults = defaults(member, members, kind).into_iter();
        let defaults = defaults
            .chain(remote_url.clone())
            .chain(optional_tls.clone());
        let defaults = defaults.map(|(name, value)| format!("{name}={value}"));
        let all: Vec<String> = defaults.chain(overrides_for(member, overrides)).collect();
        let config = BrokerConfig::load(None, std::iter::empty(), &all)?;
        crate::frontends::check(&config)?;
        checked.push((format!("broker {}", member.id), config));
        files.push(file(&all));
    }
    let disagreements = cluster::conflicts(&checked);
    if !disagreements.is_empty() {
        bail!("--set is for all brokers: {}", disagreements.join("\n"));
    }
    let first = checked.first().map(|(_, config)| config);
    let store = first.and_then(|config| config.remote_store().ok()?);
    Ok(Prepared {
        files,
        certificates,
        console: first.and_then(crate::frontends::console_address),
        registry: first.and_then(crate::frontends::registry_address),
        rest: first.and_then(crate::frontends::rest_address),
        remote_dir: remote_dir.filter(|dir| store == Some(StoreConfig::Directory(dir.clone()))),
    })
}

/// The user's settings for one member. Brokers cannot share a `journal.dir`, so each gets the
/// subdirectory with its id.
pub fn overrides_for(member: &Member, overrides: &[String]) -> Vec<String> {
    let own = |assignment: &String| match assignment.split_once('=') {
        Some((name, dir)) if name.trim() == "journal.dir" && !dir.trim().is_empty() => {
            let dir = PathBuf::from(dir.trim()).join(member.id.to_string());
            // The member's file must also work from another directory.
            let dir = std::path::absolute(&dir).unwrap_or(dir);
            format!("journal.dir={}", dir.display())
        }
        _ => assignment.clone(),
    };
    overrides.iter().map(own).collect()
}

fn certificates_for_service_bus(
    members: &[Member],
    overrides: &[String],
    kind: Kind<'_>,
) -> Option<Certificates> {
    let first = members
        .first()
        .filter(|_| !matches!(kind, Kind::Secure(_)))?;
    first
        .adapters
        .iter()
        .find(|(endpoint, _)| endpoint.service == Service::Amqp)?;
    Certificates::for_service_bus(first.dir.parent()?, overrides)
}

/// The store that the brokers use by default, if `overrides` mention tiered storage.
fn default_remote_dir(members: &[Member], overrides: &[String]) -> Option<PathBuf> {
    let mut assignments = overrides.iter().filter_map(|a| a.split_once('='));
    let is_mentioned = assignments.any(|(name, _)| name.trim() == TIERING);
    let root = members.first()?.dir.parent()?;
    is_mentioned.then(|| remote::dir(root))
}

/// Later assignments win.
fn file(assignments: &[String]) -> String {
    let mut table = toml::Table::new();
    for (name, value) in assignments.iter().filter_map(|a| a.split_once('=')) {
        table.insert(name.trim().to_owned(), value.trim().into());
    }
    format!("# Written by `tidelog dev` at each start.\n{table}")
}

fn defaults(member: &Member, members: &[Member], kind: Kind<'_>) -> Vec<(&'static str, String)> {
    let seeds = members
        .iter()
        .map(|m| format!("{}@127.0.0.1:{}", m.id, m.ports.peer));
    let Ports { kafka, peer, http } = member.ports;
    let mut defaults = vec![
        ("broker.id", member.id.to_string()),
        ("listeners", format!("127.0.0.1:{kafka}")),
        ("peer.listener", format!("127.0.0.1:{peer}")),
        ("http.listener", format!("127.0.0.1:{http}")),
        ("data.dir", member.dir.display().to_string()),
        ("seed.brokers", seeds.collect::<Vec<_>>().join(",")),
        // No broker of an earlier cluster can be running.
        ("cluster.formation.delay.ms", "0".to_owned()),
        // As in Kafka's sample configuration, so that trying out a group does not wait for more
        // members.
        ("group.initial.rebalance.delay.ms", "0".to_owned()),
    ];
    for (endpoint, port) in &member.adapters {
        let name = if matches!(kind, Kind::Secure(_)) {
            "SASL_SSL://"
        } else {
            ""
        };
        defaults.push((
            endpoint.service.setting(),
            format!("{name}127.0.0.1:{port}"),
        ));
    }
    match kind {
        Kind::Unsecured => {}
        Kind::Temporary => {
            defaults.push(("journal.file.bytes", TEMPORARY_JOURNAL_BYTES.to_string()));
        }
        Kind::Secure(secure) => {
            defaults.push(("listeners", format!("SASL_SSL://127.0.0.1:{kafka}")));
            defaults.extend(secure.settings());
        }
    }
    defaults
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(overrides: &[&str]) -> Result<Vec<String>, String> {
        let ports = |n| Ports {
            kafka: n,
            peer: n + 100,
            http: n + 200,
        };
        let members = [1, 2].map(|id| Member::new(id, ports(3000 + id), "/data".into()));
        let overrides: Vec<String> = overrides.iter().map(|s| (*s).to_owned()).collect();
        let prepared = prepare(&members, &overrides, Kind::Unsecured);
        let prepared = prepared.map_err(|e| e.to_string())?;
        let expected = cfg!(feature = "console").then_some("http://127.0.0.1:3201/ui/");
        assert_eq!(prepared.console.as_deref(), expected);
        Ok(prepared.files)
    }

    #[test]
    fn user_settings_override_defaults() {
        let files =
            of(&["num.partitions=4", "group.initial.rebalance.delay.ms = 9"]).expect("valid");
        assert!(files[1].contains("\"broker.id\" = \"2\""), "{}", files[1]);
        assert!(files[1].contains("\"1@127.0.0.1:3101,2@127.0.0.1:3102\""));
        assert!(files[0].contains("\"num.partitions\" = \"4\""));
        assert!(files[0].contains("\"group.initial.rebalance.delay.ms\" = \"9\""));
    }

    #[test]
    fn tiered_storage_defaults_to_a_directory_of_the_cluster() {
        let ports = Ports {
            kafka: 3001,
            peer: 3101,
            http: 3201,
        };
        let members = [Member::new(1, ports, "/a b%41/é/1".into())];
        let remote_dir = |overrides: &[&str]| {
            let overrides: Vec<String> = overrides.iter().map(|s| (*s).to_owned()).collect();
            let prepared = prepare(&members, &overrides, Kind::Unsecured);
            prepared.expect("valid").remote_dir
        };
        let on = "remote.log.storage.system.enable=true";
        assert_eq!(remote_dir(&[on]), Some("/a b%41/é/remote".into()));
        assert_eq!(remote_dir(&["remote.storage.url=file:///other", on]), None);
        assert_eq!(
            remote_dir(&["remote.log.storage.system.enable=false"]),
            None
        );
        assert_eq!(remote_dir(&[]), None);
    }

    #[test]
    fn an_invalid_setting_is_attributed_to_its_option() {
        for (overrides, expected) in [
            ("nosuch=1", "unknown setting \"nosuch\" (--set)"),
            ("num.partitions=many", "(--set): must be a whole number"),
            (
                "num.partitions",
                "--set num.partitions: expected NAME=VALUE",
            ),
            (
                "broker.id=7",
                "--set is for all brokers: broker 1 and broker 2 both have",
            ),
        ] {
            let message = of(&[overrides]).expect_err(overrides);
            assert!(message.contains(expected), "{message}");
        }
    }
}
