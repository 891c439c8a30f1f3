//! The permission to erase, and the audit event.

use super::*;
use crate::access_commands::{SecuredBroker, failed, succeeded};

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_needs_delete_and_is_audited_without_its_data() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let audit_log = dir.path().join("audit.log");
    let path = format!("'{}'", audit_log.display());
    let settings = [
        SMALL_JOURNAL,
        ("audit.log.file", &path),
        ("audit.topic.enable", "true"),
    ];
    let broker = SecuredBroker::start_with(&settings).await?;
    let cluster = &broker.cluster;
    broker.root(&["user", "add", "ann"], "pencil")?;
    for line in [
        "topic create people -p 1",
        "audit rule add --topic people --read --delete",
        "produce people --key secret-key secret-value",
        "produce people --key c1 kept",
        "acl add --user ann --topic people --read --write --alter",
        "acl add --user ann --topic others --delete",
    ] {
        run(cluster, line)?;
    }
    let all = rows(cluster, "people").await?;
    let as_ann = |args: &[&str]| broker.user("ann", "pencil", args, "");
    let command = [
        "topic",
        "erase",
        "people",
        "--key",
        "secret-key",
        "--execute",
    ];
    assert_has(
        &failed(&command, as_ann(&command)?)?,
        "TopicAuthorizationFailed",
    );
    assert_rows(cluster, "people", &all).await?;
    wait_until_stored(cluster, "secret-value").await?;

    run(cluster, "acl add --user ann --topic people --delete")?;
    succeeded(&command, as_ann(&command)?)?;
    assert_gone(cluster, "secret-")?;
    assert_rows(cluster, "people", &without(all, "secret-")).await?;
    let forget = [
        "topic",
        "erase",
        "people",
        "--status",
        "--forget-standby",
        "any",
    ];
    assert_has(
        &failed(&forget, as_ann(&forget)?)?,
        "ClusterAuthorizationFailed",
    );

    let requested = "erase records=1";
    let line = wait::until("the audit event", RECOVERY_TIMEOUT, async || {
        let log = fs::read_to_string(&audit_log)?;
        Ok(log
            .lines()
            .find(|it| it.contains(requested))
            .map(str::to_owned))
    });
    let event: Value = serde_json::from_str(&line.await?)?;
    assert_eq!(
        ["principal", "name", "result"].map(|it| &event[it]),
        ["User:ann", "people", "done"]
    );
    // The audit topic has the event too.
    wait_until_stored(cluster, requested).await?;
    assert_eq!(files::with_text(dir.path(), "secret-")?, [] as [PathBuf; 0]);
    assert_gone(cluster, "secret-")
}
