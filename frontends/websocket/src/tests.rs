use crate::frame::{self, Decoder};
use crate::{Endpoint, accept, handshake};
use proptest::collection::vec;
use proptest::prelude::*;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

#[path = "../../../tests/fuzz/checks/websocket.rs"]
mod websocket;

const ENDPOINT: Endpoint = Endpoint {
    paths: &["/ws"],
    subprotocols: &["new", "old"],
    has_text: true,
};
/// The key is that of RFC 6455's example.
const REQUEST: &str = "GET /ws?a=b HTTP/1.1\r\nupgrade: WebSocket\r\nConnection: keep-alive, Upgrade\r\n\
    Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\
    Sec-WebSocket-Protocol: old, new\r\n\r\n";

fn masked(first: u8, payload: &[u8]) -> Vec<u8> {
    let (mut bytes, mask) = (Vec::new(), [3, 141, 59, 26]);
    frame::encode(0, payload, &mut bytes);
    bytes.truncate(bytes.len() - payload.len());
    bytes[0] = first;
    bytes[1] |= 0x80;
    bytes.extend(mask);
    bytes.extend(
        payload
            .iter()
            .zip(mask.iter().cycle())
            .map(|(byte, mask)| byte ^ mask),
    );
    bytes
}

#[tokio::test]
async fn a_connection_carries_messages_and_responds_to_control_frames() {
    let (mut client, server) = tokio::io::duplex(4096);
    let sent = [
        REQUEST.into(),
        masked(0x01, b"he"),
        masked(0x89, b"?"),
        masked(0x80, b"llo"),
        masked(0x88, b""),
    ];
    client.write_all(&sent.concat()).await.unwrap();
    let (input, output) = tokio::io::split(server);
    let mut server = accept(Box::new(input), Box::new(output), &ENDPOINT, "")
        .await
        .unwrap();
    let mut text = String::new();
    server.reader.read_to_string(&mut text).await.unwrap();
    assert_eq!((&*text, server.subprotocol), ("hello", Some("new")));
    server.writer.write_all(b"a").await.unwrap();
    server.writer.write_all(b"\xff").await.unwrap();
    server.writer.shutdown().await.unwrap();
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert!(
        String::from_utf8_lossy(&received).contains("Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n")
    );
    assert!(received.ends_with(b"\r\n\r\n\x8a\x01?\x81\x01a\x82\x01\xff\x88\x02\x03\xe8"));
}

#[tokio::test]
async fn a_large_message_is_copied_in_pieces_and_arrives_as_one_frame() {
    let (mut client, server) = tokio::io::duplex(4 << 20);
    client.write_all(REQUEST.as_bytes()).await.unwrap();
    let (input, output) = tokio::io::split(server);
    let mut server = accept(Box::new(input), Box::new(output), &ENDPOINT, "")
        .await
        .unwrap();
    let message = vec![b'm'; 1 << 20];
    let copied = server.writer.write(&message).await.unwrap();
    assert_eq!(copied, 32 << 10);

    // The pong must wait for the end of the frame.
    let sent = [masked(0x89, b"?"), masked(0x81, b"x")].concat();
    client.write_all(&sent).await.unwrap();
    assert_eq!(server.reader.read_u8().await.unwrap(), b'x');
    server.writer.write_all(&message[copied..]).await.unwrap();
    server.writer.flush().await.unwrap();
    server.writer.shutdown().await.unwrap();

    let mut expected = b"\r\n\r\n".to_vec();
    frame::encode(frame::TEXT, &message, &mut expected);
    expected.extend(b"\x8a\x01?\x88\x02\x03\xe8");
    let mut received = Vec::new();
    client.read_to_end(&mut received).await.unwrap();
    assert!(received.ends_with(&expected));
}

#[test]
fn other_requests_get_an_http_error() {
    for (from, to, status) in [
        ("/ws", "/", "404"),
        ("GET", "PUT", "426"),
        ("13", "8", "426"),
        ("dGhl", "", "400"),
        ("old, new", "other", "400"),
        ("\r\n\r\n", "", "400"),
    ] {
        let refusal = handshake::respond(REQUEST.replace(from, to).as_bytes(), &ENDPOINT, "");
        assert_eq!(&refusal.unwrap_err()[9..12], status, "{from}");
    }
}

#[test]
fn invalid_frames_close_the_connection() {
    for (mut bytes, status) in [
        (b"\x82\x01a".to_vec(), 1002),
        (masked(0xc2, b"a"), 1002),
        (masked(0x80, b"a"), 1002),
        (masked(0x09, b"a"), 1002),
        (masked(0x89, &[0; 126]), 1002),
        ([masked(0x02, b""), masked(0x82, b"a")].concat(), 1002),
        (masked(0x81, b"a"), 1003),
    ] {
        let mut decoder = Decoder::new(false);
        assert_eq!(
            (decoder.decode(&mut bytes), decoder.closed),
            (0, Some(status))
        );
    }
}

proptest! {
    #[test]
    fn corrupt_frames_decode_alike_in_any_division(at: prop::sample::Index, byte: u8) {
        let mut bytes = [masked(0x02, b"ab"), masked(0x89, b"c"), masked(0x80, b"d")].concat();
        *at.get_mut(&mut bytes) = byte;
        websocket::run(&bytes);
    }

    #[test]
    fn payloads_survive_any_division_of_the_stream(
        lengths in vec(prop_oneof![30 => 0..200_usize, 1 => 65_534..65_538_usize], 0..5),
        step in 1..300_usize,
    ) {
        let payloads: Vec<Vec<u8>> = lengths.iter().map(|n| (0..*n).map(|i| i as u8).collect()).collect();
        let frames = payloads.iter().flat_map(|payload| [masked(0x82, payload), masked(0x8a, b"pong")]);
        let (mut decoder, mut decoded) = (Decoder::new(false), Vec::new());
        for chunk in frames.flatten().collect::<Vec<u8>>().chunks_mut(step) {
            let length = decoder.decode(chunk);
            decoded.extend_from_slice(&chunk[..length]);
        }
        prop_assert_eq!((decoded, decoder.closed), (payloads.concat(), None));
    }
}
