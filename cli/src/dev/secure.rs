//! `tidelog dev --secure`: brokers that take nothing but TLS with a login, an administrator, an
//! ordinary user, and files with which clients of all kinds get in.

mod client_files;

use crate::cert::{self, AUTHORITY_DAYS, Authority, CERTIFICATE, SECRET};
use anyhow::{Context, Result, bail};
use client_files::Access;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tidelog_client::{
    Admin, ClientConfig, NamePattern, Operation, ResourceType, Rule, Sasl, ScramCredential,
    ScramHash, TlsConfig,
};
use uuid::Uuid;

/// They are also the names of the clients' files.
const ADMIN: &str = "admin";
const USER: &str = "user";

const KEYSTORE: &str = "broker.pem";
/// The first user is made when the cluster is, which may be a moment after it is ready.
const LOGIN_LIMIT: Duration = Duration::from_secs(20);
const LOGIN_PAUSE: Duration = Duration::from_millis(50);

/// What a secure cluster has beside its brokers' folders.
pub struct Secure {
    /// The authority and what it has signed.
    certificates: PathBuf,
    /// What clients need.
    clients: PathBuf,
    admin_password: String,
}

impl Secure {
    /// Whether the folder has been used with `--secure`.
    pub fn is_in(data: &Path) -> bool {
        certificates(data).join(CERTIFICATE).exists()
    }

    /// Checks that the administrator of a cluster that is there can still get in.
    ///
    /// # Errors
    /// When nobody knows the password any more: a new one would be in the files only.
    pub fn check_admin(data: &Path) -> Result<()> {
        let file = client_files::password(&clients(data), ADMIN);
        if !file.exists() {
            bail!(
                "{} is gone, the password of the cluster's administrator: bring it back, or use \
                 another --data folder",
                file.display()
            );
        }
        Ok(())
    }

    /// The one whose data is there, or a new one, of which nothing is written yet.
    ///
    /// # Errors
    /// When the administrator's password cannot be read.
    pub fn of(data: &Path) -> Result<Secure> {
        let clients = clients(data);
        let file = client_files::password(&clients, ADMIN);
        let admin_password = match file.exists() {
            true => {
                let text = tidelog_text::read(&file);
                let text = text.with_context(|| format!("read {}", file.display()))?;
                text.trim_end().to_owned()
            }
            false => new_password(),
        };
        Ok(Secure {
            certificates: certificates(data),
            clients,
            admin_password,
        })
    }

    /// What every broker is told.
    pub fn settings(&self) -> Vec<(&'static str, String)> {
        let certificate = |name| self.certificates.join(name).display().to_string();
        let pem = || "PEM".to_owned();
        vec![
            ("ssl.keystore.type", pem()),
            ("ssl.keystore.location", certificate(KEYSTORE)),
            ("ssl.truststore.type", pem()),
            ("ssl.truststore.location", certificate(CERTIFICATE)),
            ("peer.tls", "require".to_owned()),
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned(),
            ),
            ("super.users", format!("User:{ADMIN}")),
            ("first.user", format!("{ADMIN}:{}", self.admin_password)),
        ]
    }

    /// Makes the files that brokers need, and those of the administrator; what is there stays.
    ///
    /// # Errors
    /// When one cannot be written.
    pub fn make(&self, bootstrap: &str) -> Result<()> {
        let folder = &self.certificates;
        if !folder.join(CERTIFICATE).exists() {
            Authority::make(folder, "tidelog dev", AUTHORITY_DAYS)?;
        }
        let keystore = folder.join(KEYSTORE);
        if !keystore.exists() {
            let here = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
            let broker = Authority::read(folder)?.certify_broker(&here, AUTHORITY_DAYS)?;
            cert::make(&[(&keystore, &broker, SECRET)])?;
        }
        self.access(bootstrap).write(ADMIN, &self.admin_password)
    }

    /// Makes the ordinary user, at the first start, and writes its files.
    ///
    /// # Errors
    /// When the administrator cannot get in, or a file cannot be written.
    pub async fn make_user(&self, bootstrap: &str) -> Result<()> {
        let access = self.access(bootstrap);
        let file = client_files::password(&self.clients, USER);
        if file.exists() {
            let password = tidelog_text::read(&file);
            let password = password.with_context(|| format!("read {}", file.display()))?;
            return access.write(USER, password.trim_end());
        }
        let authorities = fs::read(self.certificates.join(CERTIFICATE))?;
        let login = Sasl::scram(ScramHash::Sha512, ADMIN, self.admin_password.clone());
        let client = ClientConfig::new(bootstrap)
            .with_tls(TlsConfig::trusting(&authorities)?)
            .with_sasl(login);
        let deadline = Instant::now() + LOGIN_LIMIT;
        let admin = loop {
            match Admin::new(client.clone()).await {
                Ok(admin) => break admin,
                Err(error) if Instant::now() > deadline => {
                    return Err(error).context("log in as the administrator");
                }
                Err(_) => tokio::time::sleep(LOGIN_PAUSE).await,
            }
        };
        // The files come last: where they are, the rest is done.
        admin.create_rules(&rules()).await?;
        let password = new_password();
        let credential = ScramCredential::new(ScramHash::Sha512);
        admin.set_password(USER, &password, credential).await?;
        access.write(USER, &password)
    }

    fn access<'a>(&'a self, bootstrap: &'a str) -> Access<'a> {
        Access {
            folder: &self.clients,
            bootstrap,
            authorities: self.certificates.join(CERTIFICATE),
        }
    }

    /// How to get into the console.
    pub fn login(&self) -> String {
        let file = client_files::password(&self.clients, ADMIN);
        format!(
            "\nLog in as {ADMIN} with the password in {}",
            file.display()
        )
    }

    /// What somebody may try at once, and with which files.
    pub fn greeting(&self) -> String {
        let clients = self.clients.display();
        format!(
            "Clients need TLS and a login. Their settings are in {clients}:\n  \
             {ADMIN}.properties, {USER}.properties              Java clients and Kafka's tools\n  \
             {ADMIN}.librdkafka.conf, {USER}.librdkafka.conf    kcat -F, Python and others\n  \
             profiles.toml                                  tidelog --profile {ADMIN}, or {USER}\n\
             {ADMIN} may do everything; {USER} whatever it likes with topics, groups and\n\
             transactional ids whose names begin with \"{USER}\".\n\n\
             Try it:\n  \
             export TIDELOG_PROFILES={profiles}\n  \
             seq 1 10 | tidelog produce {USER}-numbers --profile {USER}",
            profiles = quoted(&self.clients.join(client_files::PROFILES)),
        )
    }
}

fn certificates(data: &Path) -> PathBuf {
    data.join("certificates")
}

fn clients(data: &Path) -> PathBuf {
    data.join("clients")
}

fn new_password() -> String {
    Uuid::new_v4().simple().to_string()
}

/// What the ordinary user may do.
fn rules() -> [Rule; 3] {
    let kinds = [
        ResourceType::Topic,
        ResourceType::Group,
        ResourceType::TransactionalId,
    ];
    kinds.map(|kind| {
        let names = NamePattern::Prefixed(USER.to_owned());
        Rule::allow(USER, Operation::All, kind, names)
    })
}

/// For a shell.
fn quoted(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = |c: char| c.is_alphanumeric() || "/._-+,@%".contains(c);
    match text.chars().all(is_plain) {
        true => text,
        false => format!("'{}'", text.replace('\'', "'\\''")),
    }
}
