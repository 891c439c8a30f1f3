use super::*;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use tidelog_test_certificates::TestCa;
use tidelog_test_certificates::rcgen::ExtendedKeyUsagePurpose;

/// Replaces the files as Kubernetes replaces a secret: the mounted file links through a symlink,
/// which is renamed.
fn swap(dir: &Path, version: &str, text: Option<&str>) {
    fs::create_dir(dir.join(version)).expect("a directory");
    if let Some(text) = text {
        fs::write(dir.join(version).join("tls.pem"), text).expect("written");
    }
    symlink(version, dir.join("new")).expect("a link");
    fs::rename(dir.join("new"), dir.join("..data")).expect("swapped");
}

fn config(dir: &Path, set: &[&str]) -> BrokerConfig {
    let keystore = format!("ssl.keystore.location={}", dir.join("tls.pem").display());
    let fixed = ["listeners=SSL://:0", "ssl.keystore.type=PEM", &keystore];
    let set = fixed.iter().chain(set).map(|s| (*s).to_owned());
    let set: Vec<String> = set.collect();
    BrokerConfig::load(None, std::iter::empty(), &set).expect("valid")
}

#[test]
fn valid_files_are_loaded_and_invalid_ones_keep_the_old_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let ca = TestCa::new("CA").expect("a CA");
    let keystore = |years| {
        let certified = ca.certify_for("broker", years);
        certified.expect("a certificate").keystore()
    };
    swap(dir, "1", Some(&keystore(2020..2080)));
    symlink("..data/tls.pem", dir.join("tls.pem")).expect("a link");
    let tls = Tls::of(&config(dir, &[]), "SSL").expect("usable");
    let first = tls.expires_at();
    let reload = |times| {
        (0..times).for_each(|_| tls.reload(now()));
        (tls.expires_at(), tls.failed_reloads.load(Ordering::Relaxed))
    };

    let next = keystore(2020..2070);
    swap(dir, "2", Some(&next));
    assert_eq!(reload(1), (first, 0), "the file may still be changing");
    let (second, _) = reload(1);
    assert!(second < first);
    let half = &next[..next.len() / 2];
    for (version, text, failures) in [("3", None, 1), ("4", Some(half), 2), ("5", Some(""), 3)] {
        swap(dir, version, text);
        assert_eq!(
            reload(4),
            (second, failures),
            "each failure is reported once"
        );
    }
    swap(dir, "6", Some(&keystore(2020..2060)));
    let (last, failures) = reload(2);
    assert!(last < second && failures == 3);
}

#[test]
fn an_upcoming_expiry_is_reported_once_a_day() {
    let end = 100 * SECONDS_PER_DAY;
    let mut expiry = Expiry::default();
    let mut warning_due = |left: i64| expiry.warning_due(end, end - left);
    assert_eq!(warning_due(WARN_DAYS * SECONDS_PER_DAY), None);
    assert_eq!(warning_due(WARN_DAYS * SECONDS_PER_DAY - 1), Some(13));
    assert_eq!(warning_due(13 * SECONDS_PER_DAY), None, "already reported");
    assert_eq!(warning_due(13 * SECONDS_PER_DAY - 1), Some(12));
    assert_eq!(warning_due(-1), Some(-1));
    assert_eq!(warning_due(-5), None);
    assert_eq!(
        warning_due(300 * SECONDS_PER_DAY),
        None,
        "the certificate was renewed"
    );
    assert_eq!(warning_due(5), Some(0));
}

#[test]
fn errors_name_the_invalid_setting() {
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let ca = TestCa::new("CA").expect("a CA");
    let broker = ca.certify("broker").expect("a certificate");
    fs::write(dir.join("tls.pem"), broker.keystore()).expect("written");
    let key = dir.join("key.pem");
    fs::write(&key, &broker.key).expect("written");
    let key = key.display();
    let missing = dir.join("none").display().to_string();
    for (set, parts) in [
        (
            vec![format!("ssl.keystore.location={missing}")],
            ["ssl.keystore.location = ", "No such file"],
        ),
        (
            vec!["ssl.keystore.type=JKS".to_owned()],
            ["ssl.keystore.location = ", "the content is PEM"],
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
        let error = Tls::of(&config(dir, &set), "SSL").map(drop);
        let error = error.expect_err("rejected").to_string();
        assert!(parts.iter().all(|part| error.contains(part)), "{error}");
    }
}

/// In seconds since the Unix epoch.
const NEW_YEAR_2070: i64 = 3_155_760_000;
const NEW_YEAR_2080: i64 = 3_471_292_800;
const NEW_YEAR_2090: i64 = 3_786_912_000;

/// Lets the files settle. Returns the expiry of the certificate in use, and the failed reloads.
fn reloaded(tls: &Tls, now: i64) -> (i64, u64) {
    (0..3).for_each(|_| tls.reload(now));
    (tls.expires_at(), tls.failed_reloads.load(Ordering::Relaxed))
}

/// A directory for `tls.pem`, and a CA.
struct Keystore {
    dir: tempfile::TempDir,
    ca: TestCa,
}

impl Keystore {
    fn new() -> Keystore {
        Keystore {
            dir: tempfile::tempdir().expect("a directory"),
            ca: TestCa::new("CA").expect("a CA"),
        }
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.dir.path().join(name), text).expect("written");
    }

    fn issue(&self, years: std::ops::Range<i32>, hosts: &[&str]) {
        let issued = self.ca.certify_hosts("broker", years, hosts);
        self.write("tls.pem", &issued.expect("issued").keystore());
    }

    /// For a listener that is advertised as `b1.example`.
    fn tls(&self, setting: &str) -> Tls {
        let set = ["advertised.listeners=SSL://b1.example:1", setting];
        Tls::of(&config(self.dir.path(), &set), "SSL").expect("usable")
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
    let (dir, next) = (keystore.dir.path(), TestCa::new("Next").expect("a CA"));
    keystore.issue(2020..2080, &["127.0.0.1"]);
    keystore.write("ca.pem", &keystore.ca.pem());
    let truststore = format!("ssl.truststore.location={}/ca.pem", dir.display());
    let set = ["peer.tls=require", "ssl.truststore.type=PEM", &truststore];
    let peers = Tls::for_peers(&config(dir, &set)).expect("usable");
    let (tls, _) = peers.expect("with TLS");
    keystore.write("tls.pem", &next.certify("b").expect("issued").keystore());
    assert_eq!(reloaded(&tls, now()), (NEW_YEAR_2080, 1));
    keystore.write("ca.pem", &(keystore.ca.pem() + &next.pem()));
    assert_eq!(reloaded(&tls, now()), (NEW_YEAR_2090, 1));
}

#[test]
fn a_new_keystore_password_is_read_from_the_configuration_file() {
    let keystore = Keystore::new();
    let dir = keystore.dir.path();
    let export = |years, password: &str| {
        keystore.issue(years, &["b1.example"]);
        let exported = Command::new("openssl")
            .args(["pkcs12", "-export", "-in", "tls.pem", "-out", "tls.p12"])
            .args(["-passout", &format!("pass:{password}")])
            .current_dir(dir)
            .status();
        assert!(exported.expect("openssl is installed").success());
    };
    let configure = |password: &str| {
        let text = format!(
            "listeners = 'SSL://:0'\n\
             ssl.keystore.location = '{}/tls.p12'\n\
             listener.name.ssl.ssl.keystore.password = '{password}'\n",
            dir.display()
        );
        keystore.write("broker.toml", &text);
    };
    export(2020..2070, "first");
    configure("first");
    let config = BrokerConfig::load(Some(&dir.join("broker.toml")), std::iter::empty(), &[]);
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

#[test]
fn the_expiry_includes_the_issuing_ca_in_the_truststore() {
    const NEW_YEAR_2070: i64 = 3_155_760_000;
    let dir = tempfile::tempdir().expect("a directory");
    let dir = dir.path();
    let ca_until = |name, year| {
        let end = tidelog_test_certificates::rcgen::date_time_ymd(year, 1, 1);
        TestCa::with(name, |params| params.not_after = end).expect("a CA")
    };
    let (ca, other) = (ca_until("CA", 2070), ca_until("other", 2060));
    let certified = ca.certify_for("broker", 2020..2080).expect("a certificate");
    fs::write(dir.join("tls.pem"), certified.keystore()).expect("written");
    fs::write(dir.join("ca.pem"), other.pem() + &ca.pem()).expect("written");
    let location = format!("ssl.truststore.location={}", dir.join("ca.pem").display());
    let set = [
        &location,
        "ssl.truststore.type=PEM",
        "ssl.client.auth=required",
    ];
    let tls = Tls::of(&config(dir, &set), "SSL").expect("usable");
    assert_eq!(tls.expires_at(), NEW_YEAR_2070);
    let problem = |days: i64| tls.expiry_problem(NEW_YEAR_2070 - days * SECONDS_PER_DAY);
    assert_eq!(problem(14), None);
    let expected = "the CA that issued the certificate of listener SSL expires in 13 days";
    assert_eq!(problem(13).as_deref(), Some(expected));
    assert!(problem(-1).is_some_and(|text| text.contains("has expired")));

    // The CA is renewed, and its old certificate stays in the truststore.
    fs::write(dir.join("ca.pem"), ca.pem() + &ca_until("CA", 2090).pem()).expect("written");
    (0..2).for_each(|_| tls.reload(now()));
    assert_eq!(problem(-1), None);
}
