//! Draws listeners and security settings, starts a broker with them, and tries each port as a stranger.
//!
//! The test runs in a network namespace of its own, where [`OUTSIDE`] is an address of the only device.
//! A connection to that address does not come from loopback.

use super::{AUTHORIZER, PROXIED, contains, exchange, get, is_ok, upgrade};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::Command;
use tidelog_tests::broker::Broker;
use tidelog_tests::cluster::binary;
use tidelog_tests::{dev, wait};

const OUTSIDE: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const CASES: u16 = 32;
const IN_NAMESPACE: &str = "TEST_IN_NETWORK_NAMESPACE";
const ADVERTISED: &str = "broker.invalid";
const ADAPTERS: [&str; 9] = [
    "amqp.listeners",
    "amqp.management.listeners",
    "mqtt.listeners",
    "mqtt.websocket.listeners",
    "pubsub.listeners",
    "redis.listeners",
    "sqs.listeners",
    "stomp.listeners",
    "stomp.websocket.listeners",
];
/// `SSL` demands a client certificate.
const AUTHENTICATING: [&str; 3] = ["SASL_PLAINTEXT://", "SASL_PLAINTEXT://", "SSL://"];
const OPEN: &str = "PLAINTEXT://";

/// A linear congruential generator.
struct Dice(u64);

impl Dice {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        choices[(self.0 >> 33) as usize % choices.len()]
    }

    fn address(&mut self, port: u16) -> SocketAddr {
        let hosts = [
            Ipv4Addr::LOCALHOST,
            Ipv4Addr::UNSPECIFIED,
            Ipv4Addr::UNSPECIFIED,
            OUTSIDE,
        ];
        (self.pick(&hosts), port).into()
    }
}

/// The address at which a stranger finds a port, or loopback if it cannot.
fn reached(bound: SocketAddr) -> SocketAddr {
    match bound.ip().is_loopback() {
        true => bound,
        false => (OUTSIDE, bound.port()).into(),
    }
}

#[derive(Debug)]
struct Listener {
    setting: &'static str,
    /// Empty, or a name with `://`.
    name: &'static str,
    address: SocketAddr,
}

/// The settings of a broker with at least one listener that authenticates.
#[derive(Debug)]
struct Case {
    listeners: Vec<Listener>,
    peer: SocketAddr,
    peer_tls: Option<&'static str>,
    http: SocketAddr,
    opens_http: bool,
    has_authorizer: bool,
}

impl Case {
    fn draw(dice: &mut Dice, first_port: u16) -> Case {
        let mut settings = vec!["listeners"];
        settings.extend(ADAPTERS.into_iter().filter(|_| dice.pick(&[true, false])));
        let (secured, forgotten) = (dice.pick(&settings), dice.pick(&settings));
        let listeners = settings
            .into_iter()
            .zip(first_port + 10..)
            .map(|(setting, port)| {
                let authenticating = dice.pick(&AUTHENTICATING);
                let name = match setting {
                    _ if setting == secured => authenticating,
                    _ if setting == forgotten => dice.pick(&["", OPEN]),
                    _ => dice.pick(&[authenticating, OPEN]),
                };
                Listener {
                    setting,
                    name,
                    address: dice.address(port),
                }
            });
        Case {
            listeners: listeners.collect(),
            peer: dice.address(first_port),
            peer_tls: dice.pick(&[None, Some("off"), Some("require"), Some("require")]),
            http: dice.address(first_port + 1),
            opens_http: dice.pick(&[false, false, false, true]),
            has_authorizer: dice.pick(&[false, true]),
        }
    }

    /// Whether a port beyond loopback is neither secured nor opened by name.
    fn has_forgotten_port(&self) -> bool {
        let is_forgotten = |it: &Listener| it.name.is_empty() && !it.address.ip().is_loopback();
        self.listeners.iter().any(is_forgotten)
            || (self.peer_tls.is_none() && !self.peer.ip().is_loopback())
    }

    /// The settings that a second broker needs too.
    fn membership(&self, broker: &Broker) -> String {
        format!(
            "broker.id = {}\ndata.dir = {:?}\nseed.brokers = '1@{}'\n",
            broker.id,
            broker.data_dir,
            reached(self.peer)
        )
    }

    fn settings(&self, certificates: &Path) -> String {
        let (Case { peer, http, .. }, kafka) = (self, &self.listeners[0]);
        let mut text = format!(
            "peer.listener = '{peer}'\nhttp.listener = '{http}'\ncluster.formation.enable = true\n\
             advertised.listeners = '{}{ADVERTISED}:1'\nfirst.user = 'admin:secret'\n\
             rest.enable = true\nschema.registry.enable = true\nssl.client.auth = 'required'\n\
             ssl.keystore.type = 'PEM'\nssl.keystore.location = {:?}\n\
             ssl.truststore.type = 'PEM'\nssl.truststore.location = {:?}\n\
             connection.failed.authentication.delay.ms = 0\n",
            kafka.name,
            certificates.join(format!("{OUTSIDE}.pem")),
            certificates.join("ca.pem"),
        );
        for Listener {
            setting,
            name,
            address,
        } in &self.listeners
        {
            text += &format!("{setting} = '{name}{address}'\n");
        }
        text.extend(self.peer_tls.map(|mode| format!("peer.tls = '{mode}'\n")));
        text.extend(self.opens_http.then_some("http.allow.anonymous = true\n"));
        if self.has_authorizer {
            text += &format!("{} = '{}'\n", AUTHORIZER.0, AUTHORIZER.1);
            text += "allow.everyone.if.no.acl.found = true\n";
        }
        text
    }
}

/// Whether the listener serves a client that has no valid credentials.
async fn admits(setting: &str, address: SocketAddr) -> Result<bool> {
    const MQTT: &[u8] = b"\x10\x0d\0\x04MQTT\x04\x02\0\0\0\x01a";
    const CONNACK: &[u8] = b"\x20\x02\0\0";
    const STOMP: &[u8] = b"CONNECT\naccept-version:1.2\nlogin:guest\npasscode:guest\n\n\0";
    const START_OK: &[u8] = b"AMQP\0\0\x09\x01\x01\0\0\0\0\0\x24\0\x0a\0\x0b\0\0\0\0\
        \x05PLAIN\0\0\0\x0c\0guest\0guest\x05en_US\xce";
    const METADATA: &[u8] = b"\0\0\0\x0e\0\x03\0\x01\0\0\0\x01\xff\xff\xff\xff\xff\xff";
    let framed = |payload: &[u8]| {
        let header = [0x82, 0x80 | payload.len() as u8, 0, 0, 0, 0];
        [&upgrade(address, ""), &header[..], payload].concat()
    };
    let guest = "Authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n";
    // The request, and the signs of a success and of a refusal. A refusal may just close the connection.
    let (request, success, refusal): (Vec<u8>, &[u8], &[u8]) = match setting {
        "listeners" => (METADATA.into(), ADVERTISED.as_bytes(), b"\x15\x03"),
        "amqp.listeners" => (START_OK.into(), b"\0\x0a\0\x1e", b"\0\x0a\0\x32"),
        "mqtt.listeners" => (MQTT.into(), CONNACK, b"\x20\x02\0\x04"),
        "mqtt.websocket.listeners" => (framed(MQTT), CONNACK, b"\x20\x02\0\x04"),
        "redis.listeners" => (b"XLEN orders\r\n".into(), b":0\r\n", b"-NOAUTH"),
        "stomp.listeners" => (STOMP.into(), b"CONNECTED", b"ERROR"),
        "stomp.websocket.listeners" => (framed(STOMP), b"CONNECTED", b"ERROR"),
        "pubsub.listeners" => return Ok(is_ok(&get(address, "/v1/projects/p/topics", "").await?)),
        "sqs.listeners" => return Ok(is_ok(&get(address, "/?Action=ListQueues", "").await?)),
        _ => return Ok(is_ok(&get(address, "/api/queues", guest).await?)),
    };
    Ok(contains(
        &exchange(address, &request, &[success, refusal]).await?,
        success,
    ))
}

/// Whether a broker that has only addresses becomes a member.
async fn admits_broker(case: &Case, first: &Broker, dir: &Path) -> Result<bool> {
    let ports = [2, 3, 4].map(|offset| case.peer.port() + offset);
    let mut stranger = Broker::new(2, dir, ports);
    let addresses = format!(
        "listeners = '{}'\npeer.listener = '{OUTSIDE}:{}'\nhttp.listener = '{}'\n",
        stranger.kafka, ports[1], stranger.http
    );
    fs::write(
        &stranger.config_path,
        case.membership(&stranger) + &addresses,
    )?;
    stranger.start(binary()?)?;
    let counter = "tidelog_tls_rejected_connections_total{listener=\"peer.listener\"} ";
    wait::until(
        "the stranger joins or is rejected",
        RECOVERY_TIMEOUT,
        async || {
            let metrics = get(first.http, "/metrics", "").await?;
            let count = metrics.lines().find_map(|line| line.strip_prefix(counter));
            Ok(match stranger.is_ready().await {
                true => Some(true),
                false => count.is_some_and(|count| count != "0").then_some(false),
            })
        },
    )
    .await
}

/// Returns each way in, whether it admits a stranger, and whether the settings open it by name.
async fn try_doors(case: &Case, broker: &Broker, dir: &Path) -> Result<Vec<(String, bool, bool)>> {
    let mut doors = Vec::new();
    for it in case
        .listeners
        .iter()
        .filter(|it| !it.address.ip().is_loopback())
    {
        let is_admitted = admits(it.setting, reached(it.address)).await?;
        doors.push((it.setting.to_owned(), is_admitted, it.name == OPEN));
    }
    let mut ways = Vec::new();
    ways.extend((!case.http.ip().is_loopback()).then_some(("directly", reached(case.http), "")));
    let local = SocketAddr::from((Ipv4Addr::LOCALHOST, case.http.port()));
    ways.extend((case.http.ip() != OUTSIDE).then_some(("through a proxy", local, PROXIED)));
    for (way, address, headers) in ways {
        for path in ["/ui/topics", "/topics", "/subjects"] {
            let is_admitted = is_ok(&get(address, path, headers).await?);
            doors.push((format!("{path} {way}"), is_admitted, case.opens_http));
        }
        for path in ["/healthz", "/readyz", "/metrics"] {
            let is_admitted = is_ok(&get(address, path, headers).await?);
            doors.push((format!("{path} {way}"), is_admitted, true));
        }
        let has_names = get(address, "/metrics", headers).await?.contains("{owner=");
        doors.push((
            format!("the names in /metrics {way}"),
            has_names,
            case.opens_http,
        ));
    }
    if !case.peer.ip().is_loopback() {
        let is_admitted = admits_broker(case, broker, dir).await?;
        doors.push((
            "peer.listener".to_owned(),
            is_admitted,
            case.peer_tls == Some("off"),
        ));
    }
    Ok(doors)
}

/// Returns the faults of one case, or `None` if the broker has refused to start for a good reason.
async fn faults(case: &Case, certificates: &Path) -> Result<Option<Vec<String>>> {
    let dir = tempfile::tempdir()?;
    let mut broker = Broker::new(1, dir.path(), [0; 3]);
    broker.http = reached(case.http);
    fs::write(
        &broker.config_path,
        case.membership(&broker) + &case.settings(certificates),
    )?;
    let checked = dev::run(&["config", "check", &broker.config_path.to_string_lossy()])?;
    broker.start(binary()?)?;
    if !checked.status.success() {
        let log = broker.wait_for_failed_exit().await?;
        ensure!(
            !broker.data_dir.exists(),
            "a refused start has created data.dir"
        );
        return Ok((!case.has_forgotten_port()).then(|| vec![format!("refused: {}", log.trim())]));
    }
    broker.wait_ready(RECOVERY_TIMEOUT).await?;
    let doors = try_doors(case, &broker, dir.path()).await?.into_iter();
    let faults = doors.filter_map(
        |(door, is_admitted, is_named)| match (is_admitted, is_named) {
            (true, false) => Some(format!("{door} admits a stranger")),
            (false, true) => Some(format!("{door} should be open")),
            _ => None,
        },
    );
    Ok(Some(faults.collect()))
}

/// Runs the current test again in a new network namespace.
fn run_in_namespace(test: &str) -> Result<()> {
    let script = format!("ip link set lo up && ip address add {OUTSIDE}/32 dev lo && exec \"$@\"");
    let output = Command::new("unshare")
        .args(["--map-root-user", "--net", "sh", "-c", &script, "sh"])
        .arg(std::env::current_exe()?)
        .args([test, "--include-ignored"])
        .env(IN_NAMESPACE, "1")
        .output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(
        output.status.success() && text.contains(" 1 passed"),
        "{text}"
    );
    Ok(())
}

#[slow("needs a network namespace; run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_port_admits_a_stranger_only_if_it_is_opened_by_name() -> Result<()> {
    if std::env::var_os(IN_NAMESPACE).is_none() {
        return run_in_namespace("a_port_admits_a_stranger_only_if_it_is_opened_by_name");
    }
    let certificates = tempfile::tempdir()?;
    let dir = certificates.path().to_string_lossy();
    for words in [&["ca"][..], &["broker", &OUTSIDE.to_string()]] {
        let output = dev::run(&[&["cert"], words, &["--dir", &dir]].concat())?;
        ensure!(output.status.success(), "{output:?}");
    }
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(Ok(1), |seed| seed.parse())?;
    let (mut dice, mut report, mut started) = (Dice(seed), String::new(), 0);
    for number in 0..CASES {
        let case = Case::draw(&mut dice, 10_000 + number * 20);
        let found = faults(&case, certificates.path()).await;
        let found = found.map_err(|error| error.context(format!("{case:?}")))?;
        started += u16::from(found.is_some());
        if let Some(faults) = found.filter(|faults| !faults.is_empty()) {
            report += &format!("{case:?}\n  {}\n", faults.join("\n  "));
        }
    }
    ensure!(report.is_empty(), "seed {seed}:\n{report}");
    ensure!(started >= CASES / 4, "only {started} brokers have started");
    Ok(())
}
