//! The CA of a local cluster, and the one certificate that all its brokers use.

use crate::cert::{self, CA_DAYS, CERTIFICATE, CertificateAuthority, SECRET};
use anyhow::Result;
use std::path::{Path, PathBuf};

const KEYSTORE: &str = "broker.pem";

/// A directory with these files.
#[derive(Debug)]
pub struct Certificates(PathBuf);

impl Certificates {
    /// Those of `tidelog dev --secure`.
    pub fn of_secure_cluster(data: &Path) -> Certificates {
        Certificates(data.join("certificates"))
    }

    /// Those of an unsecured cluster with AMQP listeners. Azure's administration clients use TLS even
    /// with an emulator. `None` if the `overrides` name a key store, or decide about that TLS themselves.
    pub fn for_service_bus(data: &Path, overrides: &[String]) -> Option<Certificates> {
        let mut names = overrides
            .iter()
            .filter_map(|setting| setting.split('=').next());
        let has_own = names
            .any(|name| name.contains("ssl.key") || name.trim() == "amqp.tls.detection.enable");
        (!has_own).then(|| Certificates(data.join("service-bus-tls")))
    }

    /// The certificate that clients must trust.
    pub fn authority(&self) -> PathBuf {
        self.0.join(CERTIFICATE)
    }

    /// The settings with which a broker presents its certificate.
    pub fn keystore_settings(&self) -> [(&'static str, String); 2] {
        [
            ("ssl.keystore.type", "PEM".to_owned()),
            (
                "ssl.keystore.location",
                self.0.join(KEYSTORE).display().to_string(),
            ),
        ]
    }

    /// Creates the files that do not exist yet.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn create(&self) -> Result<()> {
        if !self.authority().exists() {
            CertificateAuthority::create(&self.0, "tidelog dev", CA_DAYS)?;
        }
        let keystore = self.0.join(KEYSTORE);
        if !keystore.exists() {
            let local_hosts = ["localhost", "127.0.0.1", "::1"].map(str::to_owned);
            let broker =
                CertificateAuthority::read(&self.0)?.certify_broker(&local_hosts, CA_DAYS)?;
            cert::create_all(&[(&keystore, &broker, SECRET)])?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frontends::{Optional, settings};

    #[test]
    fn only_a_key_store_of_the_user_replaces_the_certificate() {
        let mut overrides = settings(&[Optional::All, Optional::Sqs]);
        assert!(Certificates::for_service_bus(Path::new("data"), &overrides).is_some());
        overrides.push("listener.name.a.ssl.keystore.location=own.pem".to_owned());
        assert!(Certificates::for_service_bus(Path::new("data"), &overrides).is_none());
    }
}
