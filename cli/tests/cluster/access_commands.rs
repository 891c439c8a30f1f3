//! Tests `tidelog user`, `acl` and `quota` against a broker that enforces ACLs, and the commands'
//! authentication options.

use std::fs;
use std::io::Write;
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;
use tidelog_client::{
    AclBinding, Admin, ClientConfig, NamePattern, Operation, Producer, ProducerConfig, Record,
    ResourceType, Sasl, ScramCredential, ScramHash, StartPosition,
};
use tidelog_tests::cluster::{ClusterOptions, binary};
use tidelog_tests::{Cluster, wait};

use super::RECOVERY_TIMEOUT;

/// The SASL session lifetime. A client reauthenticates after 85% of it, and at most once a second.
const SESSION_MS: u64 = 1_400;

/// A broker with two listeners: one where every client is a super user, and one that requires SASL.
pub(super) struct SecuredBroker {
    pub(super) cluster: Cluster,
    pub(super) sasl_address: String,
    dir: TempDir,
}

impl SecuredBroker {
    pub(super) async fn start() -> Result<SecuredBroker> {
        SecuredBroker::start_with(&[]).await
    }

    /// The further settings have TOML values, and may replace the usual ones.
    pub(super) async fn start_with(further: &[(&str, &str)]) -> Result<SecuredBroker> {
        let settings = [
            (
                "authorizer.class.name",
                "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'",
            ),
            ("super.users", "'User:ANONYMOUS'"),
        ];
        let is_replaced = |name: &str| further.iter().any(|(other, _)| *other == name);
        let settings = settings.iter().filter(|(name, _)| !is_replaced(name));
        let settings = settings.chain(further);
        let settings = settings.map(|&(name, value)| (name.to_owned(), value.to_owned()));
        let options = ClusterOptions {
            brokers: 1,
            settings: settings.collect(),
            ..Default::default()
        };
        let mut cluster = Cluster::start_with(options).await?;
        cluster.broker_mut(1).kill()?;
        let broker = cluster.broker(1);
        let login = format!("127.0.0.2:{}", broker.peer.port());
        let file = fs::read_to_string(&broker.config_path)?;
        let before = format!("listeners = \"{}\"\n", broker.kafka);
        ensure!(file.contains(&before), "{file}");
        let after = format!(
            "listeners = 'PLAINTEXT://{},SASL_PLAINTEXT://{login}'\n\
             sasl.enabled.mechanisms = 'PLAIN,SCRAM-SHA-256,SCRAM-SHA-512'\n\
             delegation.token.secret.key = 'a secret of the tests'\n\
             connections.max.reauth.ms = {SESSION_MS}\n",
            broker.kafka
        );
        fs::write(&broker.config_path, file.replace(&before, &after))?;
        cluster.restart(1).await?;
        Ok(SecuredBroker {
            cluster,
            sasl_address: login,
            dir: TempDir::new()?,
        })
    }

    fn tidelog(&self, address: &str, args: &[&str], input: &str) -> Result<Output> {
        let mut process = Command::new(binary()?)
            .args(args)
            .args(["--bootstrap", address])
            .env("TIDELOG_PROFILES", self.dir.path().join("none.toml"))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut stdin = process
            .stdin
            .take()
            .context("the command's standard input")?;
        // A failing command may not read its input.
        let _ = stdin.write_all(input.as_bytes());
        drop(stdin);
        Ok(process.wait_with_output()?)
    }

    /// Runs a command as a super user, expects success and returns its output.
    pub(super) fn root(&self, args: &[&str], input: &str) -> Result<String> {
        let output = self.tidelog(&self.cluster.bootstrap(), args, input)?;
        succeeded(args, output)
    }

    fn root_json(&self, args: &[&str]) -> Result<Vec<Value>> {
        let printed = self.root(&[args, &["--output", "json"]].concat(), "")?;
        let lines = printed.lines();
        lines.map(|line| Ok(serde_json::from_str(line)?)).collect()
    }

    /// Runs a command as a super user, expects failure and returns its error output.
    fn root_fails(&self, args: &[&str]) -> Result<String> {
        failed(args, self.tidelog(&self.cluster.bootstrap(), args, "")?)
    }

    /// Runs a command as an authenticated user.
    pub(super) fn user(
        &self,
        name: &str,
        password: &str,
        args: &[&str],
        input: &str,
    ) -> Result<Output> {
        let file = self.dir.path().join(name);
        fs::write(&file, password)?;
        let file = file.display().to_string();
        let login = ["--sasl-user", name, "--sasl-password-file", &file];
        self.tidelog(&self.sasl_address, &[args, &login].concat(), input)
    }
}

pub(super) fn succeeded(args: &[&str], output: Output) -> Result<String> {
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{args:?}: {message}");
    Ok(String::from_utf8(output.stdout)?)
}

pub(super) fn failed(args: &[&str], output: Output) -> Result<String> {
    ensure!(!output.status.success(), "{args:?} succeeded");
    Ok(String::from_utf8(output.stderr)?)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn users_acls_and_quotas_are_managed() -> Result<()> {
    let secured = SecuredBroker::start().await?;
    reauthentication_is_transparent(&secured).await?;
    users_are_added_and_removed(&secured)?;
    a_denial_suggests_the_acl_command(&secured).await?;
    acls_are_tested_listed_and_removed(&secured)?;
    config_files_of_other_clients_authenticate(&secured)?;
    quotas_are_set_and_removed(&secured)
}

/// A non-idempotent producer would duplicate or lose a batch if its connection were closed
/// mid-request.
async fn reauthentication_is_transparent(secured: &SecuredBroker) -> Result<()> {
    secured.root(&["topic", "create", "sessions", "--partitions", "1"], "")?;
    let root = Admin::new(ClientConfig::new(&secured.cluster.bootstrap())).await?;
    let credential = ScramCredential::new(ScramHash::Sha512);
    root.set_password("dan", "secret", credential).await?;
    let topic = NamePattern::Literal("sessions".to_owned());
    let write_acl = AclBinding::allow("dan", Operation::Write, ResourceType::Topic, topic);
    root.create_acls(&[write_acl]).await?;
    let sasl = Sasl::scram(ScramHash::Sha512, "dan", "secret");
    let client = ClientConfig::new(&secured.sasl_address).with_sasl(sasl);
    let producer = wait::until("a producer", RECOVERY_TIMEOUT, async || {
        let config = ProducerConfig::default().with_idempotent(false);
        let producer = Producer::new(client.clone(), config).await?;
        producer.send(Record::new("sessions", "0")).await?.await?;
        Ok(Some(producer))
    })
    .await?;
    let started = Instant::now();
    let mut written = 1;
    while started.elapsed() < Duration::from_millis(2 * SESSION_MS) {
        let sent = (0..50).map(|n| producer.send(Record::new("sessions", n.to_string())));
        for delivery in sent {
            delivery.await?.await?;
            written += 1;
        }
    }
    producer.close().await?;
    let end = ("sessions".to_owned(), 0, StartPosition::Latest);
    let found = root.offsets([end]).await?;
    ensure!(found[0].2 == written, "{found:?} of {written}");
    root.delete_password("dan", ScramHash::Sha512).await?;
    Ok(())
}

fn users_are_added_and_removed(secured: &SecuredBroker) -> Result<()> {
    let added = secured.root(&["user", "add", "ann"], "first\n")?;
    ensure!(added == "added user ann\n", "{added}");
    let message = secured.root_fails(&["user", "add", "ann", "--generate"])?;
    ensure!(message.contains("tidelog user password ann"), "{message}");
    let message = secured.root_fails(&["user", "password", "amn"])?;
    ensure!(message.contains("did you mean \"ann\"?"), "{message}");
    let generated = secured.root_json(&["user", "add", "bob", "cid", "--generate"])?;
    let bob_password = generated[0]["password"].as_str().context("no password")?;
    ensure!(generated.len() == 2 && generated[1]["password"] != bob_password);
    succeeded(
        &["bob"],
        secured.user("bob", bob_password, &["topic", "list"], "")?,
    )?;
    let listed = secured.root_json(&["user", "list"])?;
    ensure!(listed.len() == 3 && listed[0]["mechanisms"].as_array().map(Vec::len) == Some(2));

    secured.root(&["user", "password", "ann"], "second\n")?;
    let list = ["topic", "list"];
    let message = failed(&list, secured.user("ann", "first", &list, "")?)?;
    ensure!(
        message.contains("check the user name and password"),
        "{message}"
    );
    succeeded(&list, secured.user("ann", "second", &list, "")?)?;
    let message = failed(&list, secured.tidelog(&secured.sasl_address, &list, "")?)?;
    ensure!(message.contains("--sasl-user NAME"), "{message}");
    secured.root(&["user", "remove", "bob", "cid"], "")?;
    ensure!(secured.root_json(&["user", "list"])?.len() == 1);
    Ok(())
}

async fn a_denial_suggests_the_acl_command(secured: &SecuredBroker) -> Result<()> {
    secured.root(&["topic", "create", "orders"], "")?;
    let produce = ["produce", "orders"];
    let message = failed(&produce, secured.user("ann", "second", &produce, "1\n")?)?;
    let remedy = message.split('`').nth(1).context(message.clone())?;
    ensure!(
        remedy.starts_with("tidelog acl add --user ann --topic orders --"),
        "{message}"
    );
    let words: Vec<&str> = remedy.split(' ').skip(1).collect();
    secured.root(&words, "")?;
    let write = [
        "acl", "add", "--user", "ann", "--topic", "orders", "--write",
    ];
    secured.root(&write, "")?;
    // ACLs take effect shortly after they are created.
    wait::until("write permission", RECOVERY_TIMEOUT, async || {
        let written = secured.user("ann", "second", &produce, "1\n")?;
        Ok(written.status.success().then_some(()))
    })
    .await
}

fn acls_are_tested_listed_and_removed(secured: &SecuredBroker) -> Result<()> {
    let test = |more: &[&str]| {
        let args = [&["acl", "test", "--user", "ann", "--topic", "orders"], more].concat();
        secured.tidelog(&secured.cluster.bootstrap(), &args, "")
    };
    let yes = succeeded(&["test"], test(&["--write"])?)?;
    ensure!(
        yes == "yes: ann may write to topic orders, because an ACL says that ann may write to \
                topic orders\n",
        "{yes}"
    );
    let no = failed(&["test"], test(&["--delete"])?)?;
    ensure!(
        no.contains("tidelog acl add --user ann --topic orders --delete"),
        "{no}"
    );
    let deny = [
        "acl", "add", "--user", "*", "--topic", "ord*", "--write", "--deny",
    ];
    secured.root(&deny, "")?;
    let denied = test(&["--write"])?;
    let message = String::from_utf8(denied.stdout)?;
    ensure!(
        message.contains("everyone may not write to topic ord*"),
        "{message}"
    );

    let covering = secured.root_json(&["acl", "list", "--topic", "orders"])?;
    ensure!(
        covering.iter().any(|acl| acl["prefix"] == true),
        "{covering:?}"
    );
    let removed = secured.root_json(&["acl", "remove", "--user", "*", "--topic", "ord*"])?;
    ensure!(
        removed.len() == 1 && removed[0]["done"] == "removed",
        "{removed:?}"
    );
    let message = secured.root_fails(&["acl", "remove", "--user", "*"])?;
    ensure!(message.contains("no matching ACL found"), "{message}");
    succeeded(&["test"], test(&["--write"])?)?;
    Ok(())
}

fn config_files_of_other_clients_authenticate(secured: &SecuredBroker) -> Result<()> {
    let module = "org.apache.kafka.common.security.scram.ScramLoginModule";
    let login = &secured.sasl_address;
    for (name, text) in [
        (
            "client.properties",
            format!(
                "bootstrap.servers={login}\nsecurity.protocol=SASL_PLAINTEXT\n\
                 sasl.mechanism=SCRAM-SHA-256\n\
                 sasl.jaas.config={module} required username=\"ann\" password=\"second\";\n"
            ),
        ),
        (
            "kcat.conf",
            format!(
                "bootstrap.servers={login}\nsecurity.protocol=sasl_plaintext\n\
                 sasl.mechanisms=PLAIN\nsasl.username=ann\nsasl.password=second\n"
            ),
        ),
    ] {
        let file = secured.dir.path().join(name);
        fs::write(&file, text)?;
        let file = file.display().to_string();
        let args = ["topic", "list", "--command-config", &file];
        let output = Command::new(binary()?).args(args).output()?;
        ensure!(succeeded(&args, output)?.contains("orders"), "{name}");
    }
    Ok(())
}

fn quotas_are_set_and_removed(secured: &SecuredBroker) -> Result<()> {
    let set = ["quota", "set", "--user", "ann", "--produce", "10MB"];
    let message = secured.root(&[&set[..], &["--requests", "50%"]].concat(), "")?;
    ensure!(message == "set the quota of user \"ann\"\n", "{message}");
    secured.root(
        &["quota", "set", "--ip-defaults", "--connections", "500"],
        "",
    )?;
    let listed = secured.root_json(&["quota", "list", "--user", "ann"])?;
    let limits = &listed[0]["limits"];
    ensure!(
        listed.len() == 1 && limits["producer_byte_rate"] == 1e7,
        "{listed:?}"
    );
    let shown = secured.root(&["quota", "list"], "")?;
    ensure!(
        shown.contains("10MB/s") && shown.contains("(each)"),
        "{shown}"
    );
    secured.root(&["quota", "remove", "--user", "ann", "--requests"], "")?;
    let left = secured.root_json(&["quota", "list", "--user", "ann"])?;
    ensure!(left[0]["limits"].as_object().map(serde_json::Map::len) == Some(1));
    secured.root(&["quota", "remove", "--user", "ann"], "")?;
    ensure!(
        secured
            .root_json(&["quota", "list", "--user", "ann"])?
            .is_empty()
    );
    let message = secured.root_fails(&["quota", "remove", "--user", "ann"])?;
    ensure!(message.contains("tidelog quota list"), "{message}");
    Ok(())
}
