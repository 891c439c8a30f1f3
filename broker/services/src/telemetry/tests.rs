use super::series::tests::JAVA_PAYLOAD;
use super::*;
use tidelog_broker_metadata::metadata::client_metrics::PSEUDO_BROKER;
use tidelog_broker_metadata::metadata::command::{AlterConfigs, Command, ConfigChange, Envelope};
use tidelog_broker_metadata::metadata::state_machine::apply;

/// Pushes `bytes` from a subscribed client. Returns the result and the rendered metrics.
async fn push(codec: Compression, bytes: &[u8]) -> (Result<(), ResponseError>, String) {
    let mut image = MetadataImage::default();
    set(&mut image, "metrics/all", Some("*"));
    let metadata = Arc::new(ArcSwap::from_pointee(image));
    let telemetry = Telemetry::new(&BrokerConfig::default(), metadata);
    let origin = Origin {
        client_id: "c".to_owned(),
        software_name: String::new(),
        software_version: String::new(),
        peer: ([127, 0, 0, 1], 9).into(),
    };
    let id = Uuid::from_u128(77);
    let subscription = telemetry.subscription(id, &origin).expect("the first");
    let compressed = codec.compress(bytes, Vec::new()).expect("compressed");
    let request = PushTelemetryRequest::default()
        .with_client_instance_id(id)
        .with_subscription_id(subscription.subscription_id)
        .with_compression_type(codec.id() as i8)
        .with_metrics(compressed.into());
    let result = telemetry.push(&request, &origin).await;
    let mut scrape = Scrape::default();
    telemetry.collect(&mut scrape);
    (result, series::tests::text_of(scrape))
}

#[tokio::test]
async fn pushes_are_decoded_with_every_codec_up_to_the_size_limit() {
    for codec in Compression::ALL {
        let (result, rendered) = push(codec, &series::tests::bytes_of(JAVA_PAYLOAD)).await;
        assert_eq!(result, Ok(()), "{codec}");
        let line = "record_send_total{client_id=\"c\",\
            client_instance_id=\"AAAAAAAAAAAAAAAAAAAATQ\",client_rack=\"b\"} 12\n";
        assert!(rendered.contains(line), "{codec}: {rendered}");
        let (result, rendered) = push(codec, b"no metrics").await;
        assert_eq!(result, Err(ResponseError::InvalidRecord), "{codec}");
        assert_eq!(rendered, "");
        // With any codec, only the decompressed size exceeds the limit.
        let (result, _) = push(codec, &vec![0; (1 << 20) + 1]).await;
        assert_eq!(result, Err(ResponseError::TelemetryTooLarge), "{codec}");
    }
}

/// Sets or deletes the setting of a subscription. `key` has the form `SETTING/SUBSCRIPTION`.
pub fn set(image: &mut MetadataImage, key: &str, value: Option<&str>) {
    let command = Command::AlterConfigs(AlterConfigs {
        topic: None,
        broker: Some(PSEUDO_BROKER.0),
        changes: vec![ConfigChange {
            name: key.to_owned(),
            value: value.map(str::to_owned),
        }],
    });
    assert_eq!(apply(image, Envelope::of(command)).refusal, 0);
}
