//! A server with the XML API of S3 and Google Cloud Storage, for one bucket on the loopback interface,
//! with scripted faults. It records the requests, and leaves the check of signatures to `tests/interop/`.

use crate::memory::MemoryStore;
use crate::{ObjectStore as _, PART_BYTES_MIN};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, header};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use tidelog_http_client::Stream;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

pub const BUCKET: &str = "logs";

/// Replaces the normal response to one request.
#[derive(Clone)]
pub enum Script {
    Respond(u16, String),
    /// No response is sent.
    Stall,
    /// The connection is closed after half of the body.
    CutBody,
    /// Only half of the body is sent.
    StallBody,
}

#[derive(Default)]
pub struct State {
    pub script: VecDeque<Script>,
    pub requests: Vec<Parts>,
    pub last_body: Bytes,
    pub connections: usize,
    /// The parts of the unfinished uploads, by key.
    pub uploads: BTreeMap<String, Vec<Bytes>>,
}

#[derive(Clone)]
pub struct Server {
    pub origin: String,
    pub objects: MemoryStore,
    pub state: Arc<Mutex<State>>,
}

impl Server {
    /// The server stops with the test's runtime.
    pub async fn start(tls: Option<TlsAcceptor>) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let scheme = if tls.is_some() { "https" } else { "http" };
        let server = Server {
            origin: format!("{scheme}://{}", listener.local_addr().unwrap()),
            objects: MemoryStore::default(),
            state: Arc::default(),
        };
        let accepting = server.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                accepting.state.lock().connections += 1;
                tokio::spawn(accepting.clone().serve(Box::new(stream), tls.clone()));
            }
        });
        server
    }

    pub fn script(&self, step: Script, times: usize) {
        self.state.lock().script.extend(vec![step; times]);
    }

    pub fn last_header(&self, name: &str) -> String {
        let state = self.state.lock();
        let value = &state.requests.last().unwrap().headers[name];
        value.to_str().unwrap().to_owned()
    }

    async fn serve(self, mut stream: Box<dyn Stream>, tls: Option<TlsAcceptor>) -> io::Result<()> {
        if let Some(tls) = tls {
            stream = Box::new(tls.accept(stream).await?);
        }
        let service = service_fn(move |request| self.clone().respond(request));
        let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service);
        connection.await.map_err(io::Error::other)
    }

    async fn respond(
        self,
        request: Request<Incoming>,
    ) -> hyper::Result<Response<UnsyncBoxBody<Bytes, io::Error>>> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        self.state.lock().requests.push(head.clone());
        self.state.lock().last_body = body.clone();
        let script = self.state.lock().script.pop_front();
        let response = match &script {
            Some(Script::Respond(status, body)) => response(*status, body.clone()),
            Some(Script::Stall) => std::future::pending().await,
            _ => self.execute(&head, body).await,
        };
        Ok(response.map(|bytes| {
            let (sent, end) = match script {
                Some(Script::CutBody) => (bytes.len() / 2, stream::once(cut()).boxed()),
                Some(Script::StallBody) => (bytes.len() / 2, stream::pending().boxed()),
                _ => (bytes.len(), stream::empty().boxed()),
            };
            let first = stream::iter([Ok(Frame::data(bytes.slice(..sent)))]);
            StreamBody::new(first.chain(end)).boxed_unsync()
        }))
    }

    async fn execute(&self, head: &Parts, body: Bytes) -> Response<Bytes> {
        let Some(key) = head.uri.path().strip_prefix(&format!("/{BUCKET}")) else {
            return error(404, "NoSuchBucket");
        };
        let key = percent_encoding::percent_decode_str(key).decode_utf8_lossy();
        let key = key.trim_start_matches('/');
        let conditions = ["if-none-match", "x-goog-if-generation-match"];
        let query = head.uri.query().unwrap_or_default().as_bytes();
        let query: HashMap<_, _> = url::form_urlencoded::parse(query).collect();
        if query.contains_key("uploads") || query.contains_key("uploadId") {
            return self.multipart(head.method.as_str(), key, body);
        }
        match head.method.as_str() {
            "GET" if key.is_empty() => self.list(query.get("prefix").map_or("", |p| p)).await,
            "GET" => self.get(key, head).await,
            "PUT"
                if conditions
                    .iter()
                    .any(|name| head.headers.contains_key(*name)) =>
            {
                match self.objects.create(key, body).await {
                    Ok(()) => response(200, ""),
                    Err(_) => error(412, "PreconditionFailed"),
                }
            }
            "PUT" => {
                self.objects.insert(key, body);
                response(200, "")
            }
            "DELETE" if self.objects.take(key).is_some() => response(204, ""),
            _ => error(404, "NoSuchKey"),
        }
    }

    async fn get(&self, key: &str, head: &Parts) -> Response<Bytes> {
        let Ok(object) = self.objects.get(key, None).await else {
            return error(404, "NoSuchKey");
        };
        let Some(range) = head.headers.get(header::RANGE) else {
            return response(200, object);
        };
        let range = range.to_str().unwrap().trim_start_matches("bytes=");
        let (first, last) = range.split_once('-').unwrap();
        let first: usize = first.parse().unwrap();
        if first >= object.len() {
            return error(416, "InvalidRange");
        }
        let last = last.parse::<usize>().unwrap().min(object.len() - 1);
        let mut response = response(206, object.slice(first..=last));
        let range = format!("bytes {first}-{last}/{}", object.len());
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_RANGE, range.parse().unwrap());
        response
    }

    async fn list(&self, prefix: &str) -> Response<Bytes> {
        let listing = self.objects.list(prefix.trim_end_matches('/')).await;
        let listing = listing.unwrap();
        let mut xml = String::new();
        for object in listing.objects {
            xml += &format!(
                "<Contents><Key>{prefix}{}</Key><Size>{}</Size>\
                 <LastModified>2026-01-02T03:04:05.000Z</LastModified></Contents>",
                object.name, object.bytes
            );
        }
        for name in listing.prefixes {
            xml += &format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>");
        }
        response(200, format!("<ListBucketResult>{xml}</ListBucketResult>"))
    }

    fn multipart(&self, method: &str, key: &str, body: Bytes) -> Response<Bytes> {
        let uploads = &mut self.state.lock().uploads;
        let mut parts = uploads.remove(key).unwrap_or_default();
        match method {
            "DELETE" => response(204, ""),
            "POST" if !body.is_empty() => {
                let mut full_parts = parts.iter().rev().skip(1);
                if full_parts.any(|part| part.len() < PART_BYTES_MIN) {
                    return error(400, "EntityTooSmall");
                }
                self.objects.insert(key, parts.concat().into());
                response(200, "<Result><ETag>e</ETag></Result>")
            }
            _ => {
                parts.extend((method == "PUT").then_some(body));
                uploads.insert(key.to_owned(), parts);
                response(200, "<Result><UploadId>u</UploadId></Result>")
            }
        }
    }
}

/// Fails a body, after hyper has had a turn to send its beginning.
async fn cut() -> io::Result<Frame<Bytes>> {
    tokio::task::yield_now().await;
    Err(io::Error::other("cut"))
}

fn response(status: u16, body: impl Into<Bytes>) -> Response<Bytes> {
    let body: Bytes = body.into();
    let response = Response::builder().status(status).header(header::ETAG, "e");
    let response = response.header(header::CONTENT_LENGTH, body.len());
    let response = response.header(header::LAST_MODIFIED, "Fri, 02 Jan 2026 03:04:05 GMT");
    response.body(body).unwrap()
}

fn error(status: u16, code: &str) -> Response<Bytes> {
    response(status, format!("<Error><Code>{code}</Code></Error>"))
}
