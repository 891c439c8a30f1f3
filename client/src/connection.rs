//! A connection to one broker. Requests are pipelined, and responses are matched by correlation ID.
//!
//! One task writes and one reads. Both end when the last handle is dropped or on any failure, and
//! every pending request then fails with the same reason.

use crate::config::ClientConfig;
#[cfg(feature = "tls")]
use crate::connector;
use crate::connector::Connected;
use crate::count_check;
use crate::error::{Error, ErrorCode, Result, api_name};
use crate::error_kind::{ErrorKind, Failure};
use crate::frames::{Frame, Outgoing, Waiting, read_frames, write_frames};
use crate::metrics::Measurement;
use crate::reauthentication::{self, Session};
#[cfg(feature = "tls")]
use crate::security;
use crate::throttle;
use crate::versions::ApiVersions;
use crate::waits::WaitReporter;
use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, ApiVersionsRequest, ApiVersionsResponse, RequestHeader, ResponseHeader,
};
use kafka_protocol::protocol::{
    Decodable, Encodable, HeaderVersion, Request, StrBytes, VersionRange,
};
use socket2::Socket;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tidelog_values::sentences::REACHES_NO_MAJORITY;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

const UNSUPPORTED_VERSION: i16 = 35;

/// A handle; clones share the connection.
#[derive(Debug, Clone)]
pub(crate) struct Connection {
    inner: Arc<Inner>,
    /// The queue for this handle's requests while it has exclusive use of the connection.
    exclusive: Option<mpsc::UnboundedSender<Frame>>,
}

/// A handle that does not keep the connection open.
#[derive(Debug)]
pub(crate) struct WeakConnection(Weak<Inner>);

impl WeakConnection {
    /// Returns `None` if the last strong handle has been dropped.
    pub(crate) fn upgrade(&self) -> Option<Connection> {
        let inner = self.0.upgrade()?;
        Some(Connection {
            inner,
            exclusive: None,
        })
    }
}

#[derive(Debug)]
struct Inner {
    response_bytes_max: usize,
    address: Arc<str>,
    client_id: StrBytes,
    versions: ApiVersions,
    /// The SASL session. The connection takes no new requests once it has expired.
    session: Session,
    /// Kept so that the socket can be reset when the connection is abandoned.
    socket: Option<Socket>,
    /// Unbounded, because every caller limits its own in-flight requests, and queueing must not
    /// block if requests are to be sent in submission order.
    outgoing: mpsc::UnboundedSender<Outgoing>,
    waiting: Arc<Waiting>,
    waits: WaitReporter,
    tasks: [JoinHandle<()>; 2],
}

impl Drop for Inner {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

impl Connection {
    /// Connects to `address` (`host:port`), negotiates API versions and authenticates, all within
    /// the connect timeout. Fetching an OAuth token and resolving the host do not count against it.
    pub(crate) async fn open(address: &str, config: &ClientConfig) -> Result<Connection> {
        let address: Arc<str> = address.into();
        let fail = |failure: Failure| failure.at(address.clone());
        let token = match &config.sasl {
            Some(sasl) => sasl.fetch_token().await?,
            None => None,
        };
        let opening = async {
            let connecting = Connected::to(&address, config);
            let waits = WaitReporter::new(config);
            let overdue = || fail(Failure::new("no response yet", ErrorKind::NoResponse));
            let stream = waits.watch(connecting, overdue).await;
            let stream = stream.map_err(|e| fail(e.into()))?;
            let socket = stream.socket().map_err(|e| fail(e.into()))?;
            let mut connection = Connection::secure(address.clone(), stream, config).await?;
            connection.inner_mut().socket = socket;
            let versions = connection
                .negotiate_versions(config.request_timeout)
                .await?;
            connection.inner_mut().versions = versions;
            if let Some(sasl) = &config.sasl {
                reauthentication::begin(&connection, sasl, token, config.request_timeout).await?;
            }
            Ok(connection)
        };
        match tidelog_resolver::timeout(config.connect_timeout, opening).await {
            Ok(opened) => opened,
            Err(_) => Err(fail(Failure::no_response_within(config.connect_timeout))),
        }
    }

    /// Mutable access, valid only before the handle is first cloned.
    fn inner_mut(&mut self) -> &mut Inner {
        match Arc::get_mut(&mut self.inner) {
            Some(inner) => inner,
            None => unreachable!("the connection has not been shared yet"),
        }
    }

    /// Performs the TLS handshake if TLS is configured.
    async fn secure(
        address: Arc<str>,
        stream: Connected,
        config: &ClientConfig,
    ) -> Result<Connection> {
        #[cfg(feature = "tls")]
        if let Some(tls) = &config.tls {
            return match stream {
                Connected::Tcp(stream) => Connection::encrypt(address, stream, tls, config).await,
                Connected::Other(stream) => Connection::encrypt(address, stream, tls, config).await,
            };
        }
        Ok(match stream {
            Connected::Tcp(stream) => {
                let (reader, writer) = stream.into_split();
                Connection::start(address, reader, writer, config)
            }
            Connected::Other(stream) => {
                let (reader, writer) = tokio::io::split(stream);
                Connection::start(address, reader, writer, config)
            }
        })
    }

    #[cfg(feature = "tls")]
    async fn encrypt(
        address: Arc<str>,
        stream: impl connector::ByteStream + 'static,
        tls: &security::TlsConfig,
        config: &ClientConfig,
    ) -> Result<Connection> {
        match tls.connect(&address, stream).await {
            Ok(stream) => {
                let (reader, writer) = tokio::io::split(stream);
                Ok(Connection::start(address, reader, writer, config))
            }
            // Not retriable: the certificate will remain untrusted.
            Err(e) if e.kind() == std::io::ErrorKind::InvalidData => Err(Error::authentication(
                address,
                e.to_string(),
                ErrorKind::of_io(&e),
            )),
            Err(e) if e.kind() == std::io::ErrorKind::UnexpectedEof => {
                let reason = "the connection was closed when TLS began; does it speak TLS?";
                Err(Error::connection(address, reason, ErrorKind::TlsNotOffered))
            }
            Err(e) => Err(Failure::from(e).at(address)),
        }
    }

    fn start(
        address: Arc<str>,
        reader: impl AsyncRead + Send + Unpin + 'static,
        writer: impl AsyncWrite + Send + Unpin + 'static,
        config: &ClientConfig,
    ) -> Connection {
        let waiting = Arc::<Waiting>::default();
        let (outgoing, frames) = mpsc::unbounded_channel();
        let tasks = [
            crate::tasks::spawn(write_frames(writer, frames, waiting.clone())),
            crate::tasks::spawn(read_frames(
                reader,
                waiting.clone(),
                config.response_bytes_max,
            )),
        ];
        Connection {
            inner: Arc::new(Inner {
                response_bytes_max: config.response_bytes_max,
                address,
                client_id: StrBytes::from_string(config.client_id.clone()),
                versions: ApiVersions::default(),
                session: Session::default(),
                socket: None,
                outgoing,
                waiting,
                waits: WaitReporter::new(config),
                tasks,
            }),
            exclusive: None,
        }
    }

    pub(crate) fn address(&self) -> &Arc<str> {
        &self.inner.address
    }

    /// Closes the connection. Every pending request fails with `reason`.
    pub(crate) fn close(&self, reason: &str) {
        self.inner.waiting.close(Failure::new(reason, None));
    }

    /// Closes the connection to an unresponsive broker and discards unsent data. Otherwise the
    /// kernel would retransmit it for minutes, and an offset commit could arrive after later ones.
    fn abandon(&self, failure: Failure) {
        if let Some(socket) = &self.inner.socket {
            // A zero linger time resets the socket on close.
            if let Err(error) = socket.set_linger(Some(Duration::ZERO)) {
                tracing::debug!("{}: {error}", self.inner.address);
            }
        }
        self.inner.waiting.close(failure);
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.inner.session.is_expired() || self.inner.waiting.state.lock().closed.is_some()
    }

    pub(crate) fn session(&self) -> &Session {
        &self.inner.session
    }

    pub(crate) fn downgrade(&self) -> WeakConnection {
        WeakConnection(Arc::downgrade(&self.inner))
    }

    /// Returns a handle with exclusive use of the connection. Its requests follow those already
    /// queued, and requests from other handles wait until it is dropped.
    pub(crate) fn lock_exclusive(&self) -> Result<Connection> {
        let (sender, frames) = mpsc::unbounded_channel();
        let queued = self.inner.outgoing.send(Outgoing::Exclusive(frames));
        queued.map_err(|_| self.closed())?;
        Ok(Connection {
            inner: self.inner.clone(),
            exclusive: Some(sender),
        })
    }

    /// Returns the highest version of `R`, up to `max`, that both sides support.
    ///
    /// # Errors
    /// [`Error::Unsupported`] if there is no such version.
    pub(crate) fn version<R: Request>(&self, max: i16) -> Result<i16> {
        self.inner
            .versions
            .negotiate::<R>(max)
            .ok_or_else(|| Error::Unsupported {
                address: self.inner.address.clone(),
                api: R::KEY,
            })
    }

    /// Returns every API that the broker supports, with its version range.
    pub(crate) fn api_ranges(&self) -> Vec<(i16, VersionRange)> {
        self.inner.versions.ranges()
    }

    /// Returns the cluster's finalized level of a feature, if any.
    pub(crate) fn feature(&self, name: &str) -> Option<i16> {
        self.inner.versions.feature(name)
    }

    /// Sends `request` and returns the response.
    ///
    /// # Errors
    /// [`Error::Connection`] if no response arrives within `limit`, excluding throttle time. The
    /// connection is then closed, because a broker responds in order. For a fetch, the limit starts
    /// again whenever bytes arrive.
    pub(crate) async fn send<R: Request + 'static>(
        &self,
        version: i16,
        request: &R,
        limit: Duration,
    ) -> Result<R::Response> {
        let reply = self.submit(version, request)?;
        reply.wait(limit).await
    }

    pub(crate) fn is_throttled(&self) -> bool {
        let until = *self.inner.waiting.throttled_until.lock();
        until.is_some_and(|until| until > Instant::now())
    }

    /// Queues `request` without blocking. Requests are sent in the order of these calls.
    pub(crate) fn submit<R: Request>(&self, version: i16, request: &R) -> Result<Reply<R>> {
        let (sender, frame) = oneshot::channel();
        let (id, bytes) = self.encode(version, request)?;
        self.queue(id, bytes, Some(sender), None)?;
        let pending = PendingFrame {
            connection: self.clone(),
            frame,
            api: R::KEY,
        };
        Ok(Reply {
            pending,
            version,
            request: PhantomData,
        })
    }

    /// Queues a request that has no response (Produce with `acks=0`). The receiver completes once
    /// the request is written, and fails if it never will be.
    pub(crate) fn submit_without_response<R: Request>(
        &self,
        version: i16,
        request: &R,
    ) -> Result<oneshot::Receiver<()>> {
        let (written, done) = oneshot::channel();
        let (id, bytes) = self.encode(version, request)?;
        self.queue(id, bytes, None, Some(written))?;
        Ok(done)
    }

    fn queue(
        &self,
        id: i32,
        bytes: BytesMut,
        reply: Option<oneshot::Sender<Bytes>>,
        written: Option<oneshot::Sender<()>>,
    ) -> Result<()> {
        {
            let mut state = self.inner.waiting.state.lock();
            if state.closed.is_some() {
                drop(state);
                return Err(self.closed());
            }
            if let Some(reply) = reply {
                state.replies.insert(id, reply);
            }
        }
        let frame = Frame { bytes, written };
        let queued = match &self.exclusive {
            Some(exclusive) => exclusive.send(frame).is_ok(),
            None => self.inner.outgoing.send(Outgoing::Frame(frame)).is_ok(),
        };
        if queued { Ok(()) } else { Err(self.closed()) }
    }

    /// Encodes the request and returns its correlation ID and frame.
    fn encode<R: Request>(&self, version: i16, request: &R) -> Result<(i32, BytesMut)> {
        let id = self.inner.waiting.next_id();
        let header = RequestHeader::default()
            .with_request_api_key(R::KEY)
            .with_request_api_version(version)
            .with_correlation_id(id)
            .with_client_id(Some(self.inner.client_id.clone()));
        let encode = || -> Result<BytesMut, Box<dyn std::error::Error + Send + Sync>> {
            let length = request.compute_size(version)?;
            let mut frame = self.begin(&header, R::header_version(version), length)?;
            request.encode(&mut frame, version)?;
            Ok(frame)
        };
        let frame = encode().map_err(|e| {
            self.malformed(format!(
                "cannot encode API {} version {version}: {e}",
                R::KEY
            ))
        })?;
        Ok((id, frame))
    }

    /// Starts a frame with the length prefix and header for a request body of `request_bytes`.
    fn begin(
        &self,
        header: &RequestHeader,
        header_version: i16,
        request_bytes: usize,
    ) -> Result<BytesMut, Box<dyn std::error::Error + Send + Sync>> {
        let length = header.compute_size(header_version)? + request_bytes;
        let mut frame = self.inner.waiting.frame(4 + length);
        frame.extend_from_slice(&i32::try_from(length)?.to_be_bytes());
        header.encode(&mut frame, header_version)?;
        Ok(frame)
    }

    fn malformed(&self, reason: String) -> Error {
        Error::Malformed {
            address: self.inner.address.clone(),
            reason,
        }
    }

    fn decode<T: Decodable + HeaderVersion>(&self, mut frame: Bytes, version: i16) -> Result<T> {
        let header_version = T::header_version(version);
        let header = ResponseHeader::decode(&mut frame, header_version);
        header
            .map_err(|error| error.to_string())
            .and_then(|_| {
                count_check::decode(
                    frame,
                    (version, header_version > 0),
                    self.inner.response_bytes_max,
                )
            })
            .map_err(|reason| self.malformed(reason))
    }

    /// Negotiates API versions. A broker that does not support the client's ApiVersions version
    /// responds in version 0 with the versions that it does support (KIP-511).
    async fn negotiate_versions(&self, limit: Duration) -> Result<ApiVersions> {
        let newest = <ApiVersionsRequest as kafka_protocol::protocol::Message>::VERSIONS.max;
        let mut version = newest;
        loop {
            let mut request = ApiVersionsRequest::default();
            if version >= 3 {
                request.client_software_name = StrBytes::from_static_str("tidelog-client");
                request.client_software_version =
                    StrBytes::from_static_str(env!("CARGO_PKG_VERSION"));
            }
            let frame = self.submit(version, &request)?.pending.frame(limit).await?;
            // Every version starts with the correlation ID and the error code.
            let unsupported = frame.get(4..6) == Some(&UNSUPPORTED_VERSION.to_be_bytes()[..]);
            let response: ApiVersionsResponse =
                self.decode(frame, if unsupported { 0 } else { version })?;
            if !unsupported {
                Error::check("ApiVersions", response.error_code, None)?;
                return Ok(ApiVersions::new(&response));
            }
            let supported = ApiVersions::new(&response)
                .negotiate::<ApiVersionsRequest>(version - 1)
                .unwrap_or(0);
            if version == 0 {
                return Err(Error::broker("ApiVersions", ErrorCode(UNSUPPORTED_VERSION)));
            }
            version = supported;
        }
    }

    pub(crate) fn closed(&self) -> Error {
        let state = self.inner.waiting.state.lock();
        let failure = match &state.closed {
            _ if self.inner.versions.lacks_majority => {
                let reason = format!(
                    "the broker {REACHES_NO_MAJORITY} of its cluster, and cannot check users or permissions"
                );
                Failure::new(reason, ErrorKind::NoMajority)
            }
            Some(failure) => failure.clone(),
            None => Failure::new("closed", None),
        };
        failure.at(self.inner.address.clone())
    }
}

/// The pending response to a submitted request.
#[derive(Debug)]
pub(crate) struct Reply<R> {
    pending: PendingFrame,
    version: i16,
    request: PhantomData<fn() -> R>,
}

impl<R: Request + 'static> Reply<R> {
    /// # Errors
    /// As [`Connection::send`].
    pub(crate) async fn wait(self, limit: Duration) -> Result<R::Response> {
        let connection = self.pending.connection.clone();
        let frame = self.pending.frame(limit).await?;
        let response = connection.decode::<R::Response>(frame, self.version)?;
        let throttle_time = throttle::pause(&response, self.version);
        connection.inner.waiting.throttle(throttle_time, R::KEY);
        Ok(response)
    }
}

/// A pending response frame. Holds the non-generic part of [`Reply`], so that it is compiled only
/// once.
#[derive(Debug)]
struct PendingFrame {
    connection: Connection,
    frame: oneshot::Receiver<Bytes>,
    api: i16,
}

impl PendingFrame {
    async fn frame(self, limit: Duration) -> Result<Bytes> {
        let (connection, api) = (self.connection.clone(), self.api);
        // An exclusive request waits for earlier requests, which notify the wait hook themselves.
        if connection.exclusive.is_some() {
            return self.frame_within(limit).await;
        }
        let began = Instant::now();
        let cause = || {
            // Earlier bytes may be all that a broker has sent before it hung.
            let recently = began + began.elapsed() / 2;
            if *connection.inner.waiting.throttled_until.lock() > Some(recently) {
                let quotas = throttle::quotas_of(*connection.inner.waiting.throttled_api.lock());
                let reason = format!("the broker throttles this client for its quota {quotas}");
                return Failure::new(reason, None).at(connection.inner.address.clone());
            }
            let is_arriving = *connection.inner.waiting.received_at.lock() > Some(recently);
            overdue_cause(api, is_arriving).at(connection.inner.address.clone())
        };
        let waits = &connection.inner.waits;
        let frame = waits.watch(self.frame_within(limit), cause).await;
        if let Some(hook) = &waits.metrics {
            hook.record(&Measurement::Request {
                address: connection.address(),
                api_key: api,
                latency: began.elapsed(),
                response_bytes: frame.as_ref().map(Bytes::len),
            });
        }
        frame
    }

    async fn frame_within(mut self, limit: Duration) -> Result<Bytes> {
        let mut deadline = Instant::now() + limit;
        loop {
            match timeout_at(deadline, &mut self.frame).await {
                Ok(Ok(frame)) => return Ok(frame),
                Ok(Err(_)) => return Err(self.connection.closed()),
                Err(_) => {}
            }
            // Extend the deadline while throttled, since requests then wait here or in the broker's
            // queue.
            let throttled_until = *self.connection.inner.waiting.throttled_until.lock();
            // On a slow line, a repeated fetch would take just as long.
            let is_fetch = [ApiKey::Fetch as i16, ApiKey::ShareFetch as i16].contains(&self.api);
            let received_at = *self.connection.inner.waiting.received_at.lock();
            let active_at = throttled_until.max(received_at.filter(|_| is_fetch));
            match active_at.map(|at| at + limit) {
                Some(extended) if extended > deadline => deadline = extended,
                _ => break,
            }
        }
        self.connection.abandon(Failure::no_response_within(limit));
        Err(self.connection.closed())
    }
}

/// Describes an overdue request for the wait hook.
fn overdue_cause(api: i16, is_arriving: bool) -> Failure {
    match ApiKey::try_from(api) {
        // These responses arrive only after all members have sent their requests.
        Ok(ApiKey::JoinGroup | ApiKey::SyncGroup) => {
            Failure::new("the group is waiting for its members", None)
        }
        _ if is_arriving => Failure::new("responses are arriving slowly", None),
        _ => {
            let reason = format!("no response to {} yet", api_name(&api));
            Failure::new(reason, ErrorKind::NoResponse)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock;
    use crate::waits::tests::RecordingHook;
    use kafka_protocol::messages::{FetchRequest, HeartbeatRequest, HeartbeatResponse};
    use tokio::io::AsyncWriteExt as _;

    #[tokio::test(start_paused = true)]
    async fn a_fetch_times_out_only_when_no_bytes_arrive() {
        const LIMIT: Duration = Duration::from_secs(1);
        // The correlation ID, the throttle time and the number of topics are all zero.
        const RESPONSE_BYTES: u32 = 12;
        for sent in [RESPONSE_BYTES, RESPONSE_BYTES - 1] {
            let (client, mut broker) = tokio::io::duplex(1024);
            let (reader, writer) = tokio::io::split(client);
            let hook = RecordingHook::after(LIMIT * 2);
            let config = ClientConfig::new("mock:9000").with_wait_hook(hook.clone());
            let connection = Connection::start("mock:9000".into(), reader, writer, &config);
            let trickle = async {
                broker.write_u32(RESPONSE_BYTES).await.unwrap();
                for _ in 0..sent {
                    tokio::time::sleep(LIMIT / 2).await;
                    broker.write_u8(0).await.unwrap();
                }
            };
            let request = FetchRequest::default();
            let (response, ()) = tokio::join!(connection.send(4, &request, LIMIT), trickle);
            assert_eq!(response.is_ok(), sent == RESPONSE_BYTES, "{response:?}");
            assert!(hook.causes.lock()[0].ends_with("arriving slowly"));
        }
    }

    /// A broker does not read from a connection while throttling it.
    #[tokio::test(start_paused = true)]
    async fn throttling_is_honored_and_does_not_cause_a_timeout() {
        const THROTTLE_TIME: Duration = Duration::from_millis(300);
        let config = mock::client(|incoming| {
            incoming.with(|_: HeartbeatRequest| {
                HeartbeatResponse::default().with_throttle_time_ms(THROTTLE_TIME.as_millis() as i32)
            })
        });
        let connection = Connection::open("mock:9000", &config).await.unwrap();
        let limit = THROTTLE_TIME / 3;
        let request = HeartbeatRequest::default();
        let began = Instant::now();
        connection.send(4, &request, limit).await.unwrap();
        assert!(began.elapsed() < THROTTLE_TIME);
        connection.send(4, &request, limit).await.unwrap();
        assert!((THROTTLE_TIME..THROTTLE_TIME + limit).contains(&began.elapsed()));
    }

    #[tokio::test(start_paused = true)]
    async fn an_unresponsive_broker_is_reported_before_the_timeout() {
        let hook = RecordingHook::after(Duration::from_millis(10));
        let config = mock::client(|_| Some(mock::never())).with_wait_hook(hook.clone());
        let connection = Connection::open("mock:9000", &config).await.unwrap();
        let limit = Duration::from_millis(100);
        let request = HeartbeatRequest::default();
        let error = connection.send(4, &request, limit).await.unwrap_err();
        assert!(error.is_plain_timeout(), "{error}");
        let expected = "connection to mock:9000: no response to Heartbeat yet";
        let causes = hook.causes.lock();
        assert!(causes.iter().any(|cause| cause == expected), "{causes:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_error_names_the_protocol_of_a_non_kafka_listener() {
        for (start, name) in [
            (&b"HTTP/1.1 400 Bad Request\r\n"[..], "an HTTP server"),
            (&[0x15, 3, 3, 0, 2, 2, 70], "speaks TLS"),
        ] {
            let config = mock::client(move |_| Some(BytesMut::from(start)));
            let connection = Connection::open("mock:9000", &config).await.unwrap();
            let request = HeartbeatRequest::default();
            let sent = connection.send(4, &request, Duration::from_secs(9));
            let error = sent.await.unwrap_err().to_string();
            assert!(
                error.contains("no Kafka listener") && error.contains(name),
                "{error}"
            );
        }
    }
}
