//! A certificate authority stored in two files, and the certificates that it signs.

use super::new_files::{PUBLIC, SECRET, create_all};
use anyhow::{Context, Result, bail};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, date_time_ymd,
};
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};
use x509_parser::pem::parse_x509_pem;

/// The file names of the CA certificate and key.
pub const CERTIFICATE: &str = "ca.pem";
pub const KEY: &str = "ca.key";

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Certificates are backdated by this much to allow for clock skew.
const BACKDATE: Duration = Duration::from_secs(3600);

pub struct CertificateAuthority {
    issuer: Issuer<'static, KeyPair>,
    /// The expiry time since the Unix epoch.
    expires: Duration,
}

impl CertificateAuthority {
    /// Creates a CA in `dir`.
    ///
    /// # Errors
    /// Fails if a CA already exists or the files cannot be written.
    pub fn create(dir: &Path, name: &str, days: u32) -> Result<()> {
        let mut params = params(Vec::new(), name, now()? + DAY * days)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        let certificate = params.self_signed(&key)?.pem();
        create_all(&[
            (&dir.join(KEY), &key.serialize_pem(), SECRET),
            (&dir.join(CERTIFICATE), &certificate, PUBLIC),
        ])
    }

    /// Reads the CA in `dir`, which other tools may have created.
    ///
    /// # Errors
    /// Fails if there is no CA or it cannot sign certificates.
    pub fn read(dir: &Path) -> Result<CertificateAuthority> {
        let (certificate, key) = (dir.join(CERTIFICATE), dir.join(KEY));
        let read = |path: &Path| -> Result<String> {
            let shown = path.display();
            let bytes = fs::read(path)
                .with_context(|| format!("read {shown}; `tidelog cert ca` creates a CA"))?;
            let pem = tidelog_values::text::normalize_pem(&bytes);
            let pem = pem.with_context(|| format!("read {shown}"))?;
            Ok(String::from_utf8_lossy(&pem).into_owned())
        };
        let (pem, key_pem) = (read(&certificate)?, read(&key)?);
        let (shown, key_shown) = (certificate.display(), key.display());
        let key = KeyPair::from_pem(&key_pem);
        let key = key.with_context(|| format!("{key_shown} is not an unencrypted PEM key"))?;
        let no_certificate = || format!("{shown} is not a PEM certificate");
        let (_, parsed) = parse_x509_pem(pem.as_bytes()).with_context(no_certificate)?;
        let parsed = parsed.parse_x509().with_context(no_certificate)?;
        if !parsed.is_ca() {
            bail!("{shown} is not a CA certificate and cannot sign others");
        }
        if *parsed.public_key().subject_public_key.data != *key.public_key_raw() {
            bail!("{key_shown} does not belong to {shown}");
        }
        let expires = parsed.validity().not_after.timestamp();
        let expires = Duration::from_secs(expires.try_into().unwrap_or_default());
        if expires < now()? {
            bail!("{shown} has expired: create a new CA and add it to all trust stores");
        }
        let issuer = Issuer::from_ca_cert_pem(&pem, key).with_context(no_certificate)?;
        Ok(CertificateAuthority { issuer, expires })
    }

    /// Issues a key and certificate for a broker with these host names.
    ///
    /// # Errors
    /// Fails if a name is not valid in a certificate.
    pub fn certify_broker(&self, hosts: &[String], days: u32) -> Result<String> {
        let name = hosts.first().map_or("", String::as_str);
        // A broker is also a TLS client of other brokers.
        let uses = vec![
            ExtendedKeyUsagePurpose::ServerAuth,
            ExtendedKeyUsagePurpose::ClientAuth,
        ];
        self.certify(hosts.to_vec(), name, uses, days)
    }

    /// Issues a key and certificate for the user `CN=name`. It cannot be used as a broker
    /// certificate.
    ///
    /// # Errors
    /// Fails if the name is not valid in a certificate.
    pub fn certify_client(&self, name: &str, days: u32) -> Result<String> {
        let uses = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.certify(Vec::new(), name, uses, days)
    }

    fn certify(
        &self,
        hosts: Vec<String>,
        name: &str,
        uses: Vec<ExtendedKeyUsagePurpose>,
        days: u32,
    ) -> Result<String> {
        let mut params = params(hosts, name, self.expires.min(now()? + DAY * days))?;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = uses;
        // RFC 5280 requires it, and Python's default context rejects a certificate without it.
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        Ok(key.serialize_pem() + &certificate.pem())
    }
}

fn params(hosts: Vec<String>, name: &str, expires: Duration) -> Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts).context("invalid host name")?;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now()?.saturating_sub(BACKDATE);
    params.not_after = epoch + expires;
    Ok(params)
}

/// The time since the Unix epoch.
fn now() -> Result<Duration> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    now.context("this machine's clock is before 1970")
}
