//! Connects two brokers through a third one while the path between them is broken.
//!
//! The third broker only copies bytes. TLS and the handshake run between the two ends, as on a direct
//! connection, so nothing above the transport knows of the tunnel.
//!
//! ```text
//! request:  MAGIC | i32 id of the caller | i32 id of the target     (little-endian)
//! response: one byte, once the target has accepted the connection
//! ```

use super::peer::HELLO_RESPONSE_TIMEOUT;
use super::{Peer, Transport};
use crate::ids::BrokerId;
use std::io;
use tidelog_net::{Activity, ReadHalf, Stream, WriteHalf};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader, BufWriter};
use tokio::time::timeout;

/// Its first byte differs from those of gRPC, TLS and the bulk protocol.
pub const MAGIC: &[u8; 8] = b"VIATIDE1";
const OPENED: u8 = 0;
const BUFFER_BYTES: usize = 64 << 10;

impl Transport {
    /// Connects to the broker `target`, whose certificate must match `address`, through `via`.
    pub(super) async fn connect_through(
        &self,
        via: &Peer,
        target: BrokerId,
        address: &str,
    ) -> io::Result<Stream> {
        let mut stream = self.connect(&via.address()).await?;
        let ids = [self.identity.broker, target].map(|id| id.0.to_le_bytes());
        stream
            .write_all(&[MAGIC, ids.as_flattened()].concat())
            .await?;
        stream.flush().await?;
        timeout(HELLO_RESPONSE_TIMEOUT, stream.read_u8()).await??;
        self.secure(stream, address).await
    }

    /// Serves one tunnel until either end closes it. A caller cannot name an address, but only a peer
    /// to which this broker is connected.
    pub(super) async fn serve_tunnel(
        &self,
        mut stream: Stream,
        activity: Activity,
    ) -> io::Result<()> {
        let mut magic = [0; MAGIC.len()];
        stream.read_exact(&mut magic).await?;
        let ids = [stream.read_i32_le().await?, stream.read_i32_le().await?];
        let ends = ids.map(|id| {
            self.peer(BrokerId(id))
                .filter(|peer| peer.is_connected_directly())
        });
        let (MAGIC, [Some(caller), Some(target)]) = (&magic, ends) else {
            return Err(io::Error::other(format!(
                "the brokers {ids:?} are not both connected"
            )));
        };
        // The fault may be at one end, and then this broker must notice it too.
        caller.verify_path();
        target.verify_path();
        let onward = self
            .connect_plain(&target.address(), self.connect_timeout_max())
            .await?;
        let _busy = activity.busy();
        stream.write_u8(OPENED).await?;
        stream.flush().await?;
        let ((from_caller, to_caller), (from_target, to_target)) =
            (stream.into_split(), onward.into_split());
        // The target closes a connection that sends no hello, which must free this slot too.
        tokio::select! {
            ended = copy(from_caller, to_target) => ended,
            ended = copy(from_target, to_caller) => ended,
        }
    }
}

async fn copy(from: ReadHalf, to: WriteHalf) -> io::Result<()> {
    let mut from = BufReader::with_capacity(BUFFER_BYTES, from);
    let mut to = BufWriter::with_capacity(BUFFER_BYTES, to);
    // This flushes whenever it has nothing to read.
    tokio::io::copy(&mut from, &mut to).await.map(drop)
}
