//! Commands and requests that must not erase anything.

use tidelog_client::{ClientConfig, ErrorCode};
use tidelog_ops::erase::{self as orders, Selector};
use tidelog_ops::search::{Criteria, Schemas};

use super::*;

/// Needs the records of [`records::write_people`].
pub async fn plans_and_refusals_change_nothing(cluster: &Cluster) -> Result<()> {
    run(
        cluster,
        "topic create locked _schemas -p 1 -c erase.enable=false",
    )?;
    run(cluster, "produce locked --key c7 locked-value")?;
    run(cluster, "produce people -p 1 --key c11 not-json")?;
    let (people, locked) = (
        rows(cluster, "people").await?,
        rows(cluster, "locked").await?,
    );

    let plan = run(cluster, "topic erase people --key secret-key")?;
    assert_has(&plan, "would erase 4 records in 2 partitions of people");
    for (arguments, reason) in [
        ("people", "the selection is empty"),
        ("people -p 0", "the selection is empty"),
        ("people --key unknown", "no record matches"),
        ("people --key secret-key -p 2", "no partition 2"),
        (
            "people --where customer.name=secret-where",
            "--skip-undecodable",
        ),
        ("__consumer_offsets --offsets 0-", "is internal"),
        ("_schemas --offsets 0-", "is internal"),
        ("locked --key c7", "erase.enable=false"),
    ] {
        assert_fails(
            cluster,
            &format!("topic erase {arguments} --execute"),
            reason,
        )?;
    }
    an_order_beyond_the_end_is_rejected(cluster).await?;

    assert_has(
        &run(cluster, "topic erase people --status")?,
        "no unfinished erasure",
    );
    assert_rows(cluster, "people", &people).await?;
    assert_rows(cluster, "locked", &locked).await
}

/// The command never sends such an order, which would erase the records that arrive next.
async fn an_order_beyond_the_end_is_rejected(cluster: &Cluster) -> Result<()> {
    let (admin, client) = (
        link::admin(cluster).await?,
        ClientConfig::new(&cluster.bootstrap()),
    );
    let (topic, facts) = (
        admin.describe_topic("people").await?,
        orders::check(&admin, "people").await?,
    );
    let criteria = Criteria {
        key: Some(b"secret-key".to_vec()),
        ..Criteria::default()
    };
    let schemas = Schemas::Unavailable("no registry".to_owned());
    let selector = Selector::new((&admin, &client), (&topic, &facts), (criteria, schemas));
    let mut found = selector.find(&|_| {}).await?;
    found.order.parts[1].end += 1;
    let error = orders::order(&admin, &found)
        .await
        .err()
        .context("the order was stored")?;
    ensure!(error.code() == Some(ErrorCode::INVALID_REQUEST), "{error}");
    Ok(())
}
