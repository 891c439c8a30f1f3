//! A worker that holds one record at a time, through the protocol of its queue's [`Kind`].

use super::queue::{Kind, Queue};
use crate::protocol::share_groups::member;
use crate::share_fetch::member::{ACCEPT, Member, RELEASE, ack_batch, acquired_ranges};
use crate::{RECOVERY_TIMEOUT, amqp, sqs};
use anyhow::{Result, ensure};
use serde_json::Value;
use tidelog_tests::wire::Wire;
use tidelog_tests::{group, topics, wait};

const MEMBER: &str = "worker";

/// A client, and what it needs to settle the record that it holds.
enum Client {
    Kafka(Member, i64),
    Amqp(amqp::client::Client, u64),
    Sqs(sqs::client::Client, Value),
}

pub struct Worker<'a> {
    queue: &'a Queue<'a>,
    client: Client,
}

impl<'a> Worker<'a> {
    pub async fn start(queue: &'a Queue<'a>) -> Result<Worker<'a>> {
        let (cluster, name) = (queue.cluster, &queue.name);
        let client = match queue.kind {
            Kind::Plain | Kind::Kafka => {
                heartbeat(queue, 0).await?;
                let leader = cluster.broker(topics::leader_of(cluster, name, 0).await?);
                Client::Kafka(Member::connect(leader.kafka, name, name, MEMBER).await?, 0)
            }
            Kind::Amqp => {
                let mut client = queue.amqp().await?;
                client.prefetch(1, false).await?;
                client.consume(name, &[]).await?;
                Client::Amqp(client, 0)
            }
            Kind::Sqs => Client::Sqs(sqs::connect(cluster, queue.broker)?, Value::Null),
        };
        Ok(Worker { queue, client })
    }

    pub async fn receive(&mut self) -> Result<()> {
        match &mut self.client {
            Client::Kafka(member, offset) => {
                *offset = wait::until("a record", RECOVERY_TIMEOUT, async || {
                    let mut request = member.request(Vec::new());
                    (request.max_records, request.share_acquire_mode) = (1, 1);
                    let ranges = acquired_ranges(&member.send(&request).await?)?;
                    Ok(ranges.first().map(|range| range.0))
                })
                .await?;
            }
            Client::Amqp(client, tag) => *tag = client.delivery().await?.tag,
            Client::Sqs(client, message) => *message = client.next(&self.queue.name).await?,
        }
        Ok(())
    }

    pub async fn acknowledge(&mut self) -> Result<()> {
        match &mut self.client {
            Client::Kafka(member, offset) => settle(member, *offset, ACCEPT).await,
            Client::Amqp(client, tag) => client.ack(*tag, false).await,
            Client::Sqs(client, message) => {
                client.delete(&self.queue.name, message).await.map(drop)
            }
        }
    }

    pub async fn release(&mut self) -> Result<()> {
        match &mut self.client {
            Client::Kafka(member, offset) => settle(member, *offset, RELEASE).await,
            Client::Amqp(client, tag) => client.reject(*tag, true).await,
            Client::Sqs(client, message) => {
                client.hide(&self.queue.name, message, 0).await.map(drop)
            }
        }
    }

    /// Releases the record, and receives no further one.
    pub async fn release_and_stop(mut self) -> Result<()> {
        if let Client::Amqp(client, _) = &mut self.client {
            client.cancel(&self.queue.name).await?;
        }
        self.release().await?;
        match self.client {
            Client::Kafka(..) => heartbeat(self.queue, -1).await,
            Client::Amqp(client, _) => client.close().await,
            Client::Sqs(..) => Ok(()),
        }
    }
}

/// Epoch 0 joins the share group, and -1 leaves it.
async fn heartbeat(queue: &Queue<'_>, epoch: i32) -> Result<()> {
    let request = member(&queue.name, MEMBER, epoch, &queue.name);
    wait::until("a heartbeat", RECOVERY_TIMEOUT, async || {
        let coordinator = group::coordinator(queue.cluster, &queue.name).await?;
        let mut wire = Wire::connect(coordinator.kafka).await?;
        let response = wire.call(&request, 1).await?;
        ensure!(response.error_code == 0, "{response:?}");
        Ok(Some(()))
    })
    .await
}

async fn settle(member: &mut Member, offset: i64, outcome: i8) -> Result<()> {
    let batches = vec![ack_batch(offset, offset, outcome)];
    let (response, code) = member.acknowledge(batches).await?;
    ensure!((response.error_code, code) == (0, 0), "{response:?}");
    Ok(())
}
