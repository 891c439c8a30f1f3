//! The management API, the definitions file, and the console's pages for exchanges.

use super::client::{Client, refused};
use super::{cluster, connect, same, scenarios};
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::net::SocketAddr;
use tidelog_client::{Admin, ClientConfig, ScramCredential, ScramHash};
use tidelog_tests::browser::Browser;
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions, wait};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

pub struct Api {
    address: SocketAddr,
    /// Header lines.
    headers: String,
}

impl Api {
    pub fn new(address: SocketAddr, login: &str) -> Api {
        let headers = format!("Authorization: Basic {}\r\n", STANDARD.encode(login));
        Api { address, headers }
    }

    pub fn of(cluster: &Cluster) -> Result<Api> {
        let address = cluster.broker(1).listener("amqp.management.listeners")?;
        Ok(Api::new(address, "guest:guest"))
    }

    /// Sends `METHOD path`, and returns the body if the response has this status.
    pub async fn expect(&self, status: u16, request: &str, body: Value) -> Result<Value> {
        let (method, path) = request.split_once(' ').context("a method")?;
        let body = Some(body).filter(|body| !body.is_null());
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let (address, headers, length) = (self.address, &self.headers, body.len());
        let text = format!(
            "{method} /api/{path} HTTP/1.1\r\nHost: {address}\r\n{headers}Connection: close\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
        stream.write_all(text.as_bytes()).await?;
        stream.read_to_string(&mut response).await?;
        let is_expected = response.starts_with(&format!("HTTP/1.1 {status}"));
        ensure!(is_expected, "{request}: expected {status}: {response}");
        let (_, body) = response.split_once("\r\n\r\n").context("a head")?;
        Ok(serde_json::from_str(body).unwrap_or_default())
    }

    pub async fn status(&self, status: u16, request: &str) -> Result<()> {
        self.expect(status, request, Value::Null).await.map(drop)
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        self.expect(200, &format!("GET {path}"), Value::Null).await
    }
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn the_api_and_the_console_show_and_change_the_catalog() -> Result<()> {
    let cluster = cluster(3).await?;
    scenarios!(&cluster; messages, policies, connections, console, queue_pages)
}

async fn messages(cluster: &Cluster) -> Result<()> {
    let api = Api::of(cluster)?;
    api.status(201, "PUT vhosts/shop").await?;
    api.status(201, "PUT queues/shop/orders").await?;
    api.status(204, "PUT queues/shop/orders").await?;
    let other = json!({"auto_delete": true});
    api.expect(400, "PUT queues/shop/orders", other).await?;
    let bindings = "bindings/shop/e/amq.topic/q/orders";
    let key = json!({"routing_key": "order.*"});
    api.expect(201, &format!("POST {bindings}"), key).await?;
    for (key, is_routed) in [("order.paid", true), ("order.sent", true), ("user", false)] {
        let message = json!({"routing_key": key, "payload": "é", "properties": {"type": "t"}});
        let published = api.expect(200, "POST exchanges/shop/amq.topic/publish", message);
        same(published.await?, json!({"routed": is_routed}))?;
    }
    let get = json!({"count": 1, "ackmode": "ack_requeue_false"});
    let got = api.expect(200, "POST queues/shop/orders/get", get).await?;
    same(&got[0]["payload"], "é")?;
    same(&got[0]["properties"], &json!({"type": "t"}))?;
    let page = api.get("queues/shop?page=1&name=ord&columns=messages,message_stats.publish");
    let counts = json!([{"messages": 1, "message_stats": {"publish": 2}}]);
    same(&page.await?["items"], &counts)?;
    let if_empty = "DELETE queues/shop/orders?if-empty=true";
    api.status(400, if_empty).await?;
    let purge = "DELETE queues/shop/orders/contents";
    api.status(204, purge).await?;
    same(&api.get(bindings).await?[0]["properties_key"], "order.%2A")?;
    let unbind = format!("DELETE {bindings}/order.%252A");
    api.status(204, &unbind).await?;
    api.status(404, &unbind).await?;
    api.status(204, if_empty).await?;
    let address = cluster.broker(2).listener("amqp.listeners")?;
    let mut client = Client::log_in(address, "guest\0guest", "shop", 0).await?;
    api.status(204, "DELETE vhosts/shop").await?;
    refused(client.next().await, "320")?;
    api.status(404, "GET queues/shop").await
}

async fn policies(cluster: &Cluster) -> Result<()> {
    let (api, mut client) = (Api::of(cluster)?, connect(cluster, 2).await?);
    client.declare("short", &[]).await?;
    let policy = |definition| json!({"pattern": "^short$", "definition": definition});
    let put = "PUT policies/%2F/limit";
    let federated = policy(json!({"federation-upstream": "a"}));
    api.expect(400, put, federated).await?;
    let limited = policy(json!({"max-length": 1}));
    api.expect(201, put, limited).await?;
    same(&api.get("queues/%2F/short").await?["policy"], "limit")?;
    client.publish("short", &["old", "new"]).await?;
    client.until_count("short", 1).await?;
    same(client.drain("short").await?, ["new"])
}

async fn connections(cluster: &Cluster) -> Result<()> {
    let (mut api, mut client) = (Api::of(cluster)?, connect(cluster, 3).await?);
    client.declare("watched", &[]).await?;
    client.consume("watched", &[]).await?;
    let queue = api.get("queues/%2F/watched").await?;
    let name = queue["consumer_details"][0]["channel_details"]["connection_name"].as_str();
    let name = name.with_context(|| format!("no consumer in {queue}"))?;
    let mut browser = Browser::new(cluster.broker(2).http);
    browser.get("/ui/connections").await?.has(&["watched"])?;
    let name = name.replace(' ', "%20").replace('>', "%3E");
    let close = format!("DELETE connections/{name}");
    api.status(204, &close).await?;
    refused(client.next().await, "320")?;
    api.headers += "Origin: http://localhost\r\n";
    api.status(403, "PUT vhosts/from-a-page").await
}

async fn console(cluster: &Cluster) -> Result<()> {
    let api = Api::of(cluster)?;
    let file = json!({
        "exchanges": [{"name": "events", "type": "topic"}],
        "queues": [{"name": "<b>paid"}],
        "bindings": [{
            "source": "events", "destination": "<b>paid", "destination_type": "queue",
            "routing_key": "*.paid",
        }],
    });
    api.expect(200, "POST definitions/%2F", file).await?;
    let mut browser = Browser::new(cluster.broker(2).http);
    let list = browser.get("/ui/exchanges?find=even").await?;
    list.has(&["name=events", "topic"])?;
    let queues = browser.get("/ui/queues?find=b%3Epaid").await?;
    queues.has(&[">&#60;b&#62;paid</a>"])?;
    let page = browser.get("/ui/exchange?name=events&key=a.paid").await?;
    page.has(&["<svg", "key *.paid", "The message reaches &#60;b&#62;paid."])?;
    ensure!(!page.text.contains("<b>paid"));
    let page = browser.get("/ui/exchange?name=events&key=a").await?;
    page.has(&["The message reaches no queue."])?;
    typed_headers_and_policies_are_followed(&api, &mut browser).await?;
    cluster.command(&["queue", "create", "tap", "--topic", "flag"])?;
    let page = browser.get("/ui/exchange?name=&key=tap").await?;
    page.has(&["The message reaches no queue."])?;
    same(browser.get("/ui/exchange?name=none").await?.status, 404)
}

async fn typed_headers_and_policies_are_followed(api: &Api, browser: &mut Browser) -> Result<()> {
    let values = [
        ("number", json!(2)),
        ("text", json!("2")),
        ("flag", json!(true)),
    ];
    let bindings = values.clone().map(|(queue, value)| {
        json!({
            "source": "typed", "destination": queue, "destination_type": "queue",
            "routing_key": "", "arguments": {"n": value},
        })
    });
    let file = json!({
        "exchanges": [{"name": "typed", "type": "headers"}],
        "queues": values.map(|(queue, _)| json!({"name": queue})),
        "bindings": bindings,
        "policies": [{
            "name": "rest", "pattern": "^typed$", "apply-to": "exchanges",
            "definition": {"alternate-exchange": "events"},
        }],
    });
    api.expect(200, "POST definitions/%2F", file).await?;
    for (query, reached) in [
        ("name=typed&key=&headers=n%3D2", "number"),
        ("name=typed&key=&headers=n%3D%222%22", "text"),
        ("name=typed&key=&headers=n%3Dtrue", "flag"),
        ("name=typed&key=a.paid", "&#60;b&#62;paid"),
        ("name=&key=flag", "flag"),
    ] {
        let page = browser.get(&format!("/ui/exchange?{query}")).await?;
        page.has(&[&format!("The message reaches {reached}.")])?;
    }
    let page = browser.get("/ui/exchange?name=typed").await?;
    page.has(&[
        "<bdi>n=true</bdi>",
        "<bdi>n=2</bdi>",
        "<bdi>n=&#34;2&#34;</bdi>",
    ])?;
    browser
        .get("/ui/exchanges?find=YPE")
        .await?
        .has(&["name=typed"])
}

async fn queue_pages(cluster: &Cluster) -> Result<()> {
    let mut client = connect(cluster, 1).await?;
    client.declare("shown", &[("x-max-length", "9")]).await?;
    client
        .publish("shown", &["in flight", "next in line"])
        .await?;
    client.prefetch(1, false).await?;
    client.consume("shown", &[]).await?;
    client.delivery().await?;
    let mut browser = Browser::new(cluster.broker(2).http);
    let row = [r#""Workers">1<"#, r#""Waiting">1<"#, r#""In flight">1<"#];
    for (path, parts) in [
        ("/ui/queues?find=shown", row),
        (
            "/ui/queues/shown",
            ["Declared as shown", "1 worker", "a consumer at broker 1"],
        ),
        (
            "/ui/queues/shown/settings",
            ["max.length", ">9<", "this queue"],
        ),
        (
            "/ui/queues/shown/next",
            ["next in line", "shown 0:1", "priorities"],
        ),
    ] {
        let is_shown = async || browser.get(path).await?.has(&parts).map(Some);
        wait::until(path, RECOVERY_TIMEOUT, is_shown).await?;
    }
    same(
        cluster.command(&["queue", "peek", "shown"])?,
        "next in line\n",
    )
}

fn definitions() -> Value {
    let permission = |vhost, write| json!({"user": "bob", "vhost": vhost, "configure": "", "write": write, "read": ".*"});
    json!({
        "rabbit_version": "4.2.5",
        "users": [{"name": "bob", "tags": []}, {"name": "eve", "password_hash": "AA", "tags": []}],
        "vhosts": [{"name": "/"}, {"name": "shop"}, {"name": "bank"}],
        "permissions": [permission("/", ""), permission("shop", "^[a-o]")],
        "parameters": [{"vhost": "shop", "component": "shovel", "name": "move"}],
        "policies": [{
            "vhost": "shop", "name": "ttl", "pattern": "", "definition": {"message-ttl": 60000},
        }],
        "queues": [
            {"vhost": "/", "name": "jobs", "durable": true, "arguments": {}},
            {"vhost": "shop", "name": "orders", "arguments": {"x-queue-type": "quorum"}},
            {"vhost": "bank", "name": "loans"},
        ],
        "exchanges": [{"vhost": "shop", "name": "dice", "type": "x-random"}],
        "bindings": [{
            "vhost": "shop", "source": "amq.fanout", "destination": "orders",
            "destination_type": "queue", "routing_key": "", "arguments": {},
        }],
    })
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn definitions_are_imported_once_and_grant_no_more_than_they_say() -> Result<()> {
    let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let listener = format!("SASL_PLAINTEXT://{address}");
    let settings = [
        ("amqp.management.listeners", &*listener),
        ("authorizer.class.name", authorizer),
        ("super.users", "User:ANONYMOUS;User:ann"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), format!("'{value}'")));
    let cluster = Cluster::start_with(ClusterOptions {
        brokers: 1,
        settings: settings.into(),
        ..ClusterOptions::default()
    })
    .await?;
    let admin = Admin::new(ClientConfig::new(&cluster.bootstrap())).await?;
    for user in ["ann", "bob"] {
        let credential = ScramCredential::new(ScramHash::Sha256);
        admin.set_password(user, "secret", credential).await?;
    }
    let [ann, bob, wrong] = ["ann:secret", "bob:secret", "ann:"].map(|l| Api::new(address, l));
    wrong.status(401, "GET whoami").await?;

    let file = cluster.broker(1).config_path.with_extension("json");
    let text = format!("\u{feff}{:#}\n", definitions());
    std::fs::write(&file, text.replace('\n', "\r\n"))?;
    let (file, url) = (
        file.to_string_lossy(),
        format!("http://ann:secret@{address}"),
    );
    let run = |args: &[&str]| {
        cluster.command(&[&["definitions", "--url", &url], args, &["--allow-partial"]].concat())
    };
    let dry = run(&["import", &file])?;
    for part in [
        "dice",
        "move",
        "^[a-o]",
        "add`: eve",
        "read shop.*",
        "dry run",
        "With --with-access",
    ] {
        ensure!(dry.contains(part), "{part} is not in {dry}");
    }
    ann.status(404, "GET vhosts/shop").await?;
    let import = || -> Result<Value> {
        let report = run(&["import", &file, "--execute", "--json"])?;
        Ok(serde_json::from_str(&report)?)
    };
    let first = import()?;
    same(&first["changed"]["queues"], 3)?;
    same(&first["changed"]["bindings"], 1)?;
    let again = import()?;
    let mut changes = again["changed"].as_object().context("counts")?.values();
    ensure!(changes.all(|count| count == 0), "{again}");
    same(&again["skipped"], &first["skipped"])?;
    let exported: Value = serde_json::from_str(&run(&["export", "--vhost", "shop"])?)?;
    same(&exported["bindings"], &definitions()["bindings"])?;

    let is_allowed = async || bob.get("queues/shop/orders").await.map(Some);
    wait::until("the ACLs", RECOVERY_TIMEOUT, is_allowed).await?;
    let exported = ann.get("definitions").await?;
    let permission = |vhost, read| json!({"user": "bob", "vhost": vhost, "configure": "", "write": "", "read": read});
    let of_default = permission(
        "/",
        r"^(amq\.direct|amq\.fanout|amq\.gen\-.*|amq\.headers|amq\.match|amq\.topic|jobs)$",
    );
    same(
        &exported["permissions"],
        &json!([of_default, permission("shop", ".*")]),
    )?;
    same(
        &exported["users"][1],
        &json!({"name": "bob", "password_hash": "", "tags": []}),
    )?;
    same(&bob.get("definitions").await?["permissions"], &json!([]))?;
    let visible = json!([{"name": "jobs"}, {"name": "orders"}]);
    same(bob.get("queues?columns=name").await?, visible)?;
    bob.status(401, "DELETE queues/bank/loans/contents").await?;
    bob.status(401, "DELETE queues/shop/orders").await?;
    let all = json!({"permissions": [{"user": "bob", "vhost": "bank", "read": ".*"}]});
    let report = bob.expect(200, "POST definitions", all).await?;
    same(&report["grants"], &json!([]))?;
    ann.status(404, "GET users/eve").await
}
