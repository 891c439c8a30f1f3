//! `tidelog cert`: creates a private CA and certificates signed by it. Each broker or client gets
//! its key and certificate in one PEM file.

mod ca;
mod new_files;

pub use ca::{CERTIFICATE, CertificateAuthority};
pub use new_files::{SECRET, create_all};

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Ten years.
pub const CA_DAYS: u32 = 3650;
/// One year, so that renewal is due while operators still remember how to do it.
pub const DAYS: u32 = 365;

#[derive(Debug, Subcommand)]
pub enum Cert {
    /// Create a certificate authority (CA) for brokers and clients to trust
    #[command(
        after_help = "Example:\n  tidelog cert ca --dir certs\n\nWrites ca.pem, which is public, \
             and ca.key, with which anyone could impersonate a broker: keep it off the broker \
             machines."
    )]
    #[command(name = "ca")]
    Authority(NewCa),
    /// Create a broker certificate
    #[command(
        after_help = "Example:\n  tidelog cert broker kafka-1.example 10.0.0.1 --dir certs\n\nWrites \
             kafka-1.example.pem with the key and certificate. Use it as ssl.keystore.location \
             with ssl.keystore.type = PEM; a running broker picks up a replacement."
    )]
    Broker(NewBroker),
    /// Create a client certificate that authenticates as the user CN=NAME
    #[command(
        after_help = "Example:\n  tidelog cert client ann --dir certs\n\nWrites ann.pem with the key \
             and certificate. Java clients use it as a keystore of type PEM; other clients use \
             it as both the key file and the certificate file."
    )]
    Client(NewClient),
}

#[derive(Debug, Args)]
pub struct NewCa {
    /// Common name of the CA
    #[arg(long, default_value = "Tidelog", value_parser = name)]
    name: String,
    #[command(flatten)]
    output: OutputDir,
    /// Validity in days
    #[arg(long, default_value_t = CA_DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

#[derive(Debug, Args)]
pub struct NewBroker {
    /// Host names and IP addresses by which clients and other brokers reach the broker; the first
    /// one names the file
    #[arg(required = true, value_name = "HOST", value_parser = host)]
    hosts: Vec<String>,
    #[command(flatten)]
    output: OutputDir,
    /// Validity in days, limited to that of the CA
    #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

#[derive(Debug, Args)]
pub struct NewClient {
    /// User name
    #[arg(value_parser = name)]
    name: String,
    #[command(flatten)]
    output: OutputDir,
    /// Validity in days, limited to that of the CA
    #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

#[derive(Debug, Args)]
struct OutputDir {
    /// Directory of the CA and the new files
    #[arg(long, default_value = ".", value_name = "DIR")]
    dir: PathBuf,
}

/// Validates a name that is also used as a file name.
fn name(text: &str) -> Result<String, String> {
    let is_invalid = |c: char| c == '/' || c.is_control();
    if text.trim().is_empty() || text.starts_with('.') || text.contains(is_invalid) {
        return Err("the name must not be empty, contain / or start with .".to_owned());
    }
    Ok(text.to_owned())
}

fn host(text: &str) -> Result<String, String> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '*');
    let is_address = text.parse::<std::net::IpAddr>().is_ok();
    if !is_address && (text.is_empty() || text.starts_with('.') || !text.chars().all(is_name)) {
        return Err("expected a host name or IP address without a port".to_owned());
    }
    Ok(text.to_owned())
}

impl Cert {
    /// # Errors
    /// Fails if a file already exists or cannot be written, or if there is no CA.
    pub fn run(self) -> Result<()> {
        let created = match self {
            Cert::Authority(new) => {
                let dir = &new.output.dir;
                CertificateAuthority::create(dir, &new.name, new.days)?;
                vec![dir.join(ca::CERTIFICATE), dir.join(ca::KEY)]
            }
            Cert::Broker(new) => {
                let ca = CertificateAuthority::read(&new.output.dir)?;
                let text = ca.certify_broker(&new.hosts, new.days)?;
                let first = new.hosts.first().map_or("", String::as_str);
                // Avoid `*` in the file name, which shells would expand.
                vec![write(&new.output.dir, &first.replace('*', "any"), &text)?]
            }
            Cert::Client(new) => {
                let ca = CertificateAuthority::read(&new.output.dir)?;
                let text = ca.certify_client(&new.name, new.days)?;
                vec![write(&new.output.dir, &new.name, &text)?]
            }
        };
        let mut out = std::io::stdout().lock();
        for path in created {
            writeln!(out, "{}", path.display())?;
        }
        Ok(())
    }
}

fn write(dir: &Path, name: &str, text: &str) -> Result<PathBuf> {
    let path = dir.join(format!("{name}.pem"));
    if path == dir.join(ca::CERTIFICATE) {
        bail!(
            "{} is the CA certificate: choose another name",
            path.display()
        );
    }
    create_all(&[(&path, text, SECRET)])?;
    Ok(path)
}

#[cfg(test)]
mod tests;
