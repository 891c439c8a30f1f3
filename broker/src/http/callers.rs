//! Connections to the port for HTTP. With TLS there, it takes plain text as well: whoever asks
//! whether the broker is well need not have certificates.

use crate::acl::Principal;
use crate::listeners::tls::Tls;
use std::net::SocketAddr;
use tidelog_net::Stream;
use tidelog_net::tls::HANDSHAKE;

/// Who asks, and how.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    pub address: SocketAddr,
    pub has_tls: bool,
    /// That an authority vouches for.
    pub has_certificate: bool,
}

/// Performs the TLS handshake if the client starts one. Returns `None` if that fails.
pub async fn open(
    mut stream: Stream,
    address: SocketAddr,
    tls: Option<&Tls>,
) -> Option<(Stream, Caller)> {
    let plain = Caller {
        address,
        has_tls: false,
        has_certificate: false,
    };
    let Some(tls) = tls else {
        return Some((stream, plain));
    };
    if stream.peek().await.ok()?? != HANDSHAKE {
        return Some((stream, plain));
    }
    let (stream, principal) = tls.open(stream, address).await?;
    let caller = Caller {
        has_tls: true,
        has_certificate: principal != Principal::anonymous(),
        ..plain
    };
    Some((stream, caller))
}
