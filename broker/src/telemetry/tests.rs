use super::series::tests::OF_JAVA;
use super::*;
use crate::metadata::client_metrics::tests::set;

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
    let wanted = telemetry.ask(id, &origin).expect("the first");
    let packed = codec.compress(bytes, Vec::new()).expect("compressed");
    let request = PushTelemetryRequest::default()
        .with_client_instance_id(id)
        .with_subscription_id(wanted.subscription_id)
        .with_compression_type(codec.id() as i8)
        .with_metrics(packed.into());
    let told = telemetry.push(&request, &origin).await;
    let mut shown = String::new();
    telemetry.render(&mut shown);
    (told, shown)
}

#[tokio::test]
async fn what_is_sent_is_read_in_every_codec_and_within_bounds() {
    for codec in Compression::ALL {
        let (told, shown) = push(codec, &series::tests::bytes_of(OF_JAVA)).await;
        assert_eq!(told, Ok(()), "{codec}");
        let line = "record_send_total{client_id=\"c\",\
            client_instance_id=\"AAAAAAAAAAAAAAAAAAAATQ\",client_rack=\"b\"} 12.0\n";
        assert!(shown.contains(line), "{codec}: {shown}");
        let (told, shown) = push(codec, b"no metrics").await;
        assert_eq!(told, Err(ResponseError::InvalidRecord), "{codec}");
        assert_eq!(shown, "");
        // With any codec, only the decompressed size exceeds the limit.
        let (told, _) = push(codec, &vec![0; (1 << 20) + 1]).await;
        assert_eq!(told, Err(ResponseError::TelemetryTooLarge), "{codec}");
    }
}
