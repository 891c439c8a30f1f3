//! Asks the leader of a partition to inspect or redrive its dead letters. This is for Tidelog's own
//! crates and not part of the client's API, because it exposes the types of the protocol.

use super::{Admin, Destination, text};
use crate::error::{Error, ErrorCode, Result};
use crate::{TopicPartition, boxed};
use kafka_protocol::protocol::{Decodable as _, Encodable as _};
use tidelog_proto_kafka::dead_letters::{DeadLetterRequest, DeadLetterResponse, OFFSETS_MAX, TAG};

#[doc(hidden)]
impl Admin {
    /// Inspects the records at these ascending offsets. Returns `None` if the leader cannot do that.
    ///
    /// # Cancel safety
    /// This method is cancel safe. It changes nothing.
    #[boxed]
    pub async fn inspect_dead_letters(
        &self,
        stored_in: &TopicPartition,
        offsets: &[i64],
    ) -> Result<Option<DeadLetterResponse>> {
        let request = DeadLetterRequest::default();
        match self.call_for_offsets(stored_in, offsets, request).await {
            Err(error) if error.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Returns the dead letters at these ascending offsets to a declared queue.
    ///
    /// # Cancel safety
    /// This method is not cancel safe. If it is cancelled, some dead letters may have been returned.
    #[boxed]
    pub async fn redrive_dead_letters(
        &self,
        stored_in: &TopicPartition,
        offsets: &[i64],
        queue: &str,
        may_copy: bool,
    ) -> Result<DeadLetterResponse> {
        let request = DeadLetterRequest {
            queue: text(queue),
            may_copy,
            ..DeadLetterRequest::default()
        };
        self.call_for_offsets(stored_in, offsets, request).await
    }

    /// Repeats the request until the leader has handled all offsets, and merges the responses.
    async fn call_for_offsets(
        &self,
        stored_in: &TopicPartition,
        mut offsets: &[i64],
        mut request: DeadLetterRequest,
    ) -> Result<DeadLetterResponse> {
        (request.topic, request.partition) = (text(&stored_in.topic), stored_in.partition);
        let mut all = DeadLetterResponse::default();
        while !offsets.is_empty() {
            request.offsets = offsets[..offsets.len().min(OFFSETS_MAX)].to_vec();
            let mut retry = self.cluster.retry("reach the dead letters");
            let response = loop {
                match self.call_dead_letter_leader(&request).await {
                    Ok(response) => break response,
                    Err(error) => retry.pause(error).await?,
                }
                self.refresh_metadata().await;
            };
            offsets = &offsets[(response.handled.max(1) as usize).min(request.offsets.len())..];
            all.unsigned.extend(response.unsigned);
            all.histories.extend(response.histories);
            all.redelivered.extend(response.redelivered);
            all.copied.extend(response.copied);
        }
        Ok(all)
    }

    async fn call_dead_letter_leader(
        &self,
        request: &DeadLetterRequest,
    ) -> Result<DeadLetterResponse> {
        let (topic, is_read) = (request.topic.as_str(), request.queue.is_empty());
        let verb = if is_read { "inspect" } else { "redrive" };
        let what = format!("{verb} the dead letters in topic {topic:?}");
        let failure = |code, message: String| Error::Broker {
            what: what.clone(),
            code,
            message: Some(message),
        };
        let mut encoded = Vec::new();
        let written = request.encode(&mut encoded, 0);
        written.map_err(|error| failure(ErrorCode::INVALID_REQUEST, error.to_string()))?;
        self.cluster.topic(topic, false).await?;
        let (_, _, leader) = self.cluster.leader(topic, request.partition)?;
        let sent = self.send_tagged(Destination::Broker(leader), is_read, TAG, encoded.into());
        let Some(mut field) = sent.await? else {
            let message = format!("broker {leader} is too old for this operation");
            return Err(failure(ErrorCode::UNSUPPORTED_VERSION, message));
        };
        let response = DeadLetterResponse::decode(&mut field, 0).map_err(|error| {
            failure(
                ErrorCode::INVALID_REQUEST,
                format!("malformed response: {error}"),
            )
        })?;
        Error::check(what, response.error_code, response.error_message.as_deref())?;
        Ok(response)
    }
}
