//! Serves a connection in HTTP/1.1 or HTTP/2, and passes each request to gRPC or REST.

use crate::body::{Chunks, Frames, RequestBody, ResponseBody, header};
use crate::call::{Call, Config, Context};
use crate::http2::{self, HEADER_BYTES_MAX};
use crate::login::{Connection, Login};
use crate::oidc::{DISCOVERY_PATH, Issuer, KEYS_PATH};
use crate::push::Pusher;
use crate::schema::Cache;
use crate::settings::PUSH_HANDLER;
use crate::status::Result;
use crate::{grpc, rest};
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _};
use http_body_util::BodyExt as _;
use hyper::body::{Frame, Incoming};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use std::error::Error as _;
use std::io::{self, Cursor};
use std::sync::Arc;
use tidelog_messaging::{Accepted, Documents, HttpConnection, Messaging, Session, Throttles};
use tidelog_net::{Activity, ConnectionLimiter};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite};

/// The estimated memory of a call, without its headers and its messages.
const CALL_BYTES: usize = 4 << 10;

#[derive(Clone)]
pub struct Server(Arc<Context>);

/// The reason, unless the connection has failed because the client has left.
fn rejection(error: &hyper::Error) -> Option<String> {
    let cause = error.source().unwrap_or(error);
    (!error.is_incomplete_message() && !cause.is::<io::Error>()).then(|| cause.to_string())
}

impl Server {
    /// Creates the server, and registers the forwarder of push subscriptions, which every broker
    /// needs.
    pub fn start(
        core: Arc<dyn Messaging>,
        documents: Arc<dyn Documents>,
        config: Config,
        sender: tidelog_push::Sender,
    ) -> Server {
        let issuer = Arc::new(Issuer::new(
            core.clone(),
            documents,
            config.oidc_issuer.clone(),
        ));
        let pusher = Pusher {
            core: core.clone(),
            issuer: issuer.clone(),
            sender: sender.clone(),
            vault: core.vault(),
            default_project: config.default_project.clone(),
        };
        core.register_forwarder(PUSH_HANDLER, Arc::new(pusher));
        Server(Arc::new(Context {
            core,
            config,
            sender,
            throttles: Throttles::default(),
            issuer,
            schemas: Cache::default(),
        }))
    }

    /// Serves a connection until it has ended. If it ends during a call, clients report
    /// UNAVAILABLE.
    pub fn serve(&self, accepted: Accepted) -> BoxFuture<'static, ()> {
        let (server, session) = (self.clone(), accepted.session);
        let (reader, writer) = (accepted.reader, accepted.writer);
        Box::pin(async move {
            let mut limiter =
                ConnectionLimiter::new("max.connections", server.0.config.idle_timeout);
            let Some(mut slot) = limiter.admit(session.peer().ip(), 1).await else {
                return;
            };
            let http = HttpConnection::new(session.clone(), "Pub/Sub", "BEARER");
            let (closed, activity) = (http.closed(), slot.activity());
            let connection = Arc::new(Connection::new(http));
            tokio::select! {
                rejection = server.serve_calls(reader, writer, connection, activity) => {
                    if let Some(reason) = rejection {
                        session.log_close(&reason);
                    }
                }
                _ = session.ended() => {}
                () = slot.expired() => session.log_close(&slot.expiry_reason()),
                () = closed => {}
            }
        })
    }

    /// Serves the version of HTTP that the client begins with. Returns the reason if the server
    /// has rejected the connection.
    async fn serve_calls(
        self,
        mut reader: Box<dyn AsyncRead + Send + Unpin>,
        writer: Box<dyn AsyncWrite + Send + Unpin>,
        connection: Arc<Connection>,
        activity: Activity,
    ) -> Option<String> {
        let first = http2::read_preface(&mut reader).await.ok()?;
        let is_http2 = first == http2::PREFACE;
        let reader = Cursor::new(first).chain(reader);
        let account = connection.account().clone();
        let handle = move |request: Request<Chunks>| {
            let call = self
                .clone()
                .handle(connection.clone(), activity.clone(), request);
            call.boxed()
        };
        if is_http2 {
            // Only a call over HTTP/2 is metered here, because it runs outside the connection's
            // task, whose time is already measured.
            let metered = move |request: Request<Chunks>| account.meter(handle(request)).boxed();
            let error = http2::serve(reader, writer, metered).boxed().await.err()?;
            return (!error.is_io()).then(|| error.to_string());
        }
        let service = service_fn(move |request: Request<Incoming>| {
            let chunks = |body: Incoming| body.into_data_stream().map_err(io::Error::other).boxed();
            handle(request.map(chunks)).never_error()
        });
        let served = http1::Builder::new()
            .max_buf_size(HEADER_BYTES_MAX as usize)
            .serve_connection(TokioIo::new(tokio::io::join(reader, writer)), service);
        rejection(&served.boxed().await.err()?)
    }

    /// Serves the discovery document or the key set without authentication, because the receivers
    /// of pushes have no credentials, and these documents are public.
    async fn describe_issuer(
        &self,
        head: &Parts,
        session: &dyn Session,
    ) -> Result<Response<Frames>> {
        let document = if head.uri.path() == KEYS_PATH {
            self.0.issuer.key_set().await?
        } else {
            let scheme = if session.is_encrypted() {
                "https"
            } else {
                "http"
            };
            let host = head
                .uri
                .authority()
                .map_or(header(head, "host"), |host| host.as_str());
            self.0.issuer.discovery(&format!("{scheme}://{host}"))
        };
        Ok(rest::respond(200, document.to_string().into()))
    }

    async fn handle(
        self,
        connection: Arc<Connection>,
        activity: Activity,
        request: Request<Chunks>,
    ) -> Response<ResponseBody> {
        let ((head, body), mut busy) = (request.into_parts(), None);
        let is_grpc = matches!(
            header(&head, "content-type"),
            "application/grpc" | "application/grpc+proto"
        );
        let mut memory = connection.account().charge();
        let served = async {
            let headers = head.headers.iter();
            let header_bytes = headers.map(|(name, value)| name.as_str().len() + value.len() + 64);
            memory.try_resize_response(CALL_BYTES + header_bytes.sum::<usize>())?;
            if head.method == Method::GET && [DISCOVERY_PATH, KEYS_PATH].contains(&head.uri.path())
            {
                return Box::pin(self.describe_issuer(&head, connection.http.session())).await;
            }
            let login = Login {
                connection: connection.clone(),
                header: header(&head, "authorization").to_owned(),
            };
            let user = login.user().await?;
            // Only authenticated calls keep a connection open.
            busy = Some(activity.busy());
            (connection.http).record_user_agent(head.headers.get("user-agent"));
            connection.http.record_request(&*self.0.core, &user).await?;
            let account = connection.account().clone();
            if !account.is_admitted() {
                let _window = connection.charge_window();
                account.admit().await?;
            }
            let body = RequestBody::new(body, connection.clone());
            let listener = connection.http.session().listener().to_owned();
            let call = Call {
                context: self.0,
                user,
                listener,
                account,
                timeout: None,
            };
            match is_grpc {
                true => grpc::serve(call, login, &head, body).await,
                false => rest::serve(call, &head, body).await,
            }
        };
        let response: Response<Frames> = served.await.unwrap_or_else(|status| match is_grpc {
            true => grpc::failure(status, header(&head, "user-agent")),
            false => rest::failure(status),
        });
        let record = move |frame: Frame<bytes::Bytes>| {
            let _until_the_response_ends = (&busy, &memory);
            connection
                .http
                .record_response(frame.data_ref().map_or(0, |data| data.len()));
            Ok(frame.map_data(|data| connection.account().allocated(data.len()).attach(data)))
        };
        response.map(|frames| ResponseBody::new(frames.map(record).boxed()))
    }
}
