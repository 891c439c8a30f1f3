//! Signs envelopes with SHA-256 and RSA, which SNS calls signature version 2.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use rustls_pki_types::pem::PemObject as _;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value as Json;

/// The path at which a listener serves the certificate, without authentication.
pub const CERTIFICATE_PATH: &str = "/SimpleNotificationService.pem";
/// The members that are signed if they are present, in this order.
const SIGNED: [&str; 8] = [
    "Message",
    "MessageId",
    "Subject",
    "SubscribeURL",
    "Timestamp",
    "Token",
    "TopicArn",
    "Type",
];

pub struct Signer {
    key: RsaKeyPair,
    certificate: CertificateDer<'static>,
}

impl Signer {
    /// Reads an unencrypted RSA key of 2,048 to 4,096 bits, and its certificate.
    pub fn from_pem(pem: &[u8]) -> Result<Signer, String> {
        let key = match PrivateKeyDer::from_pem_slice(pem)
            .map_err(|_| "the file has no unencrypted private key")?
        {
            PrivateKeyDer::Pkcs1(key) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
            key => RsaKeyPair::from_pkcs8(key.secret_der()),
        };
        let key =
            key.map_err(|reason| format!("the key must be RSA with 2048 to 4096 bits: {reason}"))?;
        let public = key.public().as_ref();
        let has_key = |certificate: &CertificateDer| {
            certificate.windows(public.len()).any(|part| part == public)
        };
        let certificate = CertificateDer::pem_slice_iter(pem)
            .map_while(Result::ok)
            .find(has_key);
        Ok(Signer {
            certificate: certificate.ok_or("the file has no certificate for its key")?,
            key,
        })
    }

    /// Returns the certificate in PEM, without the key.
    pub(crate) fn certificate(&self) -> String {
        let lines: Vec<_> = self
            .certificate
            .chunks(48)
            .map(|line| BASE64.encode(line))
            .collect();
        format!(
            "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
            lines.join("\n")
        )
    }

    /// Adds the signature and the URL of the certificate to an envelope. Signing takes about a
    /// millisecond.
    pub(crate) fn sign(&self, mut envelope: Json, origin: &str) -> Json {
        let members = SIGNED
            .iter()
            .filter_map(|name| Some([name, "\n", envelope[name].as_str()?, "\n"]));
        let text: String = members.flatten().collect();
        let mut signature = vec![0; self.key.public().modulus_len()];
        let signed = self.key.sign(
            &RSA_PKCS1_SHA256,
            &SystemRandom::new(),
            text.as_bytes(),
            &mut signature,
        );
        signed.expect("the buffer has the length of the modulus");
        envelope["SignatureVersion"] = "2".into();
        envelope["Signature"] = BASE64.encode(signature).into();
        envelope["SigningCertURL"] = [origin, CERTIFICATE_PATH].concat().into();
        envelope
    }
}
