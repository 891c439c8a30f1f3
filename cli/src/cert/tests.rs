use super::new_files::PUBLIC;
use super::*;
use clap::Parser;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;

#[derive(Parser)]
struct Line {
    #[command(subcommand)]
    cert: Cert,
}

/// Runs `tidelog cert` in `dir`.
fn run(dir: &Path, words: &[&str]) -> Result<()> {
    let dir = dir.to_str().expect("the path is UTF-8");
    let line = [&["cert"], words, &["--dir", dir]].concat();
    Line::try_parse_from(line)?.cert.run()
}

#[test]
fn a_ca_signs_broker_and_client_certificates() {
    let temp_dir = tempfile::tempdir().expect("temporary directory");
    let dir = temp_dir.path().join("certs");
    run(&dir, &["ca", "--days", "30"]).expect("create the CA");
    run(&dir, &["broker", "b.example", "10.0.0.1", "::1"]).expect("create the broker certificate");
    run(&dir, &["client", "Ann B"]).expect("create the client certificate");
    for (file, mode) in [
        ("ca.pem", PUBLIC),
        ("ca.key", SECRET),
        ("b.example.pem", SECRET),
        ("Ann B.pem", SECRET),
    ] {
        let metadata = fs::metadata(dir.join(file)).expect(file);
        assert_eq!(metadata.permissions().mode() & 0o777, mode, "{file}");
    }

    let read = |file: &str| fs::read(dir.join(file)).expect(file);
    let certificate = |file: &str| {
        let text = read(file);
        let blocks = Pem::iter_from_buffer(&text).map(|block| block.expect("PEM"));
        let mut certificates = blocks.filter(|block| block.label == "CERTIFICATE");
        certificates.next().expect("a certificate")
    };
    let (authority, broker, client) = (
        certificate("ca.pem"),
        certificate("b.example.pem"),
        certificate("Ann B.pem"),
    );
    let authority = authority.parse_x509().expect("a certificate");
    let broker = broker.parse_x509().expect("a certificate");
    let client = client.parse_x509().expect("a certificate");
    for signed in [&broker, &client] {
        assert_eq!(signed.issuer(), authority.subject());
        let ends = |of: &x509_parser::certificate::X509Certificate<'_>| of.validity().not_after;
        assert_eq!(
            ends(signed),
            ends(&authority),
            "validity is limited to that of the CA"
        );
    }
    assert_eq!(client.subject().to_string(), "CN=Ann B");
    assert!(
        client
            .subject_alternative_name()
            .expect("valid extensions")
            .is_none()
    );
    let names = broker.subject_alternative_name().expect("valid extensions");
    let names = &names.expect("names").value.general_names;
    assert_eq!(names.len(), 3);
    assert_eq!(names[0], GeneralName::DNSName("b.example"));
    assert_eq!(names[1], GeneralName::IPAddress(&[10, 0, 0, 1]));
}

#[test]
fn existing_files_are_not_overwritten() {
    let temp_dir = tempfile::tempdir().expect("temporary directory");
    let dir = temp_dir.path();
    let error_for = |words: &[&str]| {
        format!(
            "{:#}",
            run(dir, words).expect_err("the command is rejected")
        )
    };
    assert!(error_for(&["client", "ann"]).contains("`tidelog cert ca` creates"));
    // If one CA file exists, the other is not created.
    fs::write(dir.join("ca.pem"), "mine").expect("written");
    assert!(error_for(&["ca"]).contains("already exists"));
    assert!(!dir.join("ca.key").exists());
    fs::remove_file(dir.join("ca.pem")).expect("removed");

    run(dir, &["ca"]).expect("create the CA");
    run(dir, &["client", "ann"]).expect("create the client certificate");
    let before = fs::read(dir.join("ann.pem")).expect("the file exists");
    assert!(error_for(&["client", "ann"]).contains("ann.pem already exists"));
    assert_eq!(
        fs::read(dir.join("ann.pem")).expect("the file exists"),
        before
    );
    assert!(error_for(&["client", "ca"]).contains("choose another name"));
    for invalid in ["broker kafka:9092", "client a/b", "client .", "broker"] {
        let words: Vec<&str> = invalid.split(' ').collect();
        error_for(&words);
    }

    let other = tempfile::tempdir().expect("temporary directory");
    run(other.path(), &["ca"]).expect("create the CA");
    fs::copy(other.path().join("ca.key"), dir.join("ca.key")).expect("copied");
    assert!(error_for(&["client", "bob"]).contains("does not belong to"));
    fs::copy(dir.join("ann.pem"), dir.join("ca.pem")).expect("copied");
    assert!(error_for(&["client", "bob"]).contains("ca.pem"));
}
