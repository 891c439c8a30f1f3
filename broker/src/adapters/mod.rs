//! Passes the connections of the adapters' listeners to the code that serves them, which the broker
//! does not know.

mod session;

use crate::http::{self, Caller};
use axum::Router;
use axum::http::Extensions;
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, pending};
use session::AdapterSession;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::budget;
use tidelog_broker_cluster::connections::demand::Demand;
use tidelog_broker_cluster::listeners::accept::{self, Admitter};
use tidelog_broker_cluster::listeners::listener::Bound;
use tidelog_broker_metadata::config::Service;
use tidelog_broker_services::broker::Broker;
use tidelog_messaging::{Accepted, Session};
use tidelog_net::Stream;
use tokio::sync::watch;

/// How long shutdown waits for connections to close.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// Adds to the extensions of an HTTP connection's requests. The broker closes the connection when
/// the future resolves.
pub type Attach = fn(Arc<dyn Session>, &mut Extensions) -> BoxFuture<'static, ()>;

/// The listeners of adapters. Those that nobody serves accept no connections.
pub struct Adapters {
    broker: Arc<Broker>,
    listeners: Vec<(Service, Bound)>,
    /// Each connection has a receiver.
    stop: watch::Sender<bool>,
}

impl Adapters {
    pub(crate) fn new(broker: Arc<Broker>, listeners: Vec<(Service, Bound)>) -> Adapters {
        let stop = watch::Sender::new(false);
        if !listeners.is_empty() {
            let connections = broker.adapter_connections.clone();
            let run = move |cluster| connections.clone().run(cluster);
            broker
                .cluster
                .tasks
                .periodic("adapter-connections", &broker.cluster, run);
        }
        Adapters {
            broker,
            listeners,
            stop,
        }
    }

    /// Serves each connection of the service's listeners with `serve`.
    pub fn serve<F>(
        &mut self,
        service: Service,
        serve: impl Fn(Accepted) -> F + Send + Sync + 'static,
    ) where
        F: Future<Output = ()> + Send + 'static,
    {
        self.accept(service, move |stream, session| {
            let (reader, writer) = stream.into_split();
            let accepted = Accepted {
                reader: Box::new(reader),
                writer: Box::new(writer),
                session,
            };
            serve(accepted).boxed()
        });
    }

    /// Serves HTTP on the service's listeners. Each request has the extension `Arc<dyn Session>`.
    pub fn serve_http(&mut self, service: Service, routes: Router) {
        self.serve_http_with(service, routes, |_, _| pending().boxed());
    }

    /// Like [`Adapters::serve_http`], and calls `attach` for each connection.
    pub fn serve_http_with(&mut self, service: Service, routes: Router, attach: Attach) {
        let idle_ms = self
            .broker
            .cluster
            .config
            .fixed
            .http_connections_max_idle_ms;
        self.accept(service, move |stream, session| {
            let caller = Caller {
                address: session.peer(),
                has_tls: session.is_encrypted(),
                has_certificate: session.has_certificate(),
            };
            let mut extensions = Extensions::new();
            extensions.insert(session.clone());
            extensions.insert(session.account().clone());
            let closed = attach(session.clone(), &mut extensions);
            let (routes, idle) = (routes.clone(), Duration::from_millis(idle_ms));
            async move {
                tokio::select! {
                    reason = http::serve_connection(stream, (caller, extensions), routes, idle) => {
                        reason.inspect(|reason| session.log_close(reason));
                    }
                    _ = session.ended() => {}
                    () = closed => {}
                }
            }
            .boxed()
        });
    }

    fn accept(
        &mut self,
        service: Service,
        serve: impl Fn(Stream, Arc<dyn Session>) -> BoxFuture<'static, ()> + Send + Sync + 'static,
    ) {
        let listeners = self
            .listeners
            .extract_if(.., |(other, _)| *other == service);
        let listeners: Vec<Bound> = listeners.map(|(_, bound)| bound).collect();
        if listeners.is_empty() {
            return;
        }
        let (broker, serve) = (self.broker.clone(), Arc::new(serve));
        let accepting = accept::serve(
            listeners,
            broker.cluster.clone(),
            Admitter {
                limits: broker.limits.clone(),
                quotas: broker.quotas.clone(),
                budget: broker.budget.clone(),
                terms: budget::terms_of(service),
            },
            self.stop.subscribe(),
            move |stream, session, stop| {
                let (broker, serve) = (broker.clone(), serve.clone());
                // The future would otherwise keep room for the arguments until the connection ends.
                let session = AdapterSession::open(&broker, &stream, session, stop);
                async move {
                    let Some(session) = session else { return };
                    let connection = &session.connection;
                    connection.set_demand(Demand::WholeCluster);
                    let _registration = broker.connections.register(connection);
                    connection
                        .account
                        .meter(serve(stream, session.clone()))
                        .await;
                    // An adapter may see a closed account only as a failed read or write.
                    if let Some(reason) = connection.close_reason() {
                        session.log_close(&reason.to_string());
                    }
                }
            },
        );
        self.broker.cluster.tasks.graceful("listeners", accepting);
    }

    /// Closes all connections, while the broker can still return their messages.
    pub(crate) async fn stop(&self) {
        self.stop.send_replace(true);
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, self.stop.closed()).await;
    }
}
