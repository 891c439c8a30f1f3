use super::*;
use tidelog_test_certificates::TestCa;
use tidelog_test_certificates::rcgen::{ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose};
use tokio_rustls::rustls::client::danger::ServerCertVerifier;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

fn der(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).expect("PEM")
}

fn store(trusted: &[&str]) -> TrustStore {
    TrustStore::of_parsable(trusted.iter().map(|pem| der(pem)))
}

/// Verifies a chain as that of a client and as that of a server. Both results must agree.
fn verify(trusted: &[&str], chain: &[&str]) -> Result<(), Error> {
    let chain: Vec<_> = chain.iter().map(|pem| der(pem)).collect();
    let (leaf, rest, now) = (&chain[0], &chain[1..], UnixTime::now());
    let host = ServerName::try_from("localhost").expect("a name");
    let (clients, servers) = (store(trusted), store(trusted));
    let (clients, servers) = (clients.client_verifier(true), servers.server_verifier());
    let as_client = clients.verify_client_cert(leaf, rest, now).map(drop);
    let as_server = servers.verify_server_cert(leaf, rest, &host, &[], now);
    assert_eq!(as_client.is_ok(), as_server.is_ok(), "{as_server:?}");
    as_client
}

#[test]
fn only_a_ca_issues_certificates() {
    let ca = TestCa::new("CA").expect("a CA");
    let issuers = [
        TestCa::with("ann", |params| params.is_ca = IsCa::ExplicitNoCa),
        TestCa::with("bob", |params| params.is_ca = IsCa::NoCa),
        TestCa::with("eve", |params| {
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        }),
    ];
    for issuer in issuers {
        let issuer = issuer.expect("a certificate");
        let forged = issuer.certify("admin").expect("a certificate").certificate;
        let (issuer, ca) = (issuer.pem(), ca.pem());
        for trusted in [&[&*issuer][..], &[&issuer, &ca]] {
            let unknown = Err(CertificateError::UnknownIssuer.into());
            assert_eq!(verify(trusted, &[&forged]), unknown);
            assert!(verify(trusted, &[&forged, &issuer]).is_err());
            assert_eq!(verify(trusted, &[&issuer]), Ok(()));
        }
    }
    let issued = ca.certify("admin").expect("a certificate").certificate;
    assert_eq!(verify(&[&ca.pem()], &[&issued]), Ok(()));
}

#[test]
fn a_certificate_in_the_store_identifies_its_holder() {
    // `openssl req -x509` marks self-signed certificates as CAs.
    let self_signed = TestCa::new("ann").expect("a certificate").pem();
    assert_eq!(verify(&[&self_signed], &[&self_signed]), Ok(()));

    let untrusted = TestCa::new("CA").expect("a CA");
    let issue = |years| untrusted.certify_for("ann", years).expect("a certificate");
    let (ann, twin) = (issue(2020..2090).certificate, issue(2020..2090).certificate);
    assert_eq!(verify(&[&ann], &[&ann]), Ok(()));
    assert!(verify(&[&ann], &[&twin]).is_err());
    assert!(verify(&[&ann], &[&twin, &ann]).is_err());
    for (years, error) in [
        (2020..2021, CertificateError::Expired),
        (2089..2090, CertificateError::NotValidYet),
    ] {
        let invalid = issue(years).certificate;
        assert_eq!(verify(&[&invalid], &[&invalid]), Err(error.into()));
    }
    let for_mail = untrusted.certify_with("ann", |params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::EmailProtection];
    });
    let for_mail = for_mail.expect("a certificate").certificate;
    let wrong_purpose = Err(CertificateError::InvalidPurpose.into());
    assert_eq!(verify(&[&for_mail], &[&for_mail]), wrong_purpose);
}

#[test]
fn a_server_in_the_store_still_needs_the_right_host_name() {
    let pem = TestCa::new("server").expect("a certificate").pem();
    let host = ServerName::try_from("other.example").expect("a name");
    let accepts = |verifier: std::sync::Arc<dyn ServerCertVerifier>| {
        let verified = verifier.verify_server_cert(&der(&pem), &[], &host, &[], UnixTime::now());
        verified.is_ok()
    };
    assert!(!accepts(store(&[&pem]).server_verifier()));
    assert!(accepts(store(&[&pem]).server_verifier_for_any_host()));
}

#[test]
fn clients_receive_the_issuers_of_trusted_certificates() {
    let ca = TestCa::new("CA").expect("a CA");
    let ann = ca.certify("ann").expect("a certificate").certificate;
    let hints = |trusted: &[&str]| {
        let verifier = store(trusted).client_verifier(true);
        let hints = verifier.root_hint_subjects().iter();
        hints.map(|name| name.as_ref().to_vec()).collect::<Vec<_>>()
    };
    assert_eq!(hints(&[&ann]).len(), 1);
    assert_eq!(hints(&[&ann]), hints(&[&ca.pem()]));

    let long = |n| TestCa::new(&format!("{n:01000}")).expect("a CA").pem();
    let many: Vec<String> = (0..40).map(long).collect();
    assert!(hints(&many.iter().map(String::as_str).collect::<Vec<_>>()).is_empty());
}
