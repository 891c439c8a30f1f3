//! Requests through `remote.storage.proxy`.

use super::*;
use crate::config::ProxyUrl;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// The header for the user `ann` with the password `p@ss`.
const AUTHORIZATION: &str = "Basic YW5uOnBAc3M=";

fn with_password(origin: &str, password: &str) -> Option<ProxyUrl> {
    Some(ProxyUrl(
        origin.replace("://", &format!("://ann:{password}@")),
    ))
}

/// Starts a proxy that requires [`AUTHORIZATION`], and tunnels only to `server`. Returns its origin.
async fn start_tunnel(server: &Server) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let origin = format!("http://{}", listener.local_addr().unwrap());
    let target = server.origin.trim_start_matches("https://").to_owned();
    let serve = |client: TcpStream, target: String| async move {
        let (mut client, mut head) = (BufReader::new(client), String::new());
        while client.read_line(&mut head).await? > "\r\n".len() {}
        if !head.starts_with(&format!("CONNECT {target} ")) || !head.contains(AUTHORIZATION) {
            return client.write_all(b"HTTP/1.1 407 Denied\r\n\r\n").await;
        }
        let mut server = TcpStream::connect(target).await?;
        client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        tokio::io::copy_bidirectional(&mut client, &mut server)
            .await
            .map(drop)
    };
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(serve(client, target.clone()));
        }
    });
    origin
}

#[tokio::test]
async fn the_proxy_forwards_requests_for_an_http_server() {
    // The second server responds in place of the first.
    let (server, proxy) = (Server::start(None).await, Server::start(None).await);
    let mut config = config(&server.origin);
    config.network.proxy = with_password(&proxy.origin, "p%40ss");
    let store = open(&config).unwrap();
    store.put("key", vec!["a".into()]).await.unwrap();
    let target = proxy.state.lock().requests[0].uri.to_string();
    assert_eq!(target, format!("{}/{BUCKET}/key", server.origin));
    assert_eq!(proxy.last_header("proxy-authorization"), AUTHORIZATION);
    assert_eq!(server.state.lock().connections, 0);
    proxy.script(Script::Respond(407, String::new()), 1);
    assert!(read_failure(&store).await.ends_with("remote.storage.proxy"));
}

#[tokio::test]
async fn an_https_server_is_reached_through_a_tunnel() {
    let ca = TestCa::new("ca").unwrap();
    let (server, ca_file) = (start_with_tls(&ca).await, write_ca(&ca));
    let proxy = start_tunnel(&server).await;
    let mut config = config(&server.origin);
    config.network.ca_file = Some(ca_file.path().to_owned());

    config.network.proxy = with_password(&proxy, "wrong");
    let reason = read_failure(&open(&config).unwrap()).await;
    assert!(reason.contains(&format!("proxy {proxy}")), "{reason}");
    assert!(!reason.contains("wrong"), "{reason}");
    assert_eq!(server.state.lock().connections, 0);

    config.network.proxy = with_password(&proxy, "p%40ss");
    let store = open(&config).unwrap();
    store.put("key", vec!["a".into()]).await.unwrap();
    let state = server.state.lock();
    assert!(
        !state.requests[0]
            .headers
            .contains_key("proxy-authorization")
    );
}
