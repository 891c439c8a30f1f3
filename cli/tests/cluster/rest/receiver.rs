//! A receiver of webhooks on loopback.

use super::Rest;
use crate::RECOVERY_TIMEOUT;
use anyhow::{Context, Result};
use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use std::net::SocketAddr;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// Gets a request's headers and its `body`. Without a response, the request waits for another policy.
pub type Policy = fn(&Value) -> Option<Response>;

pub fn status(code: u16) -> Option<Response> {
    Some((StatusCode::from_u16(code).ok()?, "private").into_response())
}

pub struct Receiver {
    pub address: SocketAddr,
    pub url: String,
    policy: watch::Sender<Policy>,
    /// The answered requests, each with its `status`.
    requests: watch::Sender<Vec<Value>>,
    _server: JoinSet<std::io::Result<()>>,
}

impl Receiver {
    pub async fn start(policy: Policy) -> Result<Receiver> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let url = format!("http://{address}/hook");
        let ((policy, mut current), requests) =
            (watch::channel(policy), watch::Sender::new(Vec::new()));
        let log = requests.clone();
        let respond = move |headers: HeaderMap, body: String| async move {
            let mut request: Value = headers
                .iter()
                .map(|(n, v)| (n.as_str(), v.to_str().ok()))
                .collect();
            request["body"] = body.parse().unwrap_or(json!(body));
            let _ = current.wait_for(|policy| policy(&request).is_some()).await;
            let response = current.borrow()(&request).unwrap_or_default();
            request["status"] = response.status().as_u16().into();
            log.send_modify(|all| all.push(request));
            response
        };
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, Router::new().fallback(respond)).into_future());
        Ok(Receiver {
            address,
            url,
            policy,
            requests,
            _server: server,
        })
    }

    pub fn set(&self, policy: Policy) {
        self.policy.send_replace(policy);
    }

    /// The request that creates a webhook to this receiver, with quick retries.
    pub fn definition(&self, name: &str, topic: &str, mut settings: Value) -> Value {
        (settings["name"], settings["topic"]) = (name.into(), topic.into());
        (settings["url"], settings["retry_delays_ms"]) = (json!(self.url), json!([50]));
        settings
    }

    pub async fn subscribe(
        &self,
        rest: &Rest,
        name: &str,
        topic: &str,
        settings: Value,
    ) -> Result<Value> {
        rest.post("/webhooks", self.definition(name, topic, settings))
            .await
    }

    /// Waits until `count` requests have got this status, and returns all that have.
    pub async fn answered(&self, status: u16, count: usize) -> Result<Vec<Value>> {
        let select = |all: &Vec<Value>| {
            Vec::from_iter(all.iter().filter(|r| r["status"] == status).cloned())
        };
        let mut requests = self.requests.subscribe();
        let enough = timeout(
            RECOVERY_TIMEOUT,
            requests.wait_for(|all| select(all).len() >= count),
        )
        .await;
        Ok(select(&*enough.with_context(|| {
            format!("{count} requests with status {status}")
        })??))
    }
}
