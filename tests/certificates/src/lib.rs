//! Authorities and certificates for tests, made anew by each of them.

pub use rcgen;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, Error, ExtendedKeyUsagePurpose,
    IsCa, KeyPair, date_time_ymd,
};
use std::ops::Range;

/// From the first day of a year to the first of another. Now is between them.
const GOOD: Range<i32> = 2020..2090;

/// This machine, as tests' servers are reached.
const HERE: [&str; 3] = ["localhost", "127.0.0.1", "127.0.0.2"];

/// Signs certificates.
pub struct Authority(CertifiedIssuer<'static, KeyPair>);

/// Both as PEM.
#[derive(Debug, Clone)]
pub struct Certified {
    /// The certificate alone: clients know the authority.
    pub certificate: String,
    pub key: String,
}

impl Authority {
    /// # Errors
    /// When the system has no randomness.
    pub fn new(name: &str) -> Result<Authority, Error> {
        Authority::with(name, |_| {})
    }

    /// As [`Authority::new`], with changed parameters. It signs even if it is then no CA.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn with(
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Result<Authority, Error> {
        let mut params = params(name, GOOD, &HERE)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?);
        Ok(Authority(issuer?))
    }

    /// An intermediate CA, valid from the first day of a year to the first of another.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn intermediate(&self, name: &str, years: Range<i32>) -> Result<Authority, Error> {
        let mut params = params(name, years, &[])?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::signed_by(params, KeyPair::generate()?, &self.0);
        Ok(Authority(issuer?))
    }

    /// Its own certificate and key.
    pub fn own(&self) -> Certified {
        Certified {
            certificate: self.pem(),
            key: self.0.key().serialize_pem(),
        }
    }

    /// Its own certificate, as PEM.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// A certificate for `CN=name,O=Tests`, as a server on this machine, and as a client.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn certify(&self, name: &str) -> Result<Certified, Error> {
        self.certify_for(name, GOOD)
    }

    /// As [`Authority::certify`], good from the first day of a year to the first of another.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn certify_for(&self, name: &str, years: Range<i32>) -> Result<Certified, Error> {
        self.certify_hosts(name, years, &HERE)
    }

    /// As [`Authority::certify_for`], as a server on other hosts, or on none.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn certify_hosts(
        &self,
        name: &str,
        years: Range<i32>,
        hosts: &[&str],
    ) -> Result<Certified, Error> {
        self.sign(leaf_params(name, years, hosts)?, &KeyPair::generate()?)
    }

    /// As [`Authority::certify`], with changed parameters.
    ///
    /// # Errors
    /// When the system has no randomness.
    pub fn certify_with(
        &self,
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Result<Certified, Error> {
        let mut params = leaf_params(name, GOOD, &HERE)?;
        change(&mut params);
        self.sign(params, &KeyPair::generate()?)
    }

    /// As [`Authority::certify_for`], for the key of an existing certificate.
    ///
    /// # Errors
    /// When the key cannot be parsed.
    pub fn renew(&self, name: &str, years: Range<i32>, key: &str) -> Result<Certified, Error> {
        self.sign(leaf_params(name, years, &HERE)?, &KeyPair::from_pem(key)?)
    }

    fn sign(&self, params: CertificateParams, key: &KeyPair) -> Result<Certified, Error> {
        Ok(Certified {
            certificate: params.signed_by(key, &self.0)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

impl Certified {
    /// Key and certificate in one text, as Apache Kafka has them.
    pub fn keystore(&self) -> String {
        format!("{}{}", self.key, self.certificate)
    }
}

fn leaf_params(name: &str, years: Range<i32>, hosts: &[&str]) -> Result<CertificateParams, Error> {
    let mut params = params(name, years, hosts)?;
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    Ok(params)
}

fn params(name: &str, years: Range<i32>, hosts: &[&str]) -> Result<CertificateParams, Error> {
    let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = Default::default();
    params
        .distinguished_name
        .push(DnType::OrganizationName, "Tests");
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = date_time_ymd(years.start, 1, 1);
    params.not_after = date_time_ymd(years.end, 1, 1);
    Ok(params)
}
