//! `apply` and `export` change and read the whole catalog through Kafka's listener.

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tidelog_tests::{Cluster, ClusterOptions};

const ROUTING: &str = r"
[[vhost]]
name = 'shop'
description = 'The shop'
[[exchange]]
name = 'orders'
vhost = 'shop'
type = 'topic'
[[queue]]
name = 'jobs-1'
vhost = 'shop'
partitions = 2
arguments = { x-message-ttl = 60000 }
settings = { 'delay.ms' = 5 }
[[binding]]
vhost = 'shop'
source = 'orders'
destination = 'jobs-1'
routing_key = 'eu.*'
arguments = { weight = 1 }
[[policy]]
name = 'limit'
vhost = 'shop'
pattern = '^\Qjobs-\E\d'
definition = { expires = 600000 }
";

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn routing_needs_no_management_listener() -> Result<()> {
    let options = ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    };
    let (cluster, dir) = (Cluster::start_with(options).await?, TempDir::new()?);
    let file = dir.path().join("a.toml").display().to_string();
    let apply = |text: &str, flags: &[&str]| {
        std::fs::write(&file, text)?;
        cluster.command(&[&["apply", &file], flags].concat())
    };
    let export = || cluster.command(&["export", "--only", "exchange,queue,binding,policy"]);
    let empty = export()?;

    std::fs::write(&file, ROUTING.replace("60000", "-1"))?;
    let refusal = cluster.failing_command(&["apply", &file, "--execute"])?;
    ensure!(refusal.contains("invalid arg 'x-message-ttl'"), "{refusal}");
    assert_eq!(export()?, empty);

    for text in [ROUTING, &ROUTING.replace("The shop", "Another text")] {
        apply(text, &["--execute"])?;
        apply(text, &["--check"])?;
    }
    // The policy's pattern is PCRE's, and is shown as it was written.
    let described = cluster.command(&["queue", "describe", "shop.jobs-1"])?;
    ensure!(described.contains("idle.expiry.ms"), "{described}");
    let exported = export()?;
    ensure!(exported.contains("Qjobs-"), "{exported}");
    apply(&exported, &["--check"])?;

    let scope = ["exchange", "queue", "binding", "policy"];
    let scope = scope.map(|kind| format!("scope.{kind} = ['*']\n")).concat();
    apply(&scope, &["--execute", "--prune", "--allow-data-loss"])?;
    assert_eq!(export()?, empty);
    Ok(())
}
