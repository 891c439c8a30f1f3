//! Links to a source that demands a client certificate or an OAuth token, with only the permissions that
//! the guides list.

use super::*;
use crate::rest::receiver::Receiver;
use axum::response::IntoResponse as _;
use serde_json::json;
use std::fs;
use tidelog_test_certificates::TestCa;
use tidelog_tests::cluster::free_port;

/// Has the keys of an identity provider, and a token of the user `ann`.
const OAUTH_FIXTURE: &str =
    include_str!("../../../../broker/cluster/src/security/oauth/known.json");

/// Restarts the cluster's only broker with further settings, which replace those of the same names.
pub(super) async fn reconfigure(cluster: &mut Cluster, settings: &[(&str, String)]) -> Result<()> {
    cluster.broker_mut(1).kill()?;
    let path = &cluster.broker(1).config_path;
    let is_kept = |line: &&str| {
        !settings
            .iter()
            .any(|(name, _)| line.starts_with(&format!("{name} =")))
    };
    let mut lines = Vec::from_iter(
        fs::read_to_string(path)?
            .lines()
            .filter(is_kept)
            .map(str::to_owned),
    );
    lines.extend(
        settings
            .iter()
            .map(|(name, value)| format!("{name} = {value:?}")),
    );
    fs::write(path, lines.join("\n"))?;
    cluster.restart(1).await
}

/// Issues the token only to the client `link` with the secret `secret`.
async fn identity_provider() -> Result<Receiver> {
    Receiver::start(|request| {
        let fixture: Value = serde_json::from_str(OAUTH_FIXTURE).ok()?;
        let token = json!({"access_token": fixture["tokens"]["RS256"], "expires_in": 3600});
        Some(match request["authorization"] == "Basic bGluazpzZWNyZXQ=" {
            true => token.to_string().into_response(),
            false => axum::http::StatusCode::UNAUTHORIZED.into_response(),
        })
    })
    .await
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn a_link_authenticates_with_a_client_certificate_or_an_oauth_token() -> Result<()> {
    let [mut source, mut standby, mut mirror] =
        Cluster::start_linked([1, 1, 1].map(brokers)).await?;
    let (dir, ca, provider) = (
        tempfile::tempdir()?,
        TestCa::new("CA")?,
        identity_provider().await?,
    );
    let file = |name: &str, text: &str| {
        let path = dir.path().join(name);
        fs::write(&path, text).map(|()| path.display().to_string())
    };
    let [tls, sasl] = [free_port()?, free_port()?].map(|port| format!("127.0.0.1:{port}"));
    let (plain, authority) = (source.broker(1).kafka, file("ca.pem", &ca.pem())?);
    let keys = serde_json::from_str::<Value>(OAUTH_FIXTURE)?["jwks"].to_string();
    let text = str::to_owned;
    let settings = [
        (
            "listeners",
            format!("PLAINTEXT://{plain},SSL://{tls},SASL_PLAINTEXT://{sasl}"),
        ),
        ("ssl.keystore.type", text("PEM")),
        (
            "ssl.keystore.location",
            file("broker.pem", &ca.certify("broker")?.keystore())?,
        ),
        ("ssl.truststore.type", text("PEM")),
        ("ssl.truststore.location", authority.clone()),
        ("ssl.client.auth", text("required")),
        ("sasl.enabled.mechanisms", text("OAUTHBEARER")),
        ("sasl.oauthbearer.allow.unverified.issuer", text("true")),
        (
            "sasl.oauthbearer.jwks.endpoint.url",
            format!("file://{}", file("keys.json", &keys)?),
        ),
        (
            "authorizer.class.name",
            text("org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ),
        ("super.users", text("User:ANONYMOUS")),
    ];
    reconfigure(&mut source, &settings).await?;
    topics::create(&source, "t", 1, 1).await?;
    assert_eq!(write(&source, "t", record(7, 0)).await?, Ok(0));
    for user in ["CN=link,O=Tests", "ann"] {
        for permission in [
            "--topic * --read --describe-configs",
            "--group * --describe",
            "--cluster --describe",
        ] {
            run(&source, &format!("acl add --user {user} {permission}"))?;
        }
    }

    let mut profiles = Vec::new();
    for profile in ["certified", "anonymous"] {
        let settings = [
            ("bootstrap.servers", tls.clone()),
            ("security.protocol", text("SSL")),
            ("ssl.truststore.type", text("PEM")),
            ("ssl.truststore.location", authority.clone()),
        ];
        profiles
            .extend(settings.map(|(name, value)| (format!("link.source.{profile}.{name}"), value)));
    }
    let keystore = file("link.pem", &ca.certify("link")?.keystore())?;
    profiles.push((text("link.source.certified.ssl.keystore.type"), text("PEM")));
    profiles.push((
        text("link.source.certified.ssl.keystore.location"),
        keystore,
    ));
    for (profile, secret) in [("token", "secret"), ("wrong", "guess")] {
        let settings = [
            ("bootstrap.servers", sasl.clone()),
            ("security.protocol", text("SASL_PLAINTEXT")),
            ("sasl.mechanism", text("OAUTHBEARER")),
            ("sasl.oauthbearer.token.endpoint.url", provider.url.clone()),
            (
                "sasl.oauthbearer.client.credentials.client.id",
                text("link"),
            ),
            (
                "sasl.oauthbearer.client.credentials.client.secret",
                text(secret),
            ),
        ];
        profiles
            .extend(settings.map(|(name, value)| (format!("link.source.{profile}.{name}"), value)));
    }
    let profiles = Vec::from_iter(
        profiles
            .iter()
            .map(|(name, value)| (&**name, value.clone())),
    );
    for cluster in [&mut standby, &mut mirror] {
        reconfigure(cluster, &profiles).await?;
    }

    assert_fails(
        &mirror,
        "link create l --source wrong --topics t",
        "cannot reach source",
    )?;
    run(
        &mirror,
        "link create l --source token --topics t --groups .*",
    )?;
    assert_eq!(wait_until_complete(&mirror).await?["equal_offsets"], 1);

    assert_fails(
        &standby,
        "link create l --source anonymous --topics t",
        "cannot reach source",
    )?;
    // The state of a whole cluster includes credentials.
    assert_fails(
        &standby,
        "link create l --source certified --everything",
        "has Alter",
    )?;
    run(&source, "acl add --user CN=link,O=Tests --cluster --alter")?;
    run(
        &standby,
        "link create l --source certified --everything --skip-acls",
    )?;
    let (is_complete, check) = report(&standby, "link check l --skip-acls")?;
    ensure!(is_complete && check["equal_offsets"] == 1, "{check}");
    run(&standby, "link promote l --skip-acls")?;
    assert_eq!(write(&standby, "t", record(7, 0)).await?, Ok(1));
    Ok(())
}
