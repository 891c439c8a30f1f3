//! CAs and certificates that each test generates for itself.
//!
//! It depends on no other crate of the workspace, so the tests of any crate can use it.

pub use rcgen;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, Error, ExtendedKeyUsagePurpose,
    IsCa, KeyPair, date_time_ymd,
};
use std::ops::Range;

/// The default validity period, from January 1 of one year to January 1 of another. It includes the
/// present.
const VALID_YEARS: Range<i32> = 2020..2090;

/// The host names under which test servers are reached.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "127.0.0.2"];

/// A CA that signs certificates.
pub struct TestCa(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, both in PEM format.
#[derive(Debug, Clone)]
pub struct CertifiedKeyPem {
    /// The certificate without its chain, since clients already trust the CA.
    pub certificate: String,
    pub key: String,
}

impl TestCa {
    /// # Errors
    /// Fails if the system has no source of randomness.
    pub fn new(name: &str) -> Result<TestCa, Error> {
        TestCa::with(name, |_| {})
    }

    /// Like [`TestCa::new`], with modified parameters. The result signs certificates even if it
    /// is no longer a CA.
    ///
    /// # Errors
    /// Fails if the system has no source of randomness.
    pub fn with(name: &str, change: impl FnOnce(&mut CertificateParams)) -> Result<TestCa, Error> {
        let mut params = params(name, VALID_YEARS, &LOCAL_HOSTS)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?);
        Ok(TestCa(issuer?))
    }

    /// Issues an intermediate CA, valid from January 1 of `years.start` to January 1 of
    /// `years.end`.
    ///
    /// # Errors
    /// Fails if the system has no source of randomness.
    pub fn intermediate(&self, name: &str, years: Range<i32>) -> Result<TestCa, Error> {
        let mut params = params(name, years, &[])?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::signed_by(params, KeyPair::generate()?, &self.0);
        Ok(TestCa(issuer?))
    }

    /// The CA's own certificate and key.
    pub fn own(&self) -> CertifiedKeyPem {
        CertifiedKeyPem {
            certificate: self.pem(),
            key: self.0.key().serialize_pem(),
        }
    }

    /// The CA's own certificate, in PEM format.
    pub fn pem(&self) -> String {
        self.0.pem()
    }

    /// Issues a certificate for `CN=name,O=Tests`, valid for a server on localhost and for a
    /// client.
    ///
    /// # Errors
    /// Fails if the system has no source of randomness.
    pub fn certify(&self, name: &str) -> Result<CertifiedKeyPem, Error> {
        self.certify_for(name, VALID_YEARS)
    }

    /// Like [`TestCa::certify`], valid from January 1 of `years.start` to January 1 of
    /// `years.end`.
    ///
    /// # Errors
    /// Fails if the system has no source of randomness.
    pub fn certify_for(&self, name: &str, years: Range<i32>) -> Result<CertifiedKeyPem, Error> {
        self.certify_hosts(name, years, &LOCAL_HOSTS)
    }

    /// Like [`TestCa::certify_for`], for a server on `hosts`, which may be empty.
    ///
    /// # Errors
    /// Fails if the system has no source of randomness.
    pub fn certify_hosts(
        &self,
        name: &str,
        years: Range<i32>,
        hosts: &[&str],
    ) -> Result<CertifiedKeyPem, Error> {
        self.sign(leaf_params(name, years, hosts)?, &KeyPair::generate()?)
    }

    /// Like [`TestCa::certify`], with modified parameters.
    ///
    /// # Errors
    /// Fails if the system has no source of randomness.
    pub fn certify_with(
        &self,
        name: &str,
        change: impl FnOnce(&mut CertificateParams),
    ) -> Result<CertifiedKeyPem, Error> {
        let mut params = leaf_params(name, VALID_YEARS, &LOCAL_HOSTS)?;
        change(&mut params);
        self.sign(params, &KeyPair::generate()?)
    }

    /// Like [`TestCa::certify_for`], reusing the key of an existing certificate.
    ///
    /// # Errors
    /// Fails if the key cannot be parsed.
    pub fn renew(
        &self,
        name: &str,
        years: Range<i32>,
        key: &str,
    ) -> Result<CertifiedKeyPem, Error> {
        self.sign(
            leaf_params(name, years, &LOCAL_HOSTS)?,
            &KeyPair::from_pem(key)?,
        )
    }

    fn sign(&self, params: CertificateParams, key: &KeyPair) -> Result<CertifiedKeyPem, Error> {
        Ok(CertifiedKeyPem {
            certificate: params.signed_by(key, &self.0)?.pem(),
            key: key.serialize_pem(),
        })
    }
}

impl CertifiedKeyPem {
    /// The key and the certificate concatenated, as in an Apache Kafka PEM keystore.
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
