//! Adapts the broker to the interface that the console in `tidelog-http` requires.

mod figures;

use axum::Router;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use tidelog_broker::front_end::{FrontEnd, User, is_internal};
use tidelog_broker::http;
use tidelog_broker::security;
use tidelog_client::{ByteStream, Operation, ResourceKind, TopicPartition};
use tidelog_http::figures::{Cluster, Replica, Series, TopicTraffic};
use tidelog_http::{Caller, House, Listed, Person, routes};

/// The console's routes for a broker.
pub fn pages(front_end: FrontEnd) -> Router {
    let config = &front_end.config().fixed;
    if !config.console_enable {
        return Router::new();
    }
    let hosts = config.console_hosts.split(',').map(str::trim);
    let hosts = hosts.filter(|host| !host.is_empty());
    let hosts = hosts.map(str::to_owned).collect();
    routes(Arc::new(Broker { front_end, hosts })).layer(from_fn(name_caller))
}

/// Passes the caller's address and TLS status to the console, in the console's own type.
async fn name_caller(
    ConnectInfo(caller): ConnectInfo<http::Caller>,
    mut request: Request,
    next: Next,
) -> Response {
    request.extensions_mut().insert(Caller {
        address: caller.address,
        has_tls: caller.has_tls,
    });
    next.run(request).await
}

struct Broker {
    front_end: FrontEnd,
    /// `console.hosts`
    hosts: Vec<String>,
}

fn user(person: &Person) -> User {
    User {
        name: person.name.clone(),
        peer: person.address,
    }
}

impl House for Broker {
    fn needs_login(&self, from: IpAddr) -> bool {
        self.front_end.needs_login(from)
    }

    fn anybody(&self) -> String {
        FrontEnd::anybody()
    }

    fn can_authenticate(&self) -> bool {
        self.front_end.can_authenticate()
    }

    fn log_in<'a>(&'a self, person: &'a Person, password: &'a str) -> BoxFuture<'a, bool> {
        async move { self.front_end.log_in(&user(person), password).await.is_ok() }.boxed()
    }

    fn credentials(&self, name: &str) -> Option<u64> {
        self.front_end.credentials(name)
    }

    fn has_users(&self) -> bool {
        self.front_end.has_users()
    }

    fn hosts(&self) -> &[String] {
        &self.hosts
    }

    fn may(&self, person: &Person, what: Operation, (kind, name): (ResourceKind, &str)) -> bool {
        let what = security::Operation::of_number(what.number());
        let kind = security::Resource::of_number(kind.number());
        let known = what.zip(kind);
        known.is_some_and(|(what, kind)| self.front_end.may(&user(person), what, (kind, name)))
    }

    fn address(&self) -> String {
        self.front_end.address()
    }

    fn connect(&self, person: &Person, address: &str) -> io::Result<Box<dyn ByteStream>> {
        let stream = self.front_end.connect(&user(person), address)?;
        Ok(Box::new(stream))
    }

    fn topics(&self, person: &Person) -> Vec<Listed> {
        let topics = self.front_end.topics(&user(person)).into_iter();
        let listed = topics.map(|topic| Listed {
            partitions: topic.partitions.len(),
            replicas: topic.partitions.first().map_or(0, |p| p.replicas.len()),
            is_internal: is_internal(&topic.name),
            name: topic.name.clone(),
        });
        listed.collect()
    }

    fn cluster<'a>(&'a self, person: &'a Person) -> BoxFuture<'a, Option<Cluster>> {
        async move {
            let state = self.front_end.cluster(&user(person)).await;
            state.map(figures::cluster)
        }
        .boxed()
    }

    fn topic_traffic<'a>(
        &'a self,
        person: &'a Person,
        topic: &'a str,
    ) -> BoxFuture<'a, Option<TopicTraffic>> {
        async move { figures::traffic(self.front_end.of_topic(&user(person), topic).await) }.boxed()
    }

    fn group_lag<'a>(
        &'a self,
        person: &'a Person,
        group: &'a str,
    ) -> BoxFuture<'a, Option<Series>> {
        async move { figures::lag(self.front_end.of_group(&user(person), group).await) }.boxed()
    }

    fn replicas<'a>(
        &'a self,
        person: &'a Person,
        of: &'a [TopicPartition],
    ) -> BoxFuture<'a, Vec<Replica>> {
        async move {
            let of: Vec<_> = of.iter().map(figures::index).collect();
            let found = self.front_end.replicas(&user(person), &of).await;
            let found = found.into_iter();
            found
                .map(|(broker, at, replica)| figures::replica((broker.0, at, replica)))
                .collect()
        }
        .boxed()
    }
}
