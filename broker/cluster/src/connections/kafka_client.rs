//! What operators can see of a Kafka client.

use crate::listeners::session::Session;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use tidelog_values::clock::now_ms;

/// A list of connections shows this much of a text that a client has chosen.
const TEXT_BYTES_MAX: usize = 200;

pub fn abridged(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

pub struct KafkaClient {
    pub session: Arc<Session>,
    pub is_encrypted: bool,
    /// In milliseconds since the Unix epoch.
    pub connected_ms: i64,
    /// From the first request that has one.
    pub client_id: OnceLock<String>,
    pub received_bytes: AtomicU64,
    pub sent_bytes: AtomicU64,
}

impl KafkaClient {
    pub fn new(session: Arc<Session>, is_encrypted: bool) -> KafkaClient {
        KafkaClient {
            session,
            is_encrypted,
            connected_ms: now_ms(),
            client_id: OnceLock::new(),
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
        }
    }

    pub fn record_request(&self, client_id: Option<&str>, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
        if let Some(client_id) = client_id {
            self.client_id.get_or_init(|| abridged(client_id));
        }
    }

    pub fn record_response(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }
}
