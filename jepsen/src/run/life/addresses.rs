//! The brokers' current addresses, as an operator keeps them in DNS and in Prometheus' targets.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::future::BoxFuture;
use tidelog_client::{ByteStream, Connector};
use tokio::net::TcpStream;

use crate::run::peer::KAFKA_PORT;

/// The clients' bootstrap servers. Each of these names resolves to the brokers in turn.
pub const BOOTSTRAP: &str = "bootstrap-1:9092,bootstrap-2:9092,bootstrap-3:9092";
pub const HTTP_PORT: u16 = 9292;

/// The IP address of each member of the cluster, whether or not it is running.
#[derive(Debug, Default)]
pub struct Addresses {
    hosts: Mutex<BTreeMap<i32, String>>,
    turn: AtomicUsize,
}

impl Addresses {
    pub fn hosts(&self) -> MutexGuard<'_, BTreeMap<i32, String>> {
        self.hosts.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Each broker's address with this port.
    pub fn with_port(&self, port: u16) -> Vec<(i32, String)> {
        let hosts = self.hosts();
        let each = hosts
            .iter()
            .map(|(id, host)| (*id, format!("{host}:{port}")));
        each.collect()
    }

    /// The value of `--bootstrap` for a command.
    pub fn bootstrap(&self) -> String {
        let each = self
            .with_port(KAFKA_PORT)
            .into_iter()
            .map(|(_, address)| address);
        each.collect::<Vec<_>>().join(",")
    }

    fn resolve(&self, address: &str) -> Option<String> {
        if !BOOTSTRAP.split(',').any(|name| name == address) {
            return Some(address.to_owned());
        }
        let mut all = self.with_port(KAFKA_PORT);
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        Some(all.swap_remove(turn.checked_rem(all.len())?).1)
    }
}

impl Connector for Addresses {
    fn connect(&self, address: &str) -> BoxFuture<'static, io::Result<Box<dyn ByteStream>>> {
        let address = self.resolve(address);
        Box::pin(async move {
            let stream = TcpStream::connect(address.ok_or(io::ErrorKind::NotFound)?).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn ByteStream>)
        })
    }
}
