//! Removes erased records from a partition's objects.
//!
//! An object that has one is replaced by an object with the same batches and footer, and a new name. The old
//! object is then an orphan, which is deleted at once.

use super::replica::{Replica, TaskError};
use super::upload::{PART_BYTES, Started};
use super::{delete, ownership};
use bytes::{Bytes, BytesMut};
use std::sync::Arc;
use tidelog_broker_cluster::remote::RemoteError;
use tidelog_storage::log::{
    CHUNK_BYTES, ChunkInfo, Erasure, Footer, ObjectWriter, RemoteChange, RemoteChunk, RemoteRange,
};
use uuid::Uuid;

/// Leaves no record of the log's erasure in any object of the partition, listed or not.
///
/// # Errors
/// Fails unless the replica leads. After any error, the call can be repeated.
pub async fn erase(replica: &Replica) -> Result<(), TaskError> {
    let log = replica.log();
    let Some(erasure) = log.erasure_from(0) else {
        return Ok(());
    };
    let _uploading = replica.partition.uploading.lock().await;
    ownership::check(&replica.cluster, &replica.bucket).await?;
    // Its proposal also decides those of all earlier uploads, whose objects must not count as orphans.
    delete::expired(replica, log.log_start_offset()).await?;
    for range in log.remote_ranges(i64::MIN, erasure.end()) {
        if erasure
            .next_candidate(range.base)
            .is_none_or(|at| at >= range.end)
        {
            continue;
        }
        let footer = match replica.bucket.footer(replica.key(), &range).await {
            Err(RemoteError::Missing { .. }) => continue,
            footer => Arc::new(footer?),
        };
        let object = Object {
            replica,
            erasure: erasure.clone(),
            range,
            footer,
        };
        if object.holds_erased().await? {
            object.replace().await?;
        }
    }
    delete::orphans(replica, i64::MIN).await.map(drop)
}

struct Object<'a> {
    replica: &'a Replica,
    erasure: Arc<Erasure>,
    range: RemoteRange,
    footer: Arc<Footer>,
}

impl Object<'_> {
    /// The batches of a chunk without the erased records, and whether it had any.
    async fn download(&self, info: ChunkInfo) -> Result<(Bytes, bool), TaskError> {
        let Object { replica, range, .. } = *self;
        replica.check_leader()?;
        if let Some(remote) = &replica.cluster.remote {
            remote.cache.rate.acquire(info.bytes as usize).await;
        }
        let key = replica.key().object(&range);
        let bytes = info.position..info.position + info.bytes;
        let bytes = replica.bucket.get_range(&key, bytes).await?;
        let (erasure, footer) = (self.erasure.clone(), self.footer.clone());
        let filter = move |_: &_| -> Result<_, TaskError> {
            let chunk = RemoteChunk::verify(&range, &footer, info, bytes);
            let batches = chunk
                .map_err(|error| RemoteError::corrupt(&key, error))?
                .all()?;
            Ok(
                match erasure.apply_to_all(&batches).map_err(RemoteError::local)? {
                    Some(rest) => (rest.into(), true),
                    None => (batches, false),
                },
            )
        };
        replica.blocking(filter).await?
    }

    async fn holds_erased(&self) -> Result<bool, TaskError> {
        for chunk in &self.footer.chunks {
            let candidate = self.erasure.next_candidate(chunk.base);
            if candidate.is_some_and(|at| at < chunk.end) && self.download(*chunk).await?.1 {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn replace(&self) -> Result<(), TaskError> {
        let mut started = Started::default();
        match self.upload(&mut started).await {
            Ok(range) => self.replica.propose(RemoteChange::Added(range)).await,
            Err(error) => {
                started.discard(&self.replica.bucket).await;
                Err(error)
            }
        }
    }

    async fn upload(&self, started: &mut Started) -> Result<RemoteRange, TaskError> {
        let named = RemoteRange {
            leader_epoch: self.replica.check_leader()?,
            nonce: Uuid::new_v4().as_u64_pair().1,
            ..self.range
        };
        let (bucket, key) = (&self.replica.bucket, self.replica.key().object(&named));
        let (mut writer, mut unsent) = (ObjectWriter::new(CHUNK_BYTES), BytesMut::new());
        for chunk in &self.footer.chunks {
            let (batches, _) = self.download(*chunk).await?;
            writer.push(&batches).map_err(RemoteError::local)?;
            unsent.extend_from_slice(&batches);
            while unsent.len() > PART_BYTES {
                let part = vec![unsent.split_to(PART_BYTES).freeze()];
                started.put(bucket, &key, part, false).await?;
            }
        }
        let (range, footer) = writer
            .finish_as(&self.footer, named)
            .map_err(RemoteError::local)?;
        unsent.extend_from_slice(&footer);
        while !unsent.is_empty() {
            let part = vec![unsent.split_to(unsent.len().min(PART_BYTES)).freeze()];
            started.put(bucket, &key, part, unsent.is_empty()).await?;
        }
        Ok(range)
    }
}
