//! The queue of one scenario. In commands, paths and expected texts, `@` stands for its name.

use crate::{RECOVERY_TIMEOUT, amqp, sqs};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tidelog_client::{Admin, ClientConfig, Producer, ProducerConfig, Record, TopicPartition};
use tidelog_tests::browser::{Browser, Page};
use tidelog_tests::{BrokerId, Cluster, wait};

/// A plain share group, or the protocol that declares and reads a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Plain,
    Kafka,
    Amqp,
    Sqs,
}

impl Kind {
    pub const ALL: [Kind; 4] = [Kind::Plain, Kind::Kafka, Kind::Amqp, Kind::Sqs];
}

pub struct Queue<'a> {
    pub cluster: &'a Cluster,
    /// The broker that the browser and the clients of AMQP and SQS use.
    pub broker: BrokerId,
    pub kind: Kind,
    /// The name of the queue and of its topic.
    pub name: String,
}

impl<'a> Queue<'a> {
    pub fn new(cluster: &'a Cluster, broker: BrokerId, kind: Kind, scenario: &str) -> Queue<'a> {
        let name = format!("{kind:?}-{scenario}").to_lowercase();
        Queue {
            cluster,
            broker,
            kind,
            name,
        }
    }

    /// Creates a queue in which a record becomes a dead letter after two failed deliveries.
    pub async fn create(&self) -> Result<()> {
        let (name, target) = (self.name.as_str(), self.expand("@-failed"));
        match self.kind {
            Kind::Plain => {
                self.run("topic create @ dlq.@ --if-not-exists -c errors.deadletterqueue.group.enable=true")?;
                self.run(
                    "group alter @ --config errors.deadletterqueue.topic.name=dlq.@ \
                     --config share.delivery.count.limit=2",
                )?;
                let admin = Admin::new(ClientConfig::new(&self.cluster.bootstrap())).await?;
                let starts = [(TopicPartition::new(name, 0), 0)].into();
                let start =
                    async || Ok(Some(admin.alter_share_group_offsets(name, &starts).await?));
                wait::until("the group has started", RECOVERY_TIMEOUT, start).await?;
            }
            Kind::Kafka => {
                self.run("queue create @-failed")?;
                self.run(
                    "queue create @ -c delivery.limit=1 -c dead.letter.exchange= \
                     -c dead.letter.routing.key=@-failed",
                )?;
            }
            Kind::Amqp => {
                let arguments = [
                    ("x-queue-type", "quorum"),
                    ("x-delivery-limit", "1"),
                    ("x-dead-letter-exchange", ""),
                    ("x-dead-letter-routing-key", &target),
                ];
                let mut client = self.amqp().await?;
                client.declare(&target, &[]).await?;
                client.declare(name, &arguments).await?;
            }
            Kind::Sqs => {
                let client = sqs::connect(self.cluster, self.broker)?;
                client.create(&target, json!({})).await?;
                let policy = sqs::client::redrive_to(&target, 2);
                client
                    .create(name, json!({"RedrivePolicy": policy}))
                    .await?;
            }
        }
        Ok(())
    }

    /// Produces one record for each word.
    pub async fn produce(&self, values: &'static str) -> Result<()> {
        let client = ClientConfig::new(&self.cluster.bootstrap());
        let producer = Producer::new(client, ProducerConfig::default()).await?;
        for value in values.split(' ') {
            producer.send(Record::new(&*self.name, value)).await?;
        }
        Ok(producer.close().await?)
    }

    pub async fn amqp(&self) -> Result<amqp::client::Client> {
        let broker = self.cluster.broker(self.broker);
        amqp::client::Client::connect(broker.listener("amqp.listeners")?).await
    }

    pub fn is_declared(&self) -> bool {
        self.kind != Kind::Plain
    }

    pub fn expand(&self, text: &str) -> String {
        text.replace('@', &self.name)
    }

    pub fn run(&self, line: &str) -> Result<String> {
        let line = self.expand(line);
        self.cluster.command(&Vec::from_iter(line.split(' ')))
    }

    /// Checks that the command's output contains a text. Runs of whitespace count as one space.
    pub fn prints(&self, line: &str, expected: &str) -> Result<()> {
        let output = self.run(line)?;
        let words = Vec::from_iter(output.split_whitespace()).join(" ");
        ensure!(
            words.contains(&self.expand(expected)),
            "`{line}` lacks {expected:?}:\n{output}"
        );
        Ok(())
    }

    pub fn refuses(&self, line: &str, reason: &str) -> Result<()> {
        let line = self.expand(line);
        let error = self
            .cluster
            .failing_command(&Vec::from_iter(line.split(' ')))?;
        ensure!(error.contains(reason), "`{line}`: {error}");
        Ok(())
    }

    /// Waits until `queue describe` has these fields, and returns all.
    pub async fn until(&self, expected: Value) -> Result<Value> {
        wait::until(&expected.to_string(), RECOVERY_TIMEOUT, async || {
            let found: Value = serde_json::from_str(&self.run("queue describe @ --json")?)?;
            let mut fields = expected.as_object().context("an object")?.iter();
            ensure!(fields.all(|(name, value)| found[name] == *value), "{found}");
            Ok(Some(found))
        })
        .await
    }

    /// Waits until a page of the console has these texts, because a page omits slow counts.
    pub async fn shows(&self, path: &str, parts: &[&str]) -> Result<Page> {
        let path = self.expand(path);
        wait::until(&path, RECOVERY_TIMEOUT, async || {
            let page = self.browser().get(&path).await?;
            self.check(&page, parts)?;
            Ok(Some(page))
        })
        .await
    }

    /// Submits the form of a preview with its hidden fields and the `typed` ones.
    pub async fn submit(&self, preview: &Page, typed: &str, parts: &[&str]) -> Result<()> {
        self.check(
            &self.browser().confirm(preview, &self.expand(typed)).await?,
            parts,
        )
    }

    pub fn browser(&self) -> Browser {
        Browser::new(self.cluster.broker(self.broker).http)
    }

    fn check(&self, page: &Page, parts: &[&str]) -> Result<()> {
        parts
            .iter()
            .try_for_each(|part| page.has(&[&self.expand(part)]))
    }
}
