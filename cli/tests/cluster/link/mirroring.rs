//! The records, settings, offsets and ACLs that a link copies, and when it stops.

use super::*;
use tidelog_client::{
    AclBinding, AclBindingFilter, ConfigChange, ConfigResource, NamePattern, Operation,
    ResourceType,
};
use tidelog_tests::broker::http_get;
use tidelog_tests::group;

fn set(name: &str, value: &str) -> [ConfigChange; 1] {
    [ConfigChange::Set(name.to_owned(), value.to_owned())]
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_mirror_follows_its_source_through_crashes_and_rejects_changes() -> Result<()> {
    let [a, mut b] = Cluster::start_linked([brokers(1), brokers(3)]).await?;
    let (source, local) = (admin(&a).await?, admin(&b).await?);
    for (cluster, topic) in [(&a, "t"), (&a, "taken"), (&a, "other"), (&b, "taken")] {
        topics::create(cluster, topic, 1, 1).await?;
    }
    let three = |sequence| Batch::of(&[b"a", b"b", b"c"]).with_producer(7, 0, sequence);
    for offset in [0, 3, 6] {
        assert_eq!(write(&a, "t", three(offset)).await?, Ok(offset.into()));
    }
    source.delete_records(&at("t", Some(4))).await?;
    assert_fails(
        &b,
        "link create l --source c1 --topics t",
        "is this cluster",
    )?;
    assert_fails(
        &b,
        "link create l --source x --topics t",
        "link.source.x.bootstrap.servers",
    )?;
    assert_fails(
        &b,
        "link create l --source c0 --topics a)|(b",
        "regular expression",
    )?;
    run(&b, "link create l --source c0 --topics t --dry-run")?;
    assert_fails(&b, "link describe l", "does not exist")?;
    assert_fails(
        &b,
        "link create l --source c0 --topics t.*",
        "topic taken: ",
    )?;
    assert_fails(&b, "link describe l", "does not exist")?;
    run(&b, "link create l --source c0 --topics t.* --allow-partial")?;
    wait_for_copy(&a, &b, "t", 4..9).await?;
    wait_for_warning(&b, "topic taken is not mirrored").await?;
    assert!(
        local
            .existing_topics(&["other".to_owned()])
            .await?
            .is_empty()
    );

    let refusal = write(&b, "t", record(8, 0)).await?;
    assert_eq!(
        refusal,
        Err("topic t is a read-only mirror of link l".to_owned())
    );
    let topic = ConfigResource::Topic("t".to_owned());
    for result in [
        local.delete_records(&at("t", None)).await.map(drop),
        local.add_partitions("t", 2).await,
        local
            .alter_configs(&topic, &set("retention.ms", "1"), false)
            .await,
        local
            .alter_configs(&topic, &set("retention.ms", "1"), true)
            .await,
    ] {
        assert_eq!(
            result.err().and_then(|e| e.code()),
            Some(ErrorCode::POLICY_VIOLATION)
        );
    }
    assert_fails(&b, "link delete l", "topic t is mirroring")?;
    local
        .alter_configs(&topic, &set("min.insync.replicas", "2"), false)
        .await?;
    source
        .alter_configs(&topic, &set("max.message.bytes", "7777"), false)
        .await?;
    source.add_partitions("t", 2).await?;
    wait::until("the new shape", RECOVERY_TIMEOUT, async || {
        let entries = local.describe_configs(&topic).await?;
        let has = |name, value| {
            entries
                .iter()
                .any(|e| e.name == name && e.value.as_deref() == Some(value))
        };
        let has_grown = local.describe_topic("t").await?.partitions.len() == 2;
        Ok(
            (has_grown && has("max.message.bytes", "7777") && has("min.insync.replicas", "2"))
                .then_some(()),
        )
    })
    .await?;

    // The source deletes records that the mirror has never seen.
    b.brokers.iter_mut().try_for_each(|broker| broker.kill())?;
    for offset in [9, 12] {
        assert_eq!(write(&a, "t", three(offset)).await?, Ok(offset.into()));
    }
    source.delete_records(&at("t", Some(12))).await?;
    for _ in 0..2 {
        crash(&mut b).await?;
        wait_for_copy(&a, &b, "t", 12..15).await?;
    }
    wait::until("the skipped offsets", RECOVERY_TIMEOUT, async || {
        let leader = b.broker(topics::leader_of(&b, "t", 0).await?);
        let metrics = http_get(leader.http, "/metrics").await?.1;
        Ok(metrics
            .contains("tidelog_link_skipped_offsets{link=\"l\",topic=\"t\"} 6\n")
            .then_some(()))
    })
    .await?;

    topics::delete(&a, 1, "t").await?;
    topics::create(&a, "t", 1, 1).await?;
    assert_eq!(write(&a, "t", record(9, 0)).await?, Ok(0));
    let stopped = wait_for_state(&b, "t", "source-gone").await?;
    assert_eq!(stopped.partitions[0].end_offset, 15);
    assert_fails(&b, "link promote l", "source-gone")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn offsets_and_acls_follow_without_replacing_local_ones() -> Result<()> {
    let secured = |count| {
        let mut options = brokers(count);
        for (name, value) in [
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
            ("super.users", "User:ANONYMOUS"),
        ] {
            options
                .settings
                .push((name.to_owned(), format!("{value:?}")));
        }
        options
    };
    let [a, b] = Cluster::start_linked([secured(1), secured(3)]).await?;
    let (source, local) = (admin(&a).await?, admin(&b).await?);
    topics::create(&a, "t", 1, 1).await?;
    for offset in 0..3 {
        assert_eq!(write(&a, "t", record(7, offset)).await?, Ok(offset.into()));
    }
    let acl = |user, operation| {
        AclBinding::allow(
            user,
            operation,
            ResourceType::Topic,
            NamePattern::Literal("t".to_owned()),
        )
    };
    let frozen = acl("*", Operation::Write).denied();
    let [ann, bob] = ["ann", "bob"].map(|user| acl(user, Operation::Read));
    source
        .create_acls(&[ann.clone(), bob.clone(), frozen.clone()])
        .await?;
    local.create_acls(std::slice::from_ref(&bob)).await?;
    for (group, offset) in [("g", 1), ("g-beyond", 99), ("unselected", 1)] {
        source.alter_group_offsets(group, &at("t", offset)).await?;
    }
    source
        .alter_share_group_offsets("g-share", &at("t", 2))
        .await?;
    run(
        &b,
        "link create l --source c0 --topics t --groups g.* --acls",
    )?;
    let all = AclBindingFilter::default();
    wait::until("the copies", RECOVERY_TIMEOUT, async || {
        ensure!(committed(&local, "g", "t").await? == Some(1));
        ensure!(committed(&local, "g-beyond", "t").await? == Some(3));
        let progress = local
            .share_group_progress("g-share")
            .await?
            .into_values()
            .next();
        ensure!(progress.context("no share partition")??.start == Some(2));
        let mut acls = local.describe_acls(&all).await?;
        acls.sort();
        Ok((acls == [frozen.clone(), ann.clone(), bob.clone()]).then_some(()))
    })
    .await?;
    wait_for_warning(&b, "user \"ann\" has ACLs, but no password").await?;
    assert_eq!(committed(&local, "unselected", "t").await?, None);

    wait::until("a local member", RECOVERY_TIMEOUT, async || {
        let mut wire = Wire::connect(group::coordinator(&b, "g").await?.kafka).await?;
        group::join_alone(&mut wire, "g", "").await.map(Some)
    })
    .await?;
    let members = local.describe_group("g").await?.members;
    local.remove_group_members("g", &members, "test").await?;
    source.alter_group_offsets("g", &at("t", 2)).await?;
    source.alter_group_offsets("g-beyond", &at("t", 0)).await?;
    source.delete_acls(std::slice::from_ref(&all)).await?;
    wait::until("the changes", RECOVERY_TIMEOUT, async || {
        ensure!(committed(&local, "g-beyond", "t").await? == Some(0));
        Ok((local.describe_acls(&all).await? == [bob.clone()]).then_some(()))
    })
    .await?;
    wait_for_warning(&b, "group \"g\" are not copied").await?;
    source
        .alter_share_group_offsets("g-share", &at("t", 1))
        .await?;
    wait_for_warning(&b, "group \"g-share\" are not copied").await?;
    wait_for_link(&b, "the group that is behind", |link| {
        missing_in(link) == ["group \"g\""]
    })
    .await?;
    assert_fails(&b, "link promote l", "behind the source")?;
    run(&b, "link promote l --force")?;
    assert_eq!(committed(&local, "g", "t").await?, Some(1));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_chain_of_three_keeps_following_when_its_middle_is_promoted() -> Result<()> {
    let [a, b, c] = Cluster::start_linked([1, 1, 1].map(brokers)).await?;
    topics::create(&a, "t", 1, 1).await?;
    assert_eq!(write(&a, "t", record(7, 0)).await?, Ok(0));
    run(&b, "link create l --source c0 --topics t")?;
    run(&c, "link create l --source c1 --topics t")?;
    wait_for_copy(&a, &c, "t", 0..1).await?;
    assert_fails(&c, "link promote l", "is itself a mirror")?;
    run(&b, "link promote l")?;
    assert_eq!(write(&b, "t", record(7, 0)).await?, Ok(1));
    wait_for_copy(&b, &c, "t", 0..2).await
}
