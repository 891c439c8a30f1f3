//! The checksums, the encryption and the retries of uploads.

use super::*;

/// The input for which catalogs of CRCs list their check values.
const CONTENT: &str = "123456789";
const SHA256_HEADER: &str = "x-amz-checksum-sha256";

/// Writes an object at once and in parts, and reads it.
async fn upload_twice(store: &CloudStore) {
    store.put("key", vec![CONTENT.into()]).await.unwrap();
    let mut upload = store.begin_upload("key").await.unwrap();
    upload.put_part(vec![CONTENT.into()]).await.unwrap();
    upload.complete().await.unwrap();
    assert_eq!(store.get("key", None).await.unwrap(), CONTENT);
}

/// The value of a header in each request so far, or "".
fn headers(server: &Server, name: &str) -> Vec<String> {
    let state = server.state.lock();
    let values = state.requests.iter().map(|head| head.headers.get(name));
    let text = values.map(|value| value.map_or("", |value| value.to_str().unwrap()));
    text.map(str::to_owned).collect()
}

#[tokio::test]
async fn objects_and_parts_carry_their_checksum() {
    for (checksum, algorithm, value) in [
        (Checksum::Crc64Nvme, "CRC64NVME", "rosUhgp5mIg="),
        (
            Checksum::Sha256,
            "SHA256",
            "FeKw08M4keuw8e9gnsQZQgwg4yDOlMZfvIwzEkSOsiU=",
        ),
    ] {
        let server = Server::start(None).await;
        let config = S3Config {
            checksum,
            ..config(&server.origin)
        };
        upload_twice(&open(&config).unwrap()).await;
        let name = format!("x-amz-checksum-{}", algorithm.to_lowercase());
        assert_eq!(headers(&server, &name), [value, "", value, "", ""]);
        assert_eq!(headers(&server, "x-amz-checksum-algorithm")[1], algorithm);
    }
}

#[tokio::test]
async fn only_the_automatic_checksum_yields_to_a_server_that_rejects_it() {
    for (checksum, expected) in [
        (Checksum::Sha256IfSupported, [true, false, false, true]),
        (Checksum::Sha256, [true; 4]),
    ] {
        let server = Server::start(None).await;
        let config = S3Config {
            checksum,
            ..config(&server.origin)
        };
        let store = open(&config).unwrap();
        // The second rejection is that of a bucket with Object Lock.
        for (status, code) in [(501, "NotImplemented"), (400, "InvalidRequest")] {
            server.script(Script::Respond(status, format!("<Code>{code}</Code>")), 1);
            store.put("key", vec![CONTENT.into()]).await.unwrap_err();
            store.put("key", vec![CONTENT.into()]).await.unwrap();
        }
        let sent = headers(&server, SHA256_HEADER);
        assert_eq!(
            Vec::from_iter(sent.iter().map(|value| !value.is_empty())),
            expected
        );
    }
}

/// Amazon S3 rejects the headers in a request for a part, and in a read.
#[tokio::test]
async fn the_kms_key_is_named_only_when_an_object_is_begun() {
    let server = Server::start(None).await;
    let mut config = config(&server.origin);
    config.kms_key_id = Some("alias/logs".to_owned());
    let store = open(&config).unwrap();
    upload_twice(&store).await;
    for (name, value) in [
        ("x-amz-server-side-encryption", "aws:kms"),
        ("x-amz-server-side-encryption-aws-kms-key-id", "alias/logs"),
    ] {
        assert_eq!(headers(&server, name), [value, value, "", "", ""]);
    }
    server.script(
        Script::Respond(400, "<Code>KMS.DisabledException</Code>".into()),
        1,
    );
    assert!(
        read_failure(&store)
            .await
            .contains("remote.storage.kms.key.id")
    );
}

#[tokio::test]
async fn a_throttled_part_is_sent_again_without_the_earlier_ones() {
    let server = Server::start(None).await;
    let timeouts = Timeouts {
        backoff: Duration::from_micros(10),
        ..Timeouts::DEFAULT
    };
    let store = open_with(&config(&server.origin), timeouts);
    let slow_down = Script::Respond(503, "<Code>SlowDown</Code>".to_owned());
    let first = Bytes::from(vec![7; crate::PART_BYTES_MIN]);
    let mut upload = store.begin_upload("key").await.unwrap();
    upload.put_part(vec![first.clone()]).await.unwrap();
    server.script(slow_down.clone(), 9);
    server.script(
        Script::Respond(400, "<Code>RequestTimeout</Code>".into()),
        1,
    );
    upload.put_part(vec![CONTENT.into()]).await.unwrap();
    server.script(slow_down.clone(), 10);
    upload.complete().await.unwrap();
    assert!(server.objects.take("key").unwrap() == [&first[..], CONTENT.as_bytes()].concat());
    assert_eq!(server.state.lock().requests.len(), 2 + 11 + 11);

    let mut upload = store.begin_upload("key").await.unwrap();
    server.script(slow_down, 11);
    let error = upload.put_part(vec![CONTENT.into()]).await.unwrap_err();
    assert!(error.to_string().ends_with("(SlowDown)"), "{error}");
}
