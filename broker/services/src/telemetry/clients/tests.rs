use super::*;
use crate::telemetry::otlp::{Gauge, Metric, MetricsData, NumberDataPoint};
use crate::telemetry::otlp::{ResourceMetrics, ScopeMetrics};
use crate::telemetry::series::Labels;
use crate::telemetry::tests::set;
use bytes::Bytes;

const MAX_BYTES: usize = 100;
const SECOND: Duration = Duration::from_secs(1);

fn origin(client_id: &str) -> Origin {
    Origin {
        client_id: client_id.to_owned(),
        software_name: "test".to_owned(),
        software_version: "1".to_owned(),
        peer: ([127, 0, 0, 1], 9).into(),
    }
}

fn id(number: u128) -> Uuid {
    Uuid::from_u128(1000 + number)
}

fn push(id: Uuid, subscription: &ClientSubscription) -> PushTelemetryRequest {
    PushTelemetryRequest::default()
        .with_client_instance_id(id)
        .with_subscription_id(subscription.subscription_id)
}

/// One series.
fn series() -> Series {
    let point = NumberDataPoint {
        as_int: Some(1),
        ..NumberDataPoint::default()
    };
    let metric = Metric {
        gauge: Some(Gauge {
            data_points: vec![point],
        }),
        ..Metric::default()
    };
    let scope = ScopeMetrics {
        metrics: vec![metric],
    };
    let resource = ResourceMetrics {
        scope_metrics: vec![scope],
        ..ResourceMetrics::default()
    };
    let sent = MetricsData {
        resource_metrics: vec![resource],
    };
    Series::read(&sent, Labels::default(), &Series::default(), 1).series
}

#[test]
fn a_client_gets_the_union_of_its_subscriptions() {
    let mut image = MetadataImage::default();
    let mut clients = Clients::default();
    let now = Instant::now();
    let mut subscription = |image: &MetadataImage, name: &str| {
        clients.update(image);
        clients
            .get_subscription(id(1), &origin(name), now)
            .expect("a change")
    };
    let nothing = subscription(&image, "app-1");
    assert!(nothing.metrics.is_empty());
    assert_eq!(nothing.interval, 300 * SECOND);

    set(&mut image, "metrics/apps", Some("b,a"));
    set(&mut image, "interval.ms/apps", Some("2000"));
    set(
        &mut image,
        "match/apps",
        Some("client_id=app-.*,client_software_name=test"),
    );
    set(&mut image, "metrics/all", Some("c"));
    let both = subscription(&image, "app-1");
    assert_eq!(Vec::from_iter(&both.metrics), ["a", "b", "c"]);
    assert_eq!(both.interval, 2 * SECOND);
    assert_ne!(both.subscription_id, nothing.subscription_id);

    set(&mut image, "metrics/all", Some("c,*"));
    assert_eq!(Vec::from_iter(subscription(&image, "app-1").metrics), ["*"]);
    set(&mut image, "metrics/all", None);
    set(&mut image, "metrics/apps", None);
    set(&mut image, "interval.ms/apps", None);
    set(&mut image, "match/apps", None);
    assert_eq!(
        subscription(&image, "app-1").subscription_id,
        nothing.subscription_id
    );
}

#[test]
fn push_errors_are_reported_in_kafkas_order() {
    let mut image = MetadataImage::default();
    set(&mut image, "metrics/all", Some("*"));
    let mut clients = Clients::default();
    clients.update(&image);
    let mut now = Instant::now();
    let subscription = clients
        .get_subscription(id(1), &origin("a"), now)
        .expect("the first");
    let too_large = push(id(1), &subscription).with_metrics(Bytes::from(vec![0; MAX_BYTES + 1]));
    let codec = too_large.clone().with_compression_type(5);
    let outdated = codec
        .clone()
        .with_subscription_id(subscription.subscription_id ^ 1);
    let nil_id = outdated.clone().with_client_instance_id(Uuid::nil());
    for (push, expected) in [
        (nil_id, ResponseError::InvalidRequest),
        (outdated, ResponseError::UnknownSubscriptionId),
        (codec, ResponseError::UnsupportedCompressionType),
        (too_large, ResponseError::TelemetryTooLarge),
    ] {
        let result = clients.admit(&push, &origin("a"), MAX_BYTES, now);
        assert_eq!(result, Err(expected));
        now += 300 * SECOND;
    }
    let good = push(id(1), &subscription);
    assert_eq!(clients.admit(&good, &origin("a"), MAX_BYTES, now), Ok(()));
    let early = clients.admit(&good, &origin("a"), MAX_BYTES, now);
    assert_eq!(early, Err(ResponseError::ThrottlingQuotaExceeded));
    // The client got its subscription from another broker.
    let moved = Clients::default().admit(&good, &origin("a"), MAX_BYTES, now);
    assert_eq!(moved, Err(ResponseError::UnknownSubscriptionId));
    let mut other = Clients::default();
    other.update(&image);
    assert_eq!(other.admit(&good, &origin("a"), MAX_BYTES, now), Ok(()));
}

#[test]
fn series_expire_after_three_intervals_or_soon_after_a_terminating_push() {
    let mut image = MetadataImage::default();
    set(&mut image, "interval.ms/all", Some("100000"));
    let mut clients = Clients::default();
    clients.update(&image);
    let began = Instant::now();
    for number in [1, 2] {
        let subscription = clients
            .get_subscription(id(number), &origin("a"), began)
            .expect("the first");
        let push = push(id(number), &subscription).with_terminating(number == 2);
        let admitted = clients.admit(&push, &origin("a"), MAX_BYTES, began);
        assert_eq!(admitted, Ok(()));
        clients.store(id(number), series(), began);
    }
    assert_eq!(clients.previous_series(id(1)).1, 1);
    let mut left = |after: Duration| {
        clients.expire(began + after);
        (clients.count(), clients.series_count())
    };
    assert_eq!(left(59 * SECOND), (2, 2));
    assert_eq!(left(60 * SECOND), (2, 1));
    assert_eq!(left(299 * SECOND), (2, 1));
    assert_eq!(left(300 * SECOND), (0, 0));
}

#[test]
fn the_longest_inactive_client_is_evicted() {
    let mut clients = Clients::default();
    let began = Instant::now();
    for number in 0..=MAX_CLIENTS as u32 {
        let now = began + Duration::from_millis(number.into());
        let result = clients.get_subscription(id(number.into()), &origin("a"), now);
        assert!(result.is_ok());
    }
    assert_eq!(clients.count(), MAX_CLIENTS);
    assert!(!clients.by_id.contains_key(&id(0)) && clients.by_id.contains_key(&id(1)));
}
