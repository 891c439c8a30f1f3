//! A default dead-letter queue shows no message to a user who may not read its source.

use super::Site;
use crate::amqp::same;
use anyhow::Result;

const REFUSED: &str = "AuthorizationFailed";

async fn open_site() -> Result<Site> {
    let authorizer = "'org.apache.kafka.metadata.authorizer.StandardAuthorizer'";
    let settings = [
        ("authorizer.class.name", authorizer),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    Site::single(&[], &settings).await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_acls_of_a_queue_protect_its_dead_letters() -> Result<()> {
    let site = open_site().await?;
    site.run(
        "queue create jobs; queue send jobs a; queue take jobs --reject; topic create orders -p 1;
         queue create eu --topic orders; produce orders b; queue take eu --reject",
    )?;
    site.until_counts("jobs.dlq", 1, 0).await?;
    site.until_counts("eu.dlq", 1, 0).await?;
    site.run("queue delete eu; acl add --user ann --topic jobs --topic orders --all")?;
    site.fails("consume jobs.dlq", REFUSED)?;
    site.fails("consume eu.dlq", REFUSED)?;

    site.run("acl add --user * --topic * --all")?;
    same(site.run("consume eu.dlq")?, "b\n")?;
    site.run("acl add --user ANONYMOUS --topic jobs --read --deny")?;
    site.fails("consume jobs.dlq", REFUSED)?;
    site.run("acl add --user ANONYMOUS --topic jobs.dlq --read")?;
    same(site.run("consume jobs.dlq")?, "a\n")
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_do_not_go_to_the_queue_of_a_user_who_may_not_read_them() -> Result<()> {
    let site = open_site().await?;
    site.run(
        "queue create jobs --dead-letter-queue missing; queue send jobs a; queue take jobs --reject",
    )?;
    site.until_counts("jobs", 0, 1).await?;
    site.run(
        "queue create jobs.dlq; acl add --user ANONYMOUS --topic jobs --describe --describe-configs
         --alter-configs --alter --create;
         queue alter jobs --delete-config dead.letter.exchange --delete-config dead.letter.routing.key
         --allow-data-loss",
    )?;
    tidelog_tests::wait::until("the refusal", crate::RECOVERY_TIMEOUT, async || {
        let described = site.run("queue describe jobs")?;
        anyhow::ensure!(
            described.contains("created the default target"),
            "{described}"
        );
        Ok(Some(()))
    })
    .await?;
    site.run("acl add --user ANONYMOUS --topic jobs --read")?;
    site.until_counts("jobs.dlq", 1, 0).await
}
