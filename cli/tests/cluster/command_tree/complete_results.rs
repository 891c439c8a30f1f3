//! A command that copies, checks or changes something does all of it, or exits with an error.
//!
//! A case is a line of the form `COMMAND | CAUSE | EVIDENCE`. If the command fails, its output must have
//! the cause. If it succeeds, the evidence must hold once the obstacle is gone:
//!
//! - `PROBE => TEXT`: the output of the command `PROBE` has the text, or lacks it after a `!`.
//! - `never`: the obstacle rules out a complete result.
//!
//! A command that begins with `@` runs against a second cluster, whose link source is the first.

use super::{Workspace, leaves};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, bail, ensure};
use std::fs;
use std::process::Stdio;
use tidelog_client::{Admin, ClientConfig};
use tidelog_tests::{Cluster, ClusterOptions, wait};

/// These only show what their user may see.
const LISTINGS: &str = "acl list, acl who, broker describe, broker disk, broker list, broker versions, \
    cluster balance, cluster feature list, cluster quorum, config show, connection list, \
    group describe, group lag, group list, group settings, link describe, link list, log dump, \
    log journal, log list, mqtt list-sessions, profile list, profile show, queue describe, \
    queue list, queue peek, quota list, quota show, schema get, schema list, token list, topic describe, \
    topic list, txn describe, txn list, txn producers, user key list, user list, version, \
    webhook describe, webhook list, audit rule list, tenant describe, tenant list, usage, \
    user group list, whoami";

/// These act on the files or processes of their own machine.
const LOCAL: &str = "bench disk, cert broker, cert ca, cert client, cluster force-recover, \
    cluster form, completion, config check, dev, directory admit, directory reinstate, health, \
    journal move, journal rebuild, log verify, login, logout, man, \
    profile add, profile remove, profile use, start";

/// These act on one named object, which a broker accepts or rejects as a whole.
const INDIVISIBLE: &str = "audit rule add, audit rule remove, \
    cluster feature set, cluster release, link delete, link pause, \
    link resume, schema check, schema config, schema delete, schema mode, schema register, \
    tenant alter, tenant create, tenant delete, \
    token create, token expire, token renew, txn abort, user key create, user key delete, \
    webhook alter, webhook create, webhook delete, webhook pause, webhook resume, webhook rotate, \
    webhook test";

/// These need a state that only the tests of their feature set up: an object store, a second registry,
/// dead letters, a link that has been switched, an audit topic or unconfirmed ACLs.
const WITH_OWN_TESTS: &str = "acl confirm, audit, link failover, link resync, link reverse, \
    queue redrive, schema copy, topic copy, topic erase, topic recover";

/// An obstacle, and the commands that meet it.
struct Scenario {
    /// Commands that are separated by `;`.
    setup: &'static str,
    /// Whether ACLs hide the topics and groups whose names begin with `s-hidden`.
    hides: bool,
    kills_broker_3: bool,
    cases: &'static str,
}

const HIDDEN_TOPIC: Scenario = Scenario {
    setup: "
        topic create s-open doomed -p 1 -r 1; topic create s-hidden -p 1 -r 3;
        topic move s-open doomed --to 1 --wait 60;
        produce s-open a --key k; produce s-hidden secret --key k;
        group reset-offsets all --topic s-* --to latest --execute;
        group reset-offsets pattern --topic s-* --to latest --execute;
        group reset-offsets named --topic s-* --to latest --execute;
        group reset-offsets matched --topic s-* --to latest --execute;
        group reset-offsets model --topic s-* --to latest --execute;
        group reset-offsets s-hidden --topic s-open --to latest --execute;
        topic move __consumer_offsets --to 1 -r 1 --wait 60; queue create s-hidden-jobs;
        @link create early --source c0 --topics s-.*",
    hides: true,
    kills_broker_3: false,
    cases: "
        cluster backup all | lacks Describe | never
        export | lacks Describe | never
        definitions export --url $MANAGEMENT | incomplete | never
        apply hidden.toml --check | s-hidden | never
        @link create late --source c0 --topics s-h.* | lacks Describe | never
        @link alter early --topics .* | lacks Describe | never
        @link check early --timeout 1s | lacks Describe | never
        @link promote early | lacks Describe | never
        consume s-open s-hidden | s-hidden | never
        search s-open s-hidden --key k | s-hidden | never
        group reset-offsets all --to 0 --execute | lacks Describe | consume s-hidden --group all => secret
        group reset-offsets pattern --topic s-* --to 0 --execute | lacks Describe | consume s-hidden --group pattern => secret
        group reset-offsets copy --to-group model --execute | lacks Describe | group describe copy => s-hidden
        group delete-offsets named --topic s-open --topic s-hidden | s-hidden | group describe named => !s-hidden
        group delete-offsets matched --topic s-* | lacks Describe | group describe matched => !s-hidden
        group delete model s-hidden | s-hidden | group list => !s-hidden
        topic elect s-* | lacks Describe | never
        topic move s-* -r 1 --wait 60 | lacks Describe | topic describe s-hidden --json => \"replication_factor\":1
        topic move s-o* --to 2 --wait 60 | - | topic describe s-open --json => \"replicas\":[2]
        topic move s-* --to 2 --wait 60 --allow-partial | - | topic describe s-open --json => \"replicas\":[2]
        broker maintenance 2 on | lacks Describe | never
        broker decommission 3 --wait 5 | lacks Describe | never
        topic delete doomed s-hidden-jobs | s-hidden | topic list => !s-hidden-jobs",
};

const REJECTED_ENTRY: Scenario = Scenario {
    setup: "
        topic create a b doomed -p 1 -r 1; produce a x --key k; queue create jobs;
        group reset-offsets one --topic a --to latest --execute;
        group reset-offsets two --topic a --to latest --execute;
        group reset-offsets three --topic a --to latest --execute;
        user add ann bob cid --generate; user group add team ann; quota set --user ann --produce 1MB;
        acl add --user ann --user bob --user cid --group g --read; cluster backup saved --topic a",
    hides: false,
    kills_broker_3: false,
    cases: "
        topic create c bad/name | bad/name | never
        topic alter a --config retention.ms=9999999 --config typo=1 | typo | never
        topic delete doomed typo | typo | never
        topic delete-records b --before end -p 0 -p 7 | 7 | never
        topic move a typo --to 1 | typo | never
        topic elect a typo | typo | never
        produce a --input json --file records.jsonl | line 2 | never
        consume a typo | typo | never
        search a typo --key k | typo | never
        group alter one --config consumer.session.timeout.ms=50000 --config typo=1 | typo | never
        group reset-offsets one --topic a --topic typo --to 0 --execute | typo | never
        group reset-offsets one --to-file offsets.csv --execute | typo | never
        group reset-offsets copy --to-group one --topic a --topic b --execute | \"b\" | group describe copy --json => \"b\"
        group delete-offsets two --topic a --topic typo | typo | never
        group delete three typo | typo | never
        queue create more --config delivery.limit=3 --config typo=1 | typo | never
        queue alter jobs --config delivery.limit=3 --config typo=1 | typo | never
        broker alter all --config message.max.bytes=2000000 --config typo=1 | typo | never
        user add dan ann --generate | ann | never
        user password ann typo --generate | typo | never
        user password ann --generate --mechanism SCRAM-SHA-256 | SCRAM-SHA-512 | never
        user remove cid typo | typo | never
        user group add staff ann group:typo | group:typo | never
        user group remove team ann typo | typo | never
        user revoke cid Group:typo | typo | never
        acl add --user ann --group g --group *-secret --all --deny | *-secret | never
        acl add --user ann --group ** --all --deny | ** | never
        acl remove --user ann --user typo --group g | typo | never
        acl remove --user bob --group g --group typo --read | typo | never
        acl test --user cid --group other --group g --delete | not allowed | never
        quota set --user ann --produce 2MB --connections 5 | connection | never
        quota remove --user ann --produce --consume | - | quota list => !ann
        mqtt delete-session typo other | typo | never
        apply rejected.toml --execute | typo | never
        definitions import rejected.json --execute --url $MANAGEMENT | typo | never
        cluster backup some --topic a --topic typo | typo | never
        cluster restore saved --topic a --topic typo --beside | typo | never",
};

/// Partition 1 of each topic has its only replica on broker 3.
const DEAD_BROKER: Scenario = Scenario {
    setup: "
        topic create d-read d-write d-cut d-move d-bench d-gone d-grow -p 2 -r 1;
        queue create d-purge -p 2; queue create d-seek -p 2; queue create d-take -p 2;
        queue create d-send -p 2; queue create d-delete -p 2;
        topic move d-*:0 --to 1 -r 1 --wait 120; topic move d-*:1 --to 3 -r 1 --wait 120;
        produce d-read far --key k -p 1; produce d-cut far -p 1; produce d-purge far -p 1;
        produce d-seek far -p 1; produce d-take far -p 1; produce d-delete far -p 1;
        group reset-offsets billing --topic d-read --to earliest --execute;
        @link create early --source c0 --topics d-read",
    hides: false,
    kills_broker_3: true,
    cases: "
        cluster status | without a leader | never
        cluster check | quorum | never
        cluster scrub --wait | broker 3 | never
        cluster backup all | partition | never
        debug bundle bundle.tar.gz | broker 3 | never
        @link check early --timeout 5s | d-read | never
        @link promote early --timeout 5s | d-read | @consume d-read => far
        consume d-read | d-read | never
        search d-read --key k | d-read | never
        produce d-write --input json --keep-partitions --file partitions.jsonl | d-write | consume d-write => far
        bench --topic d-bench --records 100 | d-bench | never
        bench transactions --topic d-bench --seconds 1 | d-bench | never
        topic delete-records d-cut --before end | d-cut | consume d-cut => !far
        topic move d-move --to 2 --wait 5 | still being reassigned | never
        topic elect d-read | failed | never
        topic delete d-gone | - | topic list => !d-gone
        topic alter d-grow --partitions 3 | - | topic describe d-grow --json => \"partition\":2
        group reset-offsets billing --to latest --execute | d-read | consume d-read --group billing => !far
        queue purge d-purge | timed out | queue peek d-purge => !far
        queue seek d-seek --to latest | timed out | queue peek d-seek => !far
        queue snapshot d-take before | timed out | queue seek d-take --to-snapshot before --dry-run => would
        queue take d-take -n 5 | d-take | queue peek d-take => !far
        queue send d-send a b c last | d-send | queue peek d-send => last
        queue delete d-delete --if-empty | timed out | never
        broker maintenance 1 on | broker 3 is down | never
        broker decommission 3 | broker 3 is down | never
        broker unregister 3 | replica | never",
};

const HIDDEN_TOPIC_ON_A_DEAD_BROKER: Scenario = Scenario {
    setup: "topic create s-hidden -p 1 -r 1; topic move s-hidden --to 3 --wait 60",
    hides: true,
    kills_broker_3: true,
    cases: "
        cluster status | lacks Describe | never
        cluster check | replicas: | never
        broker unregister 3 | replica | never",
};

const FILES: [(&str, &str); 6] = [
    (
        "hidden.toml",
        "[[topic]]\nname = 's-hidden'\npartitions = 9",
    ),
    (
        "rejected.toml",
        "[[topic]]\nname = 'good'\n[[topic]]\nname = 'bad'\nsettings = { typo = 1 }",
    ),
    (
        "rejected.json",
        r#"{"exchanges": [{"name": "good", "vhost": "/", "type": "topic"},
                          {"name": "bad", "vhost": "/", "type": "typo"}]}"#,
    ),
    ("offsets.csv", "a,0,0\ntypo,0,0\n"),
    ("records.jsonl", "{\"value\": \"good\"}\n{\n"),
    (
        "partitions.jsonl",
        "{\"partition\": 0, \"value\": \"near\"}\n{\"partition\": 1, \"value\": \"far\"}\n",
    ),
];
const MANAGEMENT: &str = "amqp.management.listeners";
const HIDING_ACLS: &str = "--user owner --topic s-hidden* --group s-hidden* --all";

struct Case {
    command: &'static str,
    /// `-` if the command must succeed.
    cause: &'static str,
    evidence: &'static str,
}

impl Scenario {
    fn cases(&self) -> Vec<Case> {
        let parse = |line: &'static str| {
            let cells = Vec::from_iter(line.split(" | ").map(str::trim));
            Case {
                command: cells[0],
                cause: cells[1],
                evidence: cells[2],
            }
        };
        self.cases.trim().lines().map(parse).collect()
    }

    async fn run(self) -> Result<()> {
        let mut site = Site::start().await?;
        for command in self.setup.split(';') {
            site.succeed(command)?;
        }
        if self.hides {
            site.succeed(&format!("acl add {HIDING_ACLS}"))?;
            site.await_topic("s-hidden", false).await?;
        }
        if self.kills_broker_3 {
            site.kill_broker_3().await?;
        }
        let cases = self.cases();
        // Commands wait long for a dead broker, so they do that side by side.
        let together = if self.kills_broker_3 { cases.len() } else { 1 };
        let mut outcomes = Vec::new();
        for cases in cases.chunks(together) {
            outcomes.extend(site.run_together(cases)?);
        }
        if self.kills_broker_3 {
            site.cluster.restart(3).await?;
        }
        if self.hides {
            site.succeed(&format!("acl remove {HIDING_ACLS}"))?;
            site.await_topic("s-hidden", true).await?;
        }
        let mut wrong = Vec::new();
        for (case, outcome) in cases.iter().zip(outcomes) {
            if let Err(error) = site.judge(case, &outcome) {
                wrong.push(format!("{}: {error:#}\n{}", case.command, outcome.text));
            }
        }
        ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
        Ok(())
    }
}

struct Outcome {
    code: Option<i32>,
    /// Both output streams.
    text: String,
}

struct Site {
    cluster: Cluster,
    link_target: Cluster,
    workspace: Workspace,
}

impl Site {
    async fn start() -> Result<Site> {
        let authorizer = "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'";
        let settings = [
            ("authorizer.class.name", authorizer),
            ("allow.everyone.if.no.acl.found", "true"),
            ("auto.create.topics.enable", "false"),
            ("offsets.topic.num.partitions", "1"),
        ];
        let options = |brokers| ClusterOptions {
            brokers,
            listeners: &["amqp.listeners", "mqtt.listeners", MANAGEMENT],
            settings: settings
                .map(|(name, value)| (name.into(), value.into()))
                .into(),
            ..ClusterOptions::default()
        };
        let [cluster, link_target] = Cluster::start_linked([options(3), options(1)]).await?;
        let workspace = Workspace::new(&format!("bootstrap = '{}'", cluster.bootstrap()))?;
        for (name, text) in FILES {
            fs::write(workspace.0.path().join(name), text)?;
        }
        Ok(Site {
            cluster,
            link_target,
            workspace,
        })
    }

    fn run(&self, command: &str) -> Result<Outcome> {
        let (cluster, command) = match command.trim().strip_prefix('@') {
            Some(command) => (&self.link_target, command),
            None => (&self.cluster, command),
        };
        let management = format!("http://{}", cluster.broker(1).listener(MANAGEMENT)?);
        let command = command.replace("$MANAGEMENT", &management);
        let line = format!("{command} --bootstrap {}", cluster.bootstrap());
        let output = (self.workspace.command(&line)?.stdout(Stdio::piped())).output()?;
        Ok(Outcome {
            code: output.status.code(),
            text: String::from_utf8([output.stdout, output.stderr].concat())?,
        })
    }

    fn succeed(&self, command: &str) -> Result<String> {
        let Outcome { code, text } = self.run(command)?;
        ensure!(code == Some(0), "{command}: {text}");
        Ok(text)
    }

    fn run_together(&self, cases: &[Case]) -> Result<Vec<Outcome>> {
        std::thread::scope(|scope| {
            let threads = cases
                .iter()
                .map(|case| scope.spawn(|| self.run(case.command)));
            let joined = Vec::from_iter(threads).into_iter().map(|it| it.join());
            joined.map(|it| it.ok().context("a panic")?).collect()
        })
    }

    fn judge(&self, case: &Case, outcome: &Outcome) -> Result<()> {
        if outcome.code != Some(0) {
            let is_error = matches!(outcome.code, Some(1 | 3));
            let is_expected = case.cause != "-" && outcome.text.contains(case.cause);
            ensure!(is_error && is_expected, "it fails for another reason");
            return Ok(());
        }
        let Some((probe, expected)) = case.evidence.split_once(" => ") else {
            bail!("it succeeds, although it cannot have done all");
        };
        let found = self.succeed(probe)?;
        let holds = match expected.strip_prefix('!') {
            Some(absent) => !found.contains(absent),
            None => found.contains(expected),
        };
        ensure!(holds, "it succeeds, but `{probe}` prints {found:?}");
        Ok(())
    }

    /// Waits until every broker lists the topic, or none does.
    async fn await_topic(&self, name: &str, is_listed: bool) -> Result<()> {
        for broker in &self.cluster.brokers {
            wait::until("the ACLs", RECOVERY_TIMEOUT, async || {
                let admin = Admin::new(ClientConfig::new(&broker.kafka.to_string())).await?;
                let topics = admin.list_topics().await?;
                Ok((topics.iter().any(|topic| topic.name == name) == is_listed).then_some(()))
            })
            .await?;
        }
        Ok(())
    }

    async fn kill_broker_3(&mut self) -> Result<()> {
        self.cluster.broker_mut(3).kill()?;
        let admin = Admin::new(ClientConfig::new(&self.cluster.bootstrap())).await?;
        wait::until("the loss of broker 3", RECOVERY_TIMEOUT, async || {
            let cluster = admin.describe_cluster().await?;
            Ok((cluster.brokers.len() == 2 && cluster.controller.is_some()).then_some(()))
        })
        .await
    }
}

#[slow("run by .ci/full slow")]
#[test]
fn every_command_has_a_case_or_a_reason_for_none() -> Result<()> {
    let paths = Vec::from_iter(leaves()?.into_iter().map(|leaf| leaf.path));
    let exempt = [LISTINGS, LOCAL, INDIVISIBLE, WITH_OWN_TESTS];
    let mut classified = Vec::from_iter(exempt.iter().flat_map(|list| list.split(", ")));
    for case in [HIDDEN_TOPIC, REJECTED_ENTRY, DEAD_BROKER]
        .iter()
        .flat_map(Scenario::cases)
    {
        let command = format!("{} ", case.command.trim_start_matches('@'));
        let leading = paths
            .iter()
            .filter(|path| command.starts_with(&format!("{path} ")));
        classified.push(
            leading
                .max_by_key(|path| path.len())
                .context(case.command)?,
        );
    }
    let new = Vec::from_iter(
        paths
            .iter()
            .filter(|path| !classified.contains(&path.as_str())),
    );
    ensure!(new.is_empty(), "add a case for {new:?}, or list them");
    classified.retain(|name| !paths.iter().any(|path| path == name));
    ensure!(classified.is_empty(), "{classified:?} are no commands");
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn no_command_overlooks_a_hidden_topic() -> Result<()> {
    HIDDEN_TOPIC.run().await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn no_command_skips_a_rejected_entry() -> Result<()> {
    REJECTED_ENTRY.run().await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn no_command_skips_a_dead_broker() -> Result<()> {
    DEAD_BROKER.run().await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn no_check_overlooks_the_outage_of_a_hidden_topic() -> Result<()> {
    HIDDEN_TOPIC_ON_A_DEAD_BROKER.run().await
}
