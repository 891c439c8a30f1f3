//! Fails the transfers that make no progress. A transfer may take any time while bytes move, whereas
//! the read timeout of `reqwest` would limit a whole upload.

use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Body, Frame, SizeHint};
use object_store::client::{HttpError, HttpRequest, HttpRequestBody};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// The connection takes a body in pieces of this size, each of which counts as progress.
const PIECE_BYTES: usize = 256 << 10;

fn stalled(limit: Duration) -> String {
    format!("the connection made no progress for {limit:?}")
}

/// Sends a request. Fails if neither its body advances nor a response begins for `limit`.
pub async fn upload(
    client: &reqwest::Client,
    request: HttpRequest,
    limit: Duration,
) -> Result<reqwest::Result<reqwest::Response>, String> {
    let progress = Arc::new(Notify::new());
    let request = request.map(|body| {
        reqwest::Body::wrap(Pieces {
            body,
            rest: Bytes::new(),
            progress: progress.clone(),
        })
    });
    let mut response = pin!(async { client.execute(request.try_into()?).await });
    loop {
        tokio::select! {
            biased;
            response = &mut response => return Ok(response),
            () = progress.notified() => {}
            () = sleep(limit) => return Err(stalled(limit)),
        }
    }
}

/// Fails the body of a response if no data arrives for `limit`.
pub fn download(
    body: impl Body<Data = Bytes, Error = String> + Unpin,
    limit: Duration,
) -> impl Body<Data = Bytes, Error = String> {
    StreamBody::new(stream::try_unfold(body, move |mut body| async move {
        let frame = timeout(limit, body.frame()).await;
        let frame = frame.map_err(|_| stalled(limit))?.transpose()?;
        Ok(frame.map(|frame| (frame, body)))
    }))
}

struct Pieces {
    body: HttpRequestBody,
    /// The part of the body's last frame that the connection has not taken yet.
    rest: Bytes,
    progress: Arc<Notify>,
}

impl Body for Pieces {
    type Data = Bytes;
    type Error = HttpError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, HttpError>>> {
        self.progress.notify_one();
        if self.rest.is_empty() {
            match ready!(Pin::new(&mut self.body).poll_frame(cx)?) {
                Some(frame) => self.rest = frame.into_data().unwrap_or_default(),
                None => return Poll::Ready(None),
            }
        }
        let length = self.rest.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(length)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64 + self.body.size_hint().lower())
    }
}
