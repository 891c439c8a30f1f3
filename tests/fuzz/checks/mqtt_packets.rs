//! Decodes bytes as MQTT packets of every version. What decodes must survive a round trip.

use crate::codec::{Version, decode};
use bytes::BytesMut;

pub fn run(data: &[u8]) {
    for version in [Version::V31, Version::V311, Version::V5] {
        let mut input = BytesMut::from(data);
        while let Ok(Some(packet)) = decode(&mut input, version, 1 << 20) {
            let mut bytes = Vec::new();
            packet.encode(version, &mut bytes);
            let again = decode(&mut BytesMut::from(&bytes[..]), version, usize::MAX);
            assert_eq!(again, Ok(Some(packet)));
        }
    }
}
