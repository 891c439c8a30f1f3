//! The operator's CA, and the brokers' keystores and truststore.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tokio::process::Command;

use super::command::Outcome;
use crate::run::clock::Clock;

pub const VALID_DAYS: u32 = 365;
/// Certificates are issued this long ago, so that they are valid on a clock that is behind.
const BACKDATED_SECONDS: i64 = 86_400;

/// The files of all brokers' TLS settings.
pub struct Certificates {
    binary: PathBuf,
    dir: PathBuf,
    /// The number of the CA that issues certificates.
    generation: u32,
    clock: Clock,
}

impl Certificates {
    /// Creates the first CA under `dir`.
    pub async fn create(binary: &Path, dir: PathBuf) -> Result<Self> {
        fs::create_dir_all(&dir)?;
        let clock = Clock::create(dir.join("clock"))?;
        clock.set(-BACKDATED_SECONDS)?;
        let mut certificates = Self {
            binary: binary.to_owned(),
            dir,
            generation: 0,
            clock,
        };
        certificates.add_ca().await?;
        Ok(certificates)
    }

    pub fn keystore(&self, id: i32) -> PathBuf {
        self.dir.join(format!("broker-{id}.pem"))
    }

    pub fn truststore(&self) -> PathBuf {
        self.dir.join("ca.pem")
    }

    fn ca_dir(&self) -> PathBuf {
        self.dir.join(format!("ca-{}", self.generation))
    }

    /// Creates the CA that issues all further certificates, and adds it to the truststore.
    pub async fn add_ca(&mut self) -> Result<()> {
        self.generation += 1;
        self.cert(&["ca", "--name", &format!("CA {}", self.generation)])
            .await?;
        self.trust(fs::read_to_string(self.truststore()).unwrap_or_default())
    }

    /// Removes all CAs but the newest from the truststore.
    pub fn distrust_old_cas(&self) -> Result<()> {
        self.trust(String::new())
    }

    fn trust(&self, others: String) -> Result<()> {
        let new = self.dir.join("ca.new");
        fs::write(
            &new,
            others + &fs::read_to_string(self.ca_dir().join("ca.pem"))?,
        )?;
        fs::rename(new, self.truststore()).context("replace the truststore")
    }

    /// Replaces a broker's keystore.
    pub async fn issue(&self, id: i32, host: &str, days: u32) -> Result<()> {
        self.cert(&["broker", host, "--days", &days.to_string()])
            .await?;
        let issued = self.ca_dir().join(format!("{host}.pem"));
        fs::rename(issued, self.keystore(id)).context("replace a keystore")
    }

    async fn cert(&self, arguments: &[&str]) -> Result<()> {
        let mut command = Command::new("env");
        command.args(self.clock.environment()).arg(&self.binary);
        command
            .arg("cert")
            .args(arguments)
            .arg("--dir")
            .arg(self.ca_dir());
        let outcome = Outcome::of(&mut command).await?;
        outcome.success().map(drop).context("tidelog cert")
    }
}
