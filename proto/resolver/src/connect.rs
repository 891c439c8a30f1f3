//! Connects to the first address of a name that answers, as RFC 8305 describes.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// How long an attempt runs alone before that for the next address begins.
const HEAD_START: Duration = Duration::from_millis(250);

/// Connects to any of the addresses, and prefers the earlier ones. One that is silent delays the next
/// only briefly, whereas the kernel would wait for minutes.
///
/// # Errors
/// The last error, once all addresses have failed.
pub async fn connect(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    if let [only] = addresses {
        return TcpStream::connect(only).await;
    }
    let (mut waiting, mut attempts) = (addresses.iter(), JoinSet::new());
    let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        attempts.extend(waiting.next().copied().map(TcpStream::connect));
        tokio::select! {
            attempt = attempts.join_next() => match attempt.transpose()? {
                Some(Ok(stream)) => return Ok(stream),
                Some(Err(error)) => last_error = error,
                None => return Err(last_error),
            },
            () = sleep(HEAD_START), if waiting.len() > 0 => {}
        }
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;
    use tokio::net::{TcpListener, TcpSocket};
    use tokio::time::timeout;

    /// A socket that does not listen.
    fn bound() -> io::Result<TcpSocket> {
        let socket = TcpSocket::new_v4()?;
        socket.bind(([127, 0, 0, 1], 0).into()).map(|()| socket)
    }

    #[tokio::test]
    async fn an_address_that_is_silent_or_refuses_is_passed() -> io::Result<()> {
        // Linux drops the requests that find the backlog full.
        let silent = bound()?.listen(0)?;
        let _backlog = TcpStream::connect(silent.local_addr()?).await?;
        let (refusing, serving) = (bound()?, TcpListener::bind("127.0.0.1:0").await?);
        let [silent, refusing, serving] = [
            silent.local_addr()?,
            refusing.local_addr()?,
            serving.local_addr()?,
        ];
        let addresses = [silent, refusing, serving];
        let stream = timeout(Duration::from_secs(60), connect(&addresses)).await??;
        assert_eq!(stream.peer_addr()?, serving);

        let error = connect(&[refusing, refusing]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        assert_eq!(
            connect(&[]).await.unwrap_err().kind(),
            io::ErrorKind::NotFound
        );
        Ok(())
    }
}
