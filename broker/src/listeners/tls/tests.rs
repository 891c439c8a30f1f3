use super::*;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use tidelog_test_certificates::Authority;
use tidelog_test_certificates::rcgen::ExtendedKeyUsagePurpose;

/// Replaces the files as Kubernetes replaces a secret: the mounted file links through a symlink,
/// which is renamed.
fn swap(folder: &Path, version: &str, text: Option<&str>) {
    fs::create_dir(folder.join(version)).expect("a directory");
    if let Some(text) = text {
        fs::write(folder.join(version).join("tls.pem"), text).expect("written");
    }
    symlink(version, folder.join("new")).expect("a link");
    fs::rename(folder.join("new"), folder.join("..data")).expect("swapped");
}

fn config(folder: &Path, set: &[&str]) -> BrokerConfig {
    let keystore = format!("ssl.keystore.location={}", folder.join("tls.pem").display());
    let fixed = ["listeners=SSL://:0", "ssl.keystore.type=PEM", &keystore];
    let set = fixed.iter().chain(set).map(|s| (*s).to_owned());
    let set: Vec<String> = set.collect();
    BrokerConfig::load(None, std::iter::empty(), &set).expect("valid")
}

#[test]
fn new_files_count_and_unusable_ones_leave_the_old_certificate() {
    let folder = tempfile::tempdir().expect("a directory");
    let folder = folder.path();
    let authority = Authority::new("CA").expect("a CA");
    let keystore = |years| {
        let certified = authority.certify_for("broker", years);
        certified.expect("a certificate").keystore()
    };
    swap(folder, "1", Some(&keystore(2020..2080)));
    symlink("..data/tls.pem", folder.join("tls.pem")).expect("a link");
    let tls = Tls::of(&config(folder, &[]), "SSL").expect("usable");
    let first = tls.expires_at();
    let looked = |times| {
        (0..times).for_each(|_| tls.look(now()));
        (tls.expires_at(), tls.failed_reloads.load(Ordering::Relaxed))
    };

    let next = keystore(2020..2070);
    swap(folder, "2", Some(&next));
    assert_eq!(looked(1), (first, 0), "the file may still be changing");
    let (second, _) = looked(1);
    assert!(second < first);
    let half = &next[..next.len() / 2];
    for (version, text, failures) in [("3", None, 1), ("4", Some(half), 2), ("5", Some(""), 3)] {
        swap(folder, version, text);
        assert_eq!(
            looked(4),
            (second, failures),
            "each failure is reported once"
        );
    }
    swap(folder, "6", Some(&keystore(2020..2060)));
    let (last, failures) = looked(2);
    assert!(last < second && failures == 3);
}

#[test]
fn an_end_that_comes_is_told_once_a_day() {
    let end = 100 * SECONDS_A_DAY;
    let mut expiry = Expiry::default();
    let mut news = |left: i64| expiry.news(end, end - left);
    assert_eq!(news(WARN_DAYS * SECONDS_A_DAY), None);
    assert_eq!(news(WARN_DAYS * SECONDS_A_DAY - 1), Some(13));
    assert_eq!(news(13 * SECONDS_A_DAY), None, "already reported");
    assert_eq!(news(13 * SECONDS_A_DAY - 1), Some(12));
    assert_eq!(news(-1), Some(-1));
    assert_eq!(news(-5), None);
    assert_eq!(
        news(300 * SECONDS_A_DAY),
        None,
        "the certificate was renewed"
    );
    assert_eq!(news(5), Some(0));
}

#[test]
fn what_cannot_be_used_is_told_by_its_setting() {
    let folder = tempfile::tempdir().expect("a directory");
    let folder = folder.path();
    let authority = Authority::new("CA").expect("a CA");
    let broker = authority.certify("broker").expect("a certificate");
    fs::write(folder.join("tls.pem"), broker.keystore()).expect("written");
    let key = folder.join("key.pem");
    fs::write(&key, &broker.key).expect("written");
    let key = key.display();
    let missing = folder.join("none").display().to_string();
    for (set, parts) in [
        (
            vec![format!("ssl.keystore.location={missing}")],
            ["ssl.keystore.location = ", "No such file"],
        ),
        (
            vec!["ssl.keystore.type=JKS".to_owned()],
            ["ssl.keystore.location = ", "it is PEM"],
        ),
        (
            vec![format!("ssl.keystore.location={key}")],
            ["ssl.keystore.location = ", "no certificate"],
        ),
        (
            vec![
                "ssl.client.auth=required".to_owned(),
                "ssl.truststore.type=PEM".to_owned(),
                format!("listener.name.ssl.ssl.truststore.location={key}"),
            ],
            [
                "listener.name.ssl.ssl.truststore.location = ",
                "no certificate",
            ],
        ),
        (
            vec![
                "ssl.enabled.protocols=TLSv1.2".to_owned(),
                "ssl.cipher.suites=TLS_AES_128_GCM_SHA256".to_owned(),
            ],
            ["ssl.cipher.suites: ", "ssl.enabled.protocols"],
        ),
    ] {
        let set: Vec<&str> = set.iter().map(String::as_str).collect();
        let refused = Tls::of(&config(folder, &set), "SSL").map(drop);
        let refused = refused.expect_err("rejected").to_string();
        assert!(parts.iter().all(|part| refused.contains(part)), "{refused}");
    }
}

/// In seconds since the Unix epoch.
const NEW_YEAR_2070: i64 = 3_155_760_000;
const NEW_YEAR_2080: i64 = 3_471_292_800;
const NEW_YEAR_2090: i64 = 3_786_912_000;

/// Lets the files settle. Returns the expiry of the certificate in use, and the failed reloads.
fn reloaded(tls: &Tls, now: i64) -> (i64, u64) {
    (0..3).for_each(|_| tls.look(now));
    (tls.expires_at(), tls.failed_reloads.load(Ordering::Relaxed))
}

/// A directory for `tls.pem`, and a CA.
struct Keystore {
    folder: tempfile::TempDir,
    ca: Authority,
}

impl Keystore {
    fn new() -> Keystore {
        Keystore {
            folder: tempfile::tempdir().expect("a directory"),
            ca: Authority::new("CA").expect("a CA"),
        }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.folder.path().join(name), text).expect("written");
    }

    fn issue(&self, years: std::ops::Range<i32>, hosts: &[&str]) {
        let issued = self.ca.certify_hosts("broker", years, hosts);
        self.write("tls.pem", &issued.expect("issued").keystore());
    }

    /// For a listener that is advertised as `b1.example`.
    fn tls(&self, setting: &str) -> Tls {
        let set = ["advertised.listeners=SSL://b1.example:1", setting];
        Tls::of(&config(self.folder.path(), &set), "SSL").expect("usable")
    }
}

const STRICT: &str = "ssl.allow.san.changes=false";

#[test]
fn a_certificate_that_clients_would_reject_is_not_loaded() {
    let keystore = Keystore::new();
    let hosts = ["localhost", "127.0.0.1"];
    keystore.issue(2020..2080, &hosts);
    let (tls, ca) = (keystore.tls(STRICT), &keystore.ca);
    let expired_ca = ca.intermediate("Issuing CA", 2020..2021).expect("a CA");
    let rejected = [
        (ca.certify_for("expired", 2020..2021), String::new()),
        (ca.certify_for("future", 2089..2090), String::new()),
        (
            ca.certify_hosts("b", 2020..2090, &["b2.example"]),
            String::new(),
        ),
        (
            ca.certify_hosts("b", 2020..2090, &hosts[..1]),
            String::new(),
        ),
        (expired_ca.certify("broker"), expired_ca.pem()),
        (
            ca.certify_with("client", |params| {
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
            }),
            String::new(),
        ),
    ];
    for (failures, (issued, chain)) in (1..).zip(rejected) {
        keystore.write("tls.pem", &(issued.expect("issued").keystore() + &chain));
        assert_eq!(reloaded(&tls, now()), (NEW_YEAR_2080, failures));
    }
}

#[test]
fn hosts_may_be_added_corrected_or_changed_on_request() {
    for (setting, old, new) in [
        (STRICT, "b1.example", &["b1.example", "kafka.example"][..]),
        (STRICT, "b1.kafka.example", &["*.kafka.example"]),
        (STRICT, "*.kafka.example", &["*.kafka.example"]),
        (STRICT, "wrong.example", &["b1.example"]),
        ("ssl.allow.san.changes=true", "b1.example", &["b2.example"]),
    ] {
        let keystore = Keystore::new();
        keystore.issue(2020..2080, &[old]);
        let tls = keystore.tls(setting);
        keystore.issue(2020..2090, new);
        assert_eq!(reloaded(&tls, now()), (NEW_YEAR_2090, 0), "{old} {new:?}");
    }
}

#[test]
fn a_certificate_is_loaded_when_it_becomes_valid() {
    let keystore = Keystore::new();
    keystore.issue(2020..2080, &["b1.example"]);
    let tls = keystore.tls(STRICT);
    keystore.issue(2070..2090, &["b1.example"]);
    assert_eq!(reloaded(&tls, NEW_YEAR_2070 - 1), (NEW_YEAR_2080, 1));
    assert_eq!(reloaded(&tls, NEW_YEAR_2070), (NEW_YEAR_2090, 1));

    let current = keystore.ca.certify_for("b", 2020..2080).expect("issued");
    let next = keystore.ca.renew("b", 2070..2090, &current.key);
    let both = current.keystore() + &next.expect("issued").certificate;
    keystore.write("tls.pem", &both);
    let tls = keystore.tls(STRICT);
    assert_eq!(reloaded(&tls, NEW_YEAR_2070 - 1), (NEW_YEAR_2080, 0));
    assert_eq!(reloaded(&tls, NEW_YEAR_2070), (NEW_YEAR_2090, 0));
}

#[test]
fn the_peer_port_loads_a_certificate_only_once_its_ca_is_trusted() {
    let keystore = Keystore::new();
    let (folder, next) = (
        keystore.folder.path(),
        Authority::new("Next").expect("a CA"),
    );
    keystore.issue(2020..2080, &["127.0.0.1"]);
    keystore.write("ca.pem", &keystore.ca.pem());
    let truststore = format!("ssl.truststore.location={}/ca.pem", folder.display());
    let set = ["peer.tls=require", "ssl.truststore.type=PEM", &truststore];
    let peers = Tls::of_peers(&config(folder, &set)).expect("usable");
    let (tls, _) = peers.expect("with TLS");
    keystore.write("tls.pem", &next.certify("b").expect("issued").keystore());
    assert_eq!(reloaded(&tls, now()), (NEW_YEAR_2080, 1));
    keystore.write("ca.pem", &(keystore.ca.pem() + &next.pem()));
    assert_eq!(reloaded(&tls, now()), (NEW_YEAR_2090, 1));
}

#[test]
fn a_new_keystore_password_is_read_from_the_configuration_file() {
    let keystore = Keystore::new();
    let folder = keystore.folder.path();
    let export = |years, password: &str| {
        keystore.issue(years, &["b1.example"]);
        let exported = Command::new("openssl")
            .args(["pkcs12", "-export", "-in", "tls.pem", "-out", "tls.p12"])
            .args(["-passout", &format!("pass:{password}")])
            .current_dir(folder)
            .status();
        assert!(exported.expect("openssl is installed").success());
    };
    let configure = |password: &str| {
        let text = format!(
            "listeners = 'SSL://:0'\n\
             ssl.keystore.location = '{}/tls.p12'\n\
             listener.name.ssl.ssl.keystore.password = '{password}'\n",
            folder.display()
        );
        keystore.write("broker.toml", &text);
    };
    export(2020..2070, "first");
    configure("first");
    let config = BrokerConfig::load(Some(&folder.join("broker.toml")), std::iter::empty(), &[]);
    let tls = Tls::of(&config.expect("valid"), "SSL").expect("usable");

    configure("second");
    assert_eq!(reloaded(&tls, now()), (NEW_YEAR_2070, 0));
    export(2020..2080, "second");
    assert_eq!(reloaded(&tls, now()), (NEW_YEAR_2080, 0));

    export(2020..2090, "third");
    assert_eq!(reloaded(&tls, now()), (NEW_YEAR_2080, 1));
    configure("third");
    assert_eq!(reloaded(&tls, now()), (NEW_YEAR_2090, 1));
}
