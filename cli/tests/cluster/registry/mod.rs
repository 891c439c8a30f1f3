//! The schema registry, through its REST API.

mod access;
mod api;
mod failover;
mod guide;
mod migration;
mod validation;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::net::SocketAddr;
use tidelog_tests::Cluster;
use tidelog_tests::cluster::ClusterOptions;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// Starts `brokers` brokers with the registry.
pub async fn cluster(brokers: i32) -> Result<Cluster> {
    cluster_with(brokers, &[]).await
}

async fn cluster_with(brokers: i32, settings: &[(&str, &str)]) -> Result<Cluster> {
    let settings = [&[("schema.registry.enable", "true")], settings].concat();
    let settings = settings.iter().map(|&(n, v)| (n.to_owned(), v.to_owned()));
    Cluster::start_with(ClusterOptions {
        brokers,
        settings: settings.collect(),
        ..ClusterOptions::default()
    })
    .await
}

/// A plain HTTP client of one broker's registry.
#[derive(Clone)]
pub struct Registry {
    address: SocketAddr,
    headers: Vec<(&'static str, String)>,
}

impl Registry {
    pub fn at(address: SocketAddr) -> Registry {
        let headers = vec![
            ("Host", address.to_string()),
            ("Content-Type", "application/json".to_owned()),
        ];
        Registry { address, headers }
    }

    pub fn of(cluster: &Cluster, broker: i32) -> Registry {
        Registry::at(cluster.broker(broker).http)
    }

    pub fn with_header(&self, name: &'static str, value: &str) -> Registry {
        let mut registry = self.clone();
        registry.headers.retain(|(other, _)| *other != name);
        registry.headers.push((name, value.to_owned()));
        registry
    }

    /// Sends `METHOD PATH`, and returns the head and the body of the response.
    async fn exchange(&self, line: &str, body: &str) -> Result<(String, String)> {
        let mut request = format!("{line} HTTP/1.1\r\nConnection: close\r\n");
        for (name, value) in &self.headers {
            request += &format!("{name}: {value}\r\n");
        }
        request += &format!("Content-Length: {}\r\n\r\n{body}", body.len());
        let mut stream = TcpStream::connect(self.address).await?;
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        let (head, body) = response.split_once("\r\n\r\n").context("an HTTP head")?;
        Ok((head.to_owned(), body.to_owned()))
    }

    /// Returns the status and the body. A `body` of null is none.
    async fn send(&self, line: &str, body: &Value) -> Result<(u16, Value)> {
        let text = body.is_object().then(|| body.to_string());
        let (head, body) = self.exchange(line, &text.unwrap_or_default()).await?;
        let status = head.split(' ').nth(1).context("a status")?.parse()?;
        Ok((status, serde_json::from_str(&body).context(body)?))
    }

    /// The body of a request that must succeed.
    pub async fn call(&self, line: &str, body: &Value) -> Result<Value> {
        let (status, body) = self.send(line, body).await?;
        ensure!(status == 200, "{line}: {body}");
        Ok(body)
    }

    pub async fn get(&self, path: &str) -> Result<Value> {
        self.call(&format!("GET {path}"), &Value::Null).await
    }

    async fn delete(&self, path: &str) -> Result<Value> {
        self.call(&format!("DELETE {path}"), &Value::Null).await
    }

    /// The message of a request that must fail with `code`.
    pub async fn fails(&self, line: &str, body: &Value, code: u64) -> Result<String> {
        let (status, body) = self.send(line, body).await?;
        ensure!(body["error_code"] == code, "{line}: {body}, not {code}");
        ensure!(code.to_string().starts_with(&status.to_string()), "{line}");
        Ok(body["message"].as_str().context("a message")?.to_owned())
    }

    /// Registers a schema, and returns its id.
    pub async fn register(&self, subject: &str, body: &Value) -> Result<i64> {
        let line = format!("POST /subjects/{subject}/versions");
        let registered = self.call(&line, body).await?;
        registered["id"].as_i64().context("an id")
    }
}

/// The request body for an Avro record whose `fields` are ints with defaults.
pub fn avro(name: &str, fields: &[&str]) -> Value {
    let field = |name: &&str| format!(r#"{{"name":"{name}","type":"int","default":0}}"#);
    let fields = fields.iter().map(field).collect::<Vec<_>>().join(",");
    json!({"schema": format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)})
}

/// `body` with one more field.
fn with(mut body: Value, name: &str, value: Value) -> Value {
    body[name] = value;
    body
}

/// An Avro record that uses the type `name` from version 1 of `subject`.
fn referencing(name: &str, subject: &str) -> Value {
    let field = json!({"name": "inner", "type": name});
    let schema = json!({"type": "record", "name": format!("Has{name}"), "fields": [field]});
    let reference = json!({"name": name, "subject": subject, "version": 1});
    json!({"schema": schema.to_string(), "references": [reference]})
}
