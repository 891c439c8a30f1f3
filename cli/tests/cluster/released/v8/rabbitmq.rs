//! RabbitMQ's hashes, permissions, policies and hashed headers. The descriptions have their
//! definitions, and the settings of the virtual hosts.

use anyhow::{Result, ensure};
use tidelog_amqp091::codec::method::ConfirmSelect;

use super::{Opened, run};
use crate::amqp::client::{Client, headers, refused};
use crate::amqp::same;

const CUSTOMERS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

pub(super) async fn check(opened: &Opened<'_>, stage: &str) -> Result<()> {
    let log_in = async |password: &str| {
        Client::log_in(opened.sasl_amqp, &format!("{stage}\0{password}"), stage, 0).await
    };
    refused(log_in("wrong").await, "403")?;
    let mut user = log_in("an imported secret").await?;
    user.declare("own-too", &[]).await?;
    refused(user.declare("foreign", &[]).await, "403")?;

    let mut client = opened.amqp(stage).await?;
    client.call(ConfirmSelect::default()).await?;
    // The policy for classic queues is stricter than the operator's, and that for quorum queues is not.
    let limited = [("limited-classic", 1), ("limited", 2)];
    for (queue, _) in limited {
        client.publish(queue, &["1", "2", "3"]).await?;
    }
    for customer in CUSTOMERS {
        let properties = headers(&[("customer", customer)]);
        client
            .publish_to("hashed", "", &properties, customer)
            .await?;
    }
    same(client.confirms(6 + CUSTOMERS.len() as u64).await?, [0; 0])?;
    for (queue, length) in limited {
        client.until_count(queue, length).await?;
    }
    let history = run(
        opened.cluster,
        &format!("topic describe {stage}.history --json"),
    )?;
    ensure!(history.contains("1073741824"), "{history}");

    // Each queue has a message of the release and a new one for each of its customers.
    let mut count = 0;
    for shard in ["shard-0", "shard-1", "shard-2"] {
        let bodies = client.drain(shard).await?;
        let (released, new) = bodies.split_at(bodies.len() / 2);
        same(new, released)?;
        count += new.len();
    }
    same(count, CUSTOMERS.len())
}
