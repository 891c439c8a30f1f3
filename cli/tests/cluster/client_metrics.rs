//! Client metrics (KIP-714): subscriptions, the limits on pushes, and the export of pushed metrics.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse,
    ListConfigResourcesRequest, PushTelemetryRequest,
};
use tidelog_client::{Admin, ClientConfig, ConfigChange, ConfigResource, ConfigSource};
use tidelog_tests::broker::http_get;
use tidelog_tests::wire::Wire;
use tidelog_tests::{Cluster, ClusterOptions};
use uuid::Uuid;

use super::features::field;
use super::protocol::versions_request;

/// Kafka's config source for a subscription's own settings.
const SUBSCRIPTION_SOURCE: ConfigSource = ConfigSource::Other(7);

/// Encodes an OpenTelemetry gauge with the value 3, whose only label is a group ID.
fn gauge(name: &str, group: &str) -> Bytes {
    // Field 6, an eight-byte number.
    let point = [0x31, 3, 0, 0, 0, 0, 0, 0, 0];
    let metric = [field(1, name.as_bytes()), field(5, &field(1, &point))].concat();
    let value = field(2, &field(1, group.as_bytes()));
    let attribute = [field(1, b"group_id"), value].concat();
    let resource = [
        field(1, &field(1, &attribute)),
        field(2, &field(2, &metric)),
    ];
    field(1, &resource.concat()).into()
}

struct Client {
    wire: Wire,
    id: Uuid,
}

impl Client {
    async fn get_subscriptions(&mut self) -> Result<GetTelemetrySubscriptionsResponse> {
        let request = GetTelemetrySubscriptionsRequest::default().with_client_instance_id(self.id);
        self.wire.call(&request, 0).await
    }

    /// Returns the subscription ID and the requested metrics.
    async fn requested_metrics(&mut self) -> Result<(i32, Vec<String>)> {
        let response = self.get_subscriptions().await?;
        ensure!(response.error_code == 0, "{response:?}");
        self.id = response.client_instance_id;
        let metrics = response.requested_metrics.iter();
        Ok((
            response.subscription_id,
            metrics.map(ToString::to_string).collect(),
        ))
    }

    /// Pushes metrics and returns the error code.
    async fn push(&mut self, subscription: i32, metrics: Bytes, is_last: bool) -> Result<i16> {
        let request = PushTelemetryRequest::default()
            .with_client_instance_id(self.id)
            .with_subscription_id(subscription)
            .with_terminating(is_last)
            .with_metrics(metrics);
        Ok(self.wire.call(&request, 0).await?.error_code)
    }
}

async fn advertises_telemetry(wire: &mut Wire) -> Result<bool> {
    let apis = wire.call(&versions_request(), 4).await?.api_keys;
    Ok(apis.iter().any(|api| matches!(api.api_key, 71 | 72)))
}

/// The names of the subscriptions that a broker knows.
pub(super) async fn names(wire: &mut Wire) -> Result<Vec<String>> {
    let listed = wire.call(&ListConfigResourcesRequest::default(), 0).await?;
    ensure!(listed.error_code == 0, "{listed:?}");
    let names = listed.config_resources.iter();
    Ok(names.map(|r| r.resource_name.to_string()).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn subscribed_client_metrics_are_pushed_and_exported() -> Result<()> {
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        ..ClusterOptions::default()
    })
    .await?;
    let broker = cluster.broker(1);
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    let mut client = Client {
        wire: Wire::connect(broker.kafka).await?,
        id: Uuid::nil(),
    };
    ensure!(!advertises_telemetry(&mut client.wire).await?);
    let response = client.get_subscriptions().await?;
    ensure!(!response.client_instance_id.is_nil() && response.requested_metrics.is_empty());
    ensure!(response.push_interval_ms == 300_000 && response.telemetry_max_bytes == 1 << 20);
    ensure!(
        response.accepted_compression_types == [4, 3, 1, 2],
        "{response:?}"
    );
    client.id = response.client_instance_id;
    // Another request is throttled until the subscriptions change.
    let throttled = ResponseError::ThrottlingQuotaExceeded.code();
    ensure!(client.get_subscriptions().await?.error_code == throttled);

    let lags = ConfigResource::ClientMetrics("lags".to_owned());
    let set = |name: &str, value: &str| ConfigChange::Set(name.to_owned(), value.to_owned());
    let short = [set("interval.ms", "99")];
    let rejection = admin.alter_configs(&lags, &short, false);
    let rejection = rejection
        .await
        .err()
        .context("a too short interval was accepted")?
        .to_string();
    ensure!(
        rejection.contains("interval must be between 100"),
        "{rejection}"
    );
    let changes = [
        set("metrics", "org.apache.kafka.consumer."),
        set(
            "match",
            "client_software_name=tidelog-.*,client_id=tidelog-tests",
        ),
    ];
    admin.alter_configs(&lags, &changes, true).await?;
    ensure!(names(&mut client.wire).await?.is_empty());
    admin.alter_configs(&lags, &changes, false).await?;
    ensure!(names(&mut client.wire).await? == ["lags"]);
    ensure!(advertises_telemetry(&mut client.wire).await?);
    ensure!(admin.list_config_resources().await?.contains(&lags));
    let described = admin.describe_configs(&lags).await?;
    let described: Vec<_> = described
        .iter()
        .map(|c| {
            (
                c.name.as_str(),
                c.value.as_deref().unwrap_or_default(),
                c.source,
            )
        })
        .collect();
    ensure!(
        described
            == [
                ("interval.ms", "300000", ConfigSource::Default),
                (
                    "match",
                    "client_software_name=tidelog-.*,client_id=tidelog-tests",
                    SUBSCRIPTION_SOURCE
                ),
                ("metrics", "org.apache.kafka.consumer.", SUBSCRIPTION_SOURCE),
            ],
        "{described:?}"
    );

    let (subscription, metrics) = client.requested_metrics().await?;
    ensure!(metrics == ["org.apache.kafka.consumer."], "{metrics:?}");
    let outdated = client.push(subscription ^ 1, Bytes::new(), false).await?;
    ensure!(outdated == ResponseError::UnknownSubscriptionId.code());
    ensure!(client.requested_metrics().await?.0 == subscription);
    let lag = gauge("org.apache.kafka.consumer.lag", "a \"b\"\\\n} 1");
    ensure!(client.push(subscription, lag.clone(), false).await? == 0);
    ensure!(client.push(subscription, lag.clone(), false).await? == throttled);
    let (_, shown) = http_get(broker.http, "/metrics").await?;
    let lines: Vec<&str> = shown
        .lines()
        .filter(|l| l.contains("consumer_lag") && !l.starts_with("# HELP"))
        .collect();
    ensure!(lines.len() == 2, "{lines:?}");
    ensure!(lines[0] == "# TYPE org_apache_kafka_consumer_lag gauge");
    ensure!(lines[1].starts_with(
        "org_apache_kafka_consumer_lag{client_id=\"tidelog-tests\",client_instance_id=\""
    ));
    ensure!(
        lines[1].ends_with(",group_id=\"a \\\"b\\\"\\\\\\n} 1\"} 3"),
        "{}",
        lines[1]
    );
    ensure!(shown.contains("\ntidelog_telemetry_series 1\n") && shown.ends_with("# EOF\n"));

    // A terminating push is not throttled, and no push may follow it.
    ensure!(client.push(subscription, lag.clone(), true).await? == 0);
    let ended = client.push(subscription, lag, true).await?;
    ensure!(ended == ResponseError::InvalidRequest.code());

    let deletions = ["metrics", "match"].map(|name| ConfigChange::Delete(name.to_owned()));
    admin.alter_configs(&lags, &deletions, false).await?;
    ensure!(names(&mut client.wire).await?.is_empty());
    ensure!(client.requested_metrics().await?.1.is_empty());
    Ok(())
}
