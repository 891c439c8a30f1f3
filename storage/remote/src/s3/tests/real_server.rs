//! The store against the server that `tests/with-s3` starts, which verifies signatures and checksums.

use super::*;

#[tokio::test]
#[ignore = "needs tests/with-s3; run by .ci/full s3"]
async fn the_store_conforms_on_a_real_server_with_each_checksum() {
    let port: u16 = std::env::var("TIDELOG_TEST_S3_PORT")
        .unwrap()
        .parse()
        .unwrap();
    for checksum in [Checksum::Crc64Nvme, Checksum::Sha256, Checksum::None] {
        let config = S3Config {
            prefix: format!("{checksum:?}-{}", uuid::Uuid::new_v4()),
            region: "us-east-1".to_owned(),
            checksum,
            ..config(&format!("http://127.0.0.1:{port}"))
        };
        let store = open(&config).unwrap();
        crate::tests::check_contract(&store).await;
    }
}
