//! `definitions import`, `definitions export`, `export` and `apply`.

use super::*;
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use tempfile::TempDir;
use tidelog_tests::cluster::{binary, free_port};

const MANAGEMENT: &str = "amqp.management.listeners";

struct Site {
    cluster: Cluster,
    url: String,
    dir: TempDir,
}

impl Site {
    async fn start(settings: &[(&str, &str)]) -> Result<Site> {
        let cluster = Cluster::start_with(ClusterOptions {
            listeners: &[MANAGEMENT],
            ..brokers(1, settings)
        })
        .await?;
        Ok(Site {
            url: format!("http://{}", cluster.broker(1).listener(MANAGEMENT)?),
            cluster,
            dir: TempDir::new()?,
        })
    }

    fn file(&self, name: &str, text: &str) -> Result<String> {
        let path = self.dir.path().join(name);
        fs::write(&path, text)?;
        Ok(path.display().to_string())
    }

    /// The command line that imports `definitions`.
    fn import(&self, definitions: &Value) -> Result<String> {
        let file = self.file("a.json", &definitions.to_string())?;
        Ok(format!(
            "definitions import {file} --execute --url {}",
            self.url
        ))
    }

    fn exported(&self) -> Result<Value> {
        let line = format!("definitions export --url {}", self.url);
        Ok(serde_json::from_str(&run(&self.cluster, &line)?)?)
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_import_that_would_skip_an_entry_changes_nothing() -> Result<()> {
    let site = Site::start(&[]).await?;
    let mut file = json!({
        "global_parameters": [{"name": "internal_cluster_id", "value": "rabbitmq-cluster-id-1"}],
        "queues": [{"vhost": "/", "name": "jobs", "durable": true}],
        "exchanges": [{"vhost": "/", "name": "dice", "type": "x-unknown"}],
    });
    let import = site.import(&file)?;
    refuses(&site.cluster, &import, "--allow-partial")?;
    assert_eq!(site.exported()?["queues"], json!([]));
    run(&site.cluster, &format!("{import} --allow-partial"))?;
    assert_eq!(site.exported()?["queues"][0]["name"], "jobs");
    file["exchanges"] = json!([]);
    run(&site.cluster, &site.import(&file)?).map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_permission_that_a_topic_permission_restricts_is_left_out() -> Result<()> {
    let site = Site::start(&[AUTHORIZER[0], ("super.users", "'User:ANONYMOUS'")]).await?;
    let all = |user: &str| json!({"user": user, "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"});
    let of_topics = |user: &str, read: &str| json!({"user": user, "vhost": "/", "exchange": "amq.topic", "write": ".*", "read": read});
    let import = site.import(&json!({
        "users": [{"name": "ann", "password": "a secret"}, {"name": "bob", "password": "a secret"}],
        "permissions": [all("ann"), all("bob")],
        "topic_permissions": [of_topics("ann", r"^eu\."), of_topics("bob", ".*")],
    }))?;
    refuses(
        &site.cluster,
        &format!("{import} --with-access"),
        "--allow-partial",
    )?;
    for options in ["", " --with-access"] {
        run(&site.cluster, &format!("{import}{options} --allow-partial"))?;
        let permissions = site.exported()?["permissions"].to_string();
        ensure!(
            permissions.contains("bob") && !permissions.contains("ann"),
            "{permissions}"
        );
    }
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_policy_that_can_discard_messages_needs_consent_in_both_commands() -> Result<()> {
    let site = Site::start(&[]).await?;
    let cluster = &site.cluster;
    run(cluster, "queue create jobs")?;
    let policy = |pattern: &str| json!({"policies": [{"vhost": "/", "name": "cap", "pattern": pattern, "definition": {"max-length": 5}}]});
    run(cluster, &site.import(&policy("^other"))?)?;
    let import = site.import(&policy("^jobs"))?;
    refuses(
        cluster,
        &format!("{import} --strict"),
        "queue jobs in / gets max-length 5",
    )?;
    assert_eq!(site.exported()?["policies"][0]["pattern"], "^other");
    run(cluster, &format!("{import} --allow-data-loss"))?;

    let apply = |text: &str| -> Result<String> {
        Ok(format!(
            "apply {} --execute --management-url {}",
            site.file("a.toml", text)?,
            site.url
        ))
    };
    let cap = "[[policy]]\nname='cap'\npattern='^jobs'\ndefinition={max-length=5}\n";
    refuses(
        cluster,
        &apply(&cap.replace('5', "4"))?,
        "gets max-length 4",
    )?;
    run(
        cluster,
        &apply("[[policy]]\nname='wide'\npattern='.*'\npriority=1\ndefinition={max-length=9}")?,
    )?;
    // The deletion of one policy puts the other into effect.
    let pruning = apply(&format!("scope.policy=['*']\n{cap}"))?;
    refuses(cluster, &format!("{pruning} --prune"), "gets max-length 5")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_everything_or_fails() -> Result<()> {
    let site = Site::start(&[]).await?;
    let cluster = &site.cluster;
    let queue = |name: &str, arguments: Value| json!({"vhost": "/", "name": name, "durable": true, "arguments": arguments});
    let queues = [
        queue("owned", json!({"owner": "billing"})),
        queue("plain", json!({})),
    ];
    run(cluster, &site.import(&json!({"queues": queues}))?)?;
    let export = format!("export --management-url {}", site.url);
    let exported = run(cluster, &export)?;
    ensure!(
        exported.contains("billing") && exported.matches("arguments").count() == 1,
        "{exported}"
    );

    run(cluster, "topic create __heartbeat")?;
    refuses(cluster, &export, "__heartbeat")?;
    assert_eq!(
        run(cluster, &format!("{export} --allow-partial"))?,
        exported
    );
    run(cluster, "queue create steps --config ordered=true")?;
    let export = format!("definitions export --url {}", site.url);
    refuses(cluster, &export, "ordered")?;
    run(cluster, &format!("{export} --allow-partial")).map(drop)
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_default_profile_names_the_management_listener() -> Result<()> {
    let site = Site::start(&[]).await?;
    run(&site.cluster, "queue create jobs")?;
    let tidelog = |line: &str| -> Result<String> {
        let mut command = Command::new(binary()?);
        command.env("TIDELOG_PROFILES", site.dir.path().join("profiles.toml"));
        let output = command.args(line.split(' ')).output()?;
        ensure!(output.status.success(), "{line}: {output:?}");
        Ok(String::from_utf8(output.stdout)?)
    };
    let (bootstrap, url) = (site.cluster.bootstrap(), &site.url);
    tidelog(&format!(
        "profile add staging --bootstrap {bootstrap} --management-url {url}"
    ))?;
    tidelog("profile use staging")?;
    ensure!(tidelog("definitions export")?.contains("jobs"));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn users_are_not_imported_with_permissions_that_would_restrict_nothing() -> Result<()> {
    let mut site = Site::start(&[("sasl.enabled.mechanisms", "'PLAIN'")]).await?;
    let broker = site.cluster.broker_mut(1);
    broker.kill()?;
    let listeners = format!(
        "PLAINTEXT://{},SASL_PLAINTEXT://127.0.0.1:{}",
        broker.kafka,
        free_port()?
    );
    let settings = fs::read_to_string(&broker.config_path)?;
    let plain = format!("listeners = \"{}\"", broker.kafka);
    fs::write(
        &broker.config_path,
        settings.replace(&plain, &format!("listeners = '{listeners}'")),
    )?;
    site.cluster.restart(1).await?;
    let import = site.import(&json!({
        "users": [{"name": "ann", "password": "a secret"}],
        "permissions": [{"user": "ann", "vhost": "/", "configure": "", "write": "", "read": "^billing"}],
    }))?;
    refuses(
        &site.cluster,
        &format!("{import} --with-access --allow-partial"),
        "--skip-acls",
    )?;
    assert_eq!(site.exported()?["users"], json!([]));
    run(
        &site.cluster,
        &format!("{import} --with-access --skip-acls"),
    )?;
    assert_eq!(site.exported()?["users"][0]["name"], "ann");
    Ok(())
}
