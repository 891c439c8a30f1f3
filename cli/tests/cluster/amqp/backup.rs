//! Backups have the catalog, and the progress of its queues.

use super::client::{Client, headers};
use super::management::Api;
use super::{cluster, connect, same};
use crate::secured::{AclCase, SecuredCluster, allow_to_cluster};
use anyhow::{Context, Result};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::{
    CreateTopicsRequest, DescribeConfigsRequest, IncrementalAlterConfigsRequest, TopicName,
};
use kafka_protocol::protocol::Decodable as _;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use tidelog_client::{ErrorCode, Operation};
use tidelog_proto_kafka::catalog_backup::{CatalogResponse, IN_NAMESPACE, TAG};

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_restored_cluster_routes_and_delivers_what_was_unfinished() -> Result<()> {
    let (source, target) = tokio::try_join!(cluster(1), cluster(1))?;
    let limit = [("x-max-length", "5")];
    let mut client = connect(&source, 1).await?;
    client.declare("jobs", &limit).await?;
    client.exchange("work", "topic", &[]).await?;
    client.bind("jobs", "work", "a.*", &[]).await?;
    client.publish("jobs", &["1", "2", "3"]).await?;
    let first = client.get("jobs").await?.context("a message")?;
    client.ack(first.tag, false).await?;
    same(client.count("jobs").await?, 2)?;

    let directory = tempfile::tempdir()?;
    let path = directory.path().to_str().context("a path in UTF-8")?;
    source.command(&["cluster", "backup", path])?;
    target.command(&["cluster", "restore", path])?;
    let mut client = connect(&target, 1).await?;
    client.publish_to("work", "a.b", &headers(&[]), "4").await?;
    same(client.declare("jobs", &limit).await?.messages, 3)?;
    same(client.drain("jobs").await?, ["2", "3", "4"])
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_deleted_queue_is_restored_beside_the_others_with_its_routes() -> Result<()> {
    let (cluster, directory) = (cluster(1).await?, tempfile::tempdir()?);
    let path = directory.path().to_str().context("a path in UTF-8")?;
    let run = |line: &str| {
        let words = Vec::from_iter(line.split(' ').map(|word| word.replace("BACKUP", path)));
        cluster.command(&Vec::from_iter(words.iter().map(String::as_str)))
    };
    let (api, address) = (
        Api::of(&cluster)?,
        cluster.broker(1).listener("amqp.listeners")?,
    );
    api.expect(201, "PUT vhosts/shop", Value::Null).await?;
    let mut client = Client::log_in(address, "guest\0guest", "shop", 0).await?;
    let arguments = [("x-max-length", "5"), ("x-dead-letter-exchange", "dead")];
    client.declare("jobs", &arguments).await?;
    client.declare("failed", &[]).await?;
    client.exchange("work", "topic", &[]).await?;
    client.exchange("dead", "fanout", &[]).await?;
    client.bind("jobs", "work", "a.*", &[]).await?;
    client.bind("failed", "dead", "", &[]).await?;
    client.publish("jobs", &["1", "2", "3"]).await?;
    let first = client.get("jobs").await?.context("a message")?;
    client.ack(first.tag, false).await?;
    same(client.count("jobs").await?, 2)?;
    run("cluster backup BACKUP/all")?;
    run("cluster backup BACKUP/some --topic shop.jobs")?;

    for restore in ["all --topic shop.jobs", "some --beside"] {
        run("queue delete shop.jobs")?;
        api.expect(204, "DELETE exchanges/shop/dead", Value::Null)
            .await?;
        for option in [" --dry-run", ""] {
            let report = run(&format!("cluster restore BACKUP/{restore} --json{option}"))?;
            let report: Value = serde_json::from_str(&report)?;
            same(
                [&report["queues"], &report["missing"]],
                [&json!(1), &json!([])],
            )?;
        }
        client.publish_to("work", "a.b", &headers(&[]), "4").await?;
        same(client.declare("jobs", &arguments).await?.messages, 3)?;
        let second = client.get("jobs").await?.context("a message")?;
        client.reject(second.tag, false).await?;
        client.until_count("failed", 1).await?;
        same(client.drain("failed").await?, ["2"])?;
        same(client.drain("jobs").await?, ["3", "4"])?;
    }

    // The namespace comes back too.
    client.close().await?;
    api.expect(204, "DELETE vhosts/shop", Value::Null).await?;
    let restore = "cluster restore BACKUP/all --topic shop.jobs";
    assert!(run(restore).is_err(), "its dead-letter queue is missing");
    run(&format!("{restore} --allow-partial"))?;
    let mut client = Client::log_in(address, "guest\0guest", "shop", 0).await?;
    same(client.drain("jobs").await?, ["2", "3"])
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_comes_back_with_its_filter_and_progress() -> Result<()> {
    let (cluster, directory) = (cluster(1).await?, tempfile::tempdir()?);
    let path = directory.path().to_str().context("a path in UTF-8")?;
    let run = |line: &str| cluster.command(&Vec::from_iter(line.split(' ')));
    run("topic create orders --partitions 1")?;
    run("produce orders earlier --header region=eu")?;
    run("queue create eu --topic orders --filter region='eu'")?;
    for (value, region) in [("a", "eu"), ("b", "us"), ("c", "eu")] {
        run(&format!("produce orders {value} --header region={region}"))?;
    }
    let mut client = connect(&cluster, 1).await?;
    client.until_count("eu", 2).await?;
    let first = client.get("eu").await?.context("a message")?;
    client.ack(first.tag, false).await?;
    client.until_count("eu", 1).await?;
    cluster.command(&["cluster", "backup", path, "--topic", "orders"])?;
    run("topic delete orders")?;
    cluster.command(&["cluster", "restore", path])?;
    client.until_count("eu", 1).await?;
    same(client.drain("eu").await?, ["c"])
}

fn error_code(fields: &BTreeMap<i32, Bytes>) -> i16 {
    let response = CatalogResponse::decode(&mut fields[&TAG].clone(), 0);
    response.expect("a response of the catalog").error_code
}

#[tokio::test(flavor = "multi_thread")]
async fn the_catalog_is_exported_and_imported_only_with_rights_on_the_cluster() -> Result<()> {
    let secured = SecuredCluster::start().await?;
    let export = DescribeConfigsRequest::default().with_unknown_tagged_field(TAG, Bytes::new());
    let import =
        IncrementalAlterConfigsRequest::default().with_unknown_tagged_field(TAG, Bytes::new());
    let denied = ResponseError::ClusterAuthorizationFailed;
    let [describe, alter] = [Operation::DescribeConfigs, Operation::Alter].map(allow_to_cluster);
    let setting = CreatableTopicConfig::default().with_name(IN_NAMESPACE.into());
    let topic = CreatableTopic::default()
        .with_name(TopicName("shop.jobs".into()))
        .with_num_partitions(1)
        .with_replication_factor(1)
        .with_configs(vec![setting.with_value(Some("true".into()))]);
    let create = CreateTopicsRequest::default()
        .with_topics(vec![topic])
        .with_validate_only(true);
    let cases = vec![
        AclCase::new((create, 7), alter.clone(), denied, |response| {
            response.topics[0].error_code
        })
        .with_acls([allow_to_cluster(Operation::Create)]),
        AclCase::new((export, 4), describe, denied, |response| {
            error_code(&response.unknown_tagged_fields)
        }),
        AclCase::new((import, 1), alter, denied, |response| {
            error_code(&response.unknown_tagged_fields)
        }),
    ];
    secured.check_cases(cases).await?;
    let corrupt = secured.root.import_catalog(&[vec![0xff; 9].into()]).await;
    let code = corrupt.err().and_then(|error| error.code());
    same(code, Some(ErrorCode::INVALID_REQUEST))
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn only_the_backup_of_an_old_release_restores_the_former_policies() -> Result<()> {
    let source = cluster(1).await?;
    let api = Api::of(&source)?;
    // Below level 8, the second policy also replaced the first for a classic queue.
    for (priority, kind, length) in [(0, "queues", 3), (1, "quorum_queues", 100)] {
        let definition = json!({"max-length": length});
        let policy = json!({"pattern": "jobs", "priority": priority, "apply-to": kind, "definition": definition});
        api.expect(201, &format!("PUT policies/%2F/{kind}"), policy)
            .await?;
    }
    api.status(201, "PUT queues/%2F/jobs").await?;
    let dir = tempfile::tempdir()?;
    let path = dir.path().to_string_lossy();
    source.command(&["cluster", "backup", &path])?;
    for (is_new, policy) in [(true, "queues"), (false, "quorum_queues")] {
        crate::backup::edit_manifest(dir.path(), |it| it["keeps_passed_messages"] = is_new.into())?;
        let target = cluster(1).await?;
        target.command(&["cluster", "restore", &path])?;
        same(
            &Api::of(&target)?.get("queues/%2F/jobs").await?["policy"],
            policy,
        )?;
    }
    Ok(())
}
