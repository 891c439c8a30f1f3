//! The fields of an X.509 certificate (RFC 5280). Nothing here verifies it.

use std::net::IpAddr;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate};

/// A parsed certificate.
#[derive(Debug, Clone, Copy)]
pub struct Certificate<'a> {
    /// 1, 2 or 3. Only version 3 has extensions.
    pub version: u32,
    /// The issuer's name, in DER.
    pub issuer: &'a [u8],
    /// The subject's name, in DER.
    pub subject: &'a [u8],
    /// `SubjectPublicKeyInfo`, in DER.
    pub public_key: &'a [u8],
    /// Start of the validity period, in seconds since the Unix epoch.
    pub valid_from: i64,
    /// End of the validity period, in seconds since the Unix epoch.
    pub expires_at: i64,
    der: &'a [u8],
}

impl<'a> Certificate<'a> {
    /// `None` if `der` is not a certificate.
    pub fn read(der: &'a [u8]) -> Option<Certificate<'a>> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let fields = parsed.tbs_certificate;
        Some(Certificate {
            version: fields.version.0.saturating_add(1),
            issuer: fields.issuer.as_raw(),
            subject: fields.subject.as_raw(),
            public_key: fields.subject_pki.raw,
            valid_from: fields.validity.not_before.timestamp(),
            expires_at: fields.validity.not_after.timestamp(),
            der,
        })
    }

    /// Whether `now`, in seconds since the Unix epoch, is within the validity period.
    pub fn is_valid_at(&self, now: i64) -> bool {
        (self.valid_from..=self.expires_at).contains(&now)
    }

    /// The DNS names, in lower case, and IP addresses among the subject alternative names.
    pub fn hosts(&self) -> Vec<String> {
        let Ok((_, parsed)) = X509Certificate::from_der(self.der) else {
            return Vec::new();
        };
        let Ok(Some(names)) = parsed.subject_alternative_name() else {
            return Vec::new();
        };
        names.value.general_names.iter().filter_map(host).collect()
    }
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_lowercase()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            let v6 = <[u8; 16]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or(v6).ok()?.to_string())
        }
        _ => None,
    }
}
