//! A paused link with a mirror and promoted topics. The descriptions have its settings and states.

use anyhow::{Result, ensure};
use tidelog_client::{AclBindingFilter, Isolation, TopicPartition};
use tidelog_tests::{Cluster, wait};

use super::{Opened, STAGES};
use crate::RECOVERY_TIMEOUT;
use crate::amqp::same;

const MIRROR: &str = "linked-mirror";

fn ensure_read_only(cluster: &Cluster, topic: &str, reason: &str) -> Result<()> {
    let error = cluster.failing_command(&["produce", topic, "rejected"])?;
    ensure!(error.contains(reason), "{topic}: {error}");
    Ok(())
}

pub(super) async fn check(opened: &Opened<'_>) -> Result<()> {
    let source = &opened.services.source;
    let values = async |topic: &str| opened.values(topic, Isolation::ReadCommitted).await;
    for stage in STAGES {
        let promoted = format!("linked-{stage}");
        ensure_read_only(source, &promoted, "sealed")?;
        opened.run(&format!("produce {promoted} new"))?;
        let expected = ["before the promotion", "after the promotion", "new"];
        same(values(&promoted).await?, expected)?;
    }
    ensure_read_only(opened.cluster, MIRROR, "mirror")?;
    same(values(MIRROR).await?, STAGES)?;
    let offsets = opened.admin.group_offsets("partner").await?;
    let committed = offsets.get(&TopicPartition::new(MIRROR, 0));
    same(committed.map(|committed| committed.offset), Some(2))?;

    // The link continues at the mirror's end, and removes an ACL that it remembers having copied.
    source.command(&["produce", MIRROR, "new"])?;
    let remove = "acl remove --user partner --topic linked-checkpoint --read";
    source.command(&Vec::from_iter(remove.split(' ')))?;
    opened.run("link resume standby")?;
    wait::until("the link to continue", RECOVERY_TIMEOUT, async || {
        same(values(MIRROR).await?, ["checkpoint", "journal", "new"])?;
        let acls = opened
            .admin
            .describe_acls(&AclBindingFilter::default())
            .await?;
        let copied = acls.iter().filter(|acl| acl.principal == "User:partner");
        let topics = Vec::from_iter(copied.map(|acl| acl.names.name()));
        same(topics, ["linked-journal"]).map(Some)
    })
    .await
}
