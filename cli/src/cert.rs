//! `tidelog cert`: an authority of one's own, and certificates that it signs. What brokers and
//! clients have to show to each other fits in one PEM file each.

mod authority;
mod new_files;

pub use authority::{Authority, CERTIFICATE};
pub use new_files::{SECRET, make};

use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use std::io::Write;
use std::path::{Path, PathBuf};

/// Ten years.
pub const AUTHORITY_DAYS: u32 = 3650;
/// Somebody has to renew it while they still know how.
pub const DAYS: u32 = 365;

#[derive(Debug, Subcommand)]
pub enum Cert {
    /// Make an authority, whose certificate brokers and clients trust
    #[command(
        after_help = "Example:\n  tidelog cert authority --dir certs\n\nIt writes ca.pem, which \
                      everybody may have, and ca.key, with which anybody could pass for a broker: \
                      keep that off the brokers' machines."
    )]
    #[command(name = "ca", alias = "authority")]
    Authority(NewAuthority),
    /// Make a certificate for a broker
    #[command(
        after_help = "Example:\n  tidelog cert broker kafka-1.example 10.0.0.1 --dir certs\n\n\
                      It writes kafka-1.example.pem, with key and certificate. The broker takes it \
                      as ssl.keystore.location with ssl.keystore.type = PEM, and a new one while \
                      it runs."
    )]
    Broker(NewBroker),
    /// Make a certificate for a client, which brokers take for the user CN=NAME
    #[command(
        after_help = "Example:\n  tidelog cert client ann --dir certs\n\nIt writes ann.pem, with \
                      key and certificate, which Java takes as a keystore of type PEM, and others \
                      both as the key's file and as the certificate's."
    )]
    Client(NewClient),
}

#[derive(Debug, Args)]
pub struct NewAuthority {
    /// Its name, for people
    #[arg(long, default_value = "Tidelog", value_parser = name)]
    name: String,
    #[command(flatten)]
    place: Place,
    /// How long it is good
    #[arg(long, default_value_t = AUTHORITY_DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

#[derive(Debug, Args)]
pub struct NewBroker {
    /// Names and IP addresses by which clients and other brokers reach it; the first one names the
    /// file
    #[arg(required = true, value_name = "HOST", value_parser = host)]
    hosts: Vec<String>,
    #[command(flatten)]
    place: Place,
    /// How long it is good, but no longer than the authority
    #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

#[derive(Debug, Args)]
pub struct NewClient {
    /// The user's name
    #[arg(value_parser = name)]
    name: String,
    #[command(flatten)]
    place: Place,
    /// How long it is good, but no longer than the authority
    #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u32).range(1..=36_500))]
    days: u32,
}

#[derive(Debug, Args)]
struct Place {
    /// Folder of the authority and the new files
    #[arg(long, default_value = ".", value_name = "DIR")]
    dir: PathBuf,
}

/// It becomes the name of a file as well.
fn name(text: &str) -> Result<String, String> {
    let is_odd = |c: char| c == '/' || c.is_control();
    if text.trim().is_empty() || text.starts_with('.') || text.contains(is_odd) {
        return Err("use a name without /, and not a . at its beginning".to_owned());
    }
    Ok(text.to_owned())
}

fn host(text: &str) -> Result<String, String> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_' | '*');
    let is_address = text.parse::<std::net::IpAddr>().is_ok();
    if !is_address && (text.is_empty() || text.starts_with('.') || !text.chars().all(is_name)) {
        return Err("write a host's name or IP address, without a port".to_owned());
    }
    Ok(text.to_owned())
}

impl Cert {
    /// # Errors
    /// When a file is there already, cannot be written, or there is no authority.
    pub fn run(self) -> Result<()> {
        let made = match self {
            Cert::Authority(new) => {
                let dir = &new.place.dir;
                Authority::make(dir, &new.name, new.days)?;
                vec![dir.join(authority::CERTIFICATE), dir.join(authority::KEY)]
            }
            Cert::Broker(new) => {
                let authority = Authority::read(&new.place.dir)?;
                let text = authority.certify_broker(&new.hosts, new.days)?;
                let first = new.hosts.first().map_or("", String::as_str);
                // Shells take a star for something else.
                vec![write(&new.place.dir, &first.replace('*', "any"), &text)?]
            }
            Cert::Client(new) => {
                let authority = Authority::read(&new.place.dir)?;
                let text = authority.certify_client(&new.name, new.days)?;
                vec![write(&new.place.dir, &new.name, &text)?]
            }
        };
        let mut out = std::io::stdout().lock();
        for path in made {
            writeln!(out, "{}", path.display())?;
        }
        Ok(())
    }
}

fn write(dir: &Path, name: &str, text: &str) -> Result<PathBuf> {
    let path = dir.join(format!("{name}.pem"));
    if path == dir.join(authority::CERTIFICATE) {
        bail!("{} is the authority's: choose another name", path.display());
    }
    make(&[(&path, text, SECRET)])?;
    Ok(path)
}

#[cfg(test)]
mod tests;
