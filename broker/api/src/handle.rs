//! What pages need of the broker that shows them.

use crate::figures::{Cluster, Replica, Series, TopicTraffic};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use std::io;
use std::net::{IpAddr, SocketAddr};
use tidelog_proto_kafka::TopicPartition;
use tidelog_proto_kafka::acl::{Operation, ResourceType};
use tokio::io::DuplexStream;

/// Who asks, as far as the connection tells. Each request has one among its extensions.
#[derive(Debug, Clone, Copy)]
pub struct Caller {
    pub address: SocketAddr,
    pub has_tls: bool,
}

impl Caller {
    /// Whether nobody on the way reads what is sent.
    #[must_use]
    pub fn is_private(&self) -> bool {
        self.has_tls || self.address.ip().to_canonical().is_loopback()
    }
}

/// In whose name the cluster is asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Person {
    /// Without `User:`.
    pub name: String,
    pub address: SocketAddr,
}

/// A topic in a list of many.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub name: String,
    pub partitions: usize,
    pub replicas: usize,
    /// Made by the cluster for itself.
    pub is_internal: bool,
}

/// The broker whose port it is.
pub trait House: Send + Sync + 'static {
    /// Whether people who come from that address have to say who they are.
    fn needs_login(&self, from: IpAddr) -> bool;

    /// The name of those who do not.
    fn anybody(&self) -> String;

    /// False while the broker may not know the current users and passwords.
    fn can_authenticate(&self) -> bool {
        true
    }

    /// Whether it is that person's password.
    fn log_in<'a>(&'a self, person: &'a Person, password: &'a str) -> BoxFuture<'a, bool>;

    /// Another number after each change of a user's passwords; `None` where there is no such user.
    fn credentials(&self, _name: &str) -> Option<u64> {
        Some(0)
    }

    /// Whether there is anybody who could log in.
    fn has_users(&self) -> bool {
        true
    }

    /// Names by which people reach these pages, beside this machine's own.
    fn hosts(&self) -> &[String] {
        &[]
    }

    /// Whether a person may do something to what is named, of a cluster [`CLUSTER`]; without a name
    /// to anything of that kind. From memory: a button that would be refused is not shown. What is
    /// done is judged again.
    fn may(&self, _person: &Person, _what: Operation, _to: (ResourceType, &str)) -> bool {
        true
    }

    /// This broker, as [`connect`](Self::connect) knows it.
    fn address(&self) -> String;

    /// A connection of Kafka's protocol in a person's name, to any broker of the cluster.
    ///
    /// # Errors
    /// When there is no such broker.
    fn connect(&self, person: &Person, address: &str) -> io::Result<DuplexStream>;

    /// All topics that a person may see, by name; from memory, however many there are.
    fn topics(&self, person: &Person) -> Vec<Listed>;

    /// What the brokers say of themselves, and of the last hour; `None` for who may not see that.
    fn cluster<'a>(&'a self, _person: &'a Person) -> BoxFuture<'a, Option<Cluster>> {
        ready(None).boxed()
    }

    /// What was written to a topic in the last hour. `None` for who may not see it, and where it is
    /// not one of the busiest, which alone are remembered.
    fn topic_traffic<'a>(
        &'a self,
        _person: &'a Person,
        _topic: &'a str,
    ) -> BoxFuture<'a, Option<TopicTraffic>> {
        ready(None).boxed()
    }

    /// How many records a group had not read in the last hour. `None` for who may not see it, and
    /// where others are much later, as only those are remembered.
    fn group_lag<'a>(
        &'a self,
        _person: &'a Person,
        _group: &'a str,
    ) -> BoxFuture<'a, Option<Series>> {
        ready(None).boxed()
    }

    /// How large the replicas of a few partitions are on each broker that answers; empty for who may
    /// not see that.
    fn replicas<'a>(
        &'a self,
        _person: &'a Person,
        _of: &'a [TopicPartition],
    ) -> BoxFuture<'a, Vec<Replica>> {
        ready(Vec::new()).boxed()
    }
}
