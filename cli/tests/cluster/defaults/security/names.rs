//! The names of topics reach only callers who may see them.

use super::{AUTHORIZER, PROXIED, cluster, get, is_ok, run};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Result, ensure};
use tidelog_client::{Admin, ClientConfig, ScramCredential, ScramHash};
use tidelog_tests::browser::Browser;
use tidelog_tests::cluster::free_port;
use tidelog_tests::wait;

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_notes_of_an_outage_name_no_hidden_topic() -> Result<()> {
    let mut cluster = cluster(3, &[AUTHORIZER, ("super.users", "User:ANONYMOUS")]).await?;
    run(
        &cluster,
        "topic create payroll --partitions 3 --replication-factor 1",
    )?;
    run(&cluster, "acl add --user ann --cluster --describe")?;
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    let credential = ScramCredential::new(ScramHash::Sha256);
    admin.set_password("ann", "secret", credential).await?;
    cluster.broker_mut(3).kill()?;

    let http = cluster.broker(1).http;
    let mut ann = Browser::new(http);
    let shown = wait::until("the notes of the outage", RECOVERY_TIMEOUT, async || {
        ann.post("/ui/login", "name=ann&password=secret&next=/ui/")
            .await?;
        let pages = [
            ann.get("/ui/").await?.text,
            ann.get("/ui/brokers/2").await?.text,
            get(http, "/readyz", PROXIED).await?,
        ];
        let has_notes = pages
            .iter()
            .all(|page| page.contains("partitions without a leader"));
        Ok((has_notes && pages[0].contains("Log out")).then_some(pages))
    })
    .await?;
    for page in shown {
        ensure!(!page.contains("payroll"), "{page}");
    }
    Browser::new(http)
        .get("/ui/brokers/2")
        .await?
        .has(&["payroll-"])?;
    ensure!(get(http, "/readyz", "").await?.contains("payroll-"));
    Ok(())
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_request_through_a_local_proxy_is_not_local() -> Result<()> {
    let amqp = format!("SASL_PLAINTEXT://127.0.0.1:{}", free_port()?);
    let cluster = cluster(1, &[("amqp.listeners", &amqp)]).await?;
    let http = cluster.broker(1).http;
    run(&cluster, "queue create payroll")?;
    run(&cluster, "produce payroll salary")?;
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    let credential = ScramCredential::new(ScramHash::Sha256);
    admin.set_password("ann", "secret", credential).await?;

    ensure!(is_ok(&get(http, "/ui/topics", "").await?));
    for header in [
        PROXIED,
        "Forwarded: for=127.0.0.1\r\n",
        "X-Real-IP: 127.0.0.1\r\n",
    ] {
        let page = get(http, "/ui/topics", header).await?;
        ensure!(page.contains("/ui/login") && !is_ok(&page), "{page}");
    }
    // The proxy ends TLS, so a password may follow over loopback.
    let form = "name=ann&password=secret&next=/ui/";
    let login = format!(
        "POST /ui/login HTTP/1.1\r\nHost: {http}\r\nOrigin: http://{http}\r\n{PROXIED}\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{form}",
        form.len()
    );
    let response = String::from_utf8(super::exchange(http, login.as_bytes(), &[]).await?)?;
    ensure!(response.contains("set-cookie"), "{response}");

    let named = wait::until("a metric of the queue", RECOVERY_TIMEOUT, async || {
        let page = get(http, "/metrics", "").await?;
        let line = page.lines().find(|line| line.contains("\"payroll\""));
        Ok(line.and_then(|line| Some(line.split_once('{')?.0.to_owned())))
    })
    .await?;
    let page = get(http, "/metrics", PROXIED).await?;
    ensure!(!page.contains("payroll"), "{page}");
    ensure!(page.contains(&format!("\n{named}")), "{named}: {page}");
    Ok(())
}
