//! `tidelog health`: probes the local broker's HTTP endpoint, for container images without a shell.

use crate::start::Settings;
use crate::wait_notice::{self, WaitNotice};
use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::time::{Duration, Instant};
use tidelog_broker::config::Address;
use tidelog_commands::{color, units};

/// Timeout for one request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between probes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum response size.
const RESPONSE_BYTES_MAX: u64 = 64 * 1024;

/// Succeeds if the broker responds at the address in its settings.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  tidelog health --ready --config /etc/tidelog/broker.toml\n  tidelog \
         health --ready --wait 60    wait until it is ready, or show why not\n  tidelog cluster \
         status              check the whole cluster"
)]
pub struct Health {
    #[command(flatten)]
    settings: Settings,
    /// Also check readiness: the cluster has a quorum and all local replicas are open
    #[arg(long)]
    ready: bool,
    /// Wait up to this long for the broker to become healthy
    #[arg(
        long,
        value_name = "SECONDS",
        value_parser = units::seconds,
        default_value_t = 0,
        hide_default_value = true
    )]
    wait: u64,
}

impl Health {
    pub fn run(self) -> Result<()> {
        let config = self.settings.load()?;
        let listener = &config.fixed.http_listener;
        let path = if self.ready { "/readyz" } else { "/healthz" };
        let limit = Duration::from_secs(self.wait);
        let body = wait(|| probe(listener, path), limit)?;
        if self.ready {
            print!("{body}");
        } else {
            println!("alive");
        }
        Ok(())
    }
}

/// Probes until the broker is healthy, printing the reason for waiting to standard error.
fn wait(probe: impl Fn() -> Result<String>, limit: Duration) -> Result<String> {
    let began = Instant::now();
    let mut reasons = WaitNotice::default();
    loop {
        let error = match probe() {
            Ok(body) => return Ok(body),
            Err(error) => error,
        };
        let waited = began.elapsed();
        if waited >= limit {
            return Err(error);
        }
        reasons.report(waited, &format!("{error:#}"));
        std::thread::sleep(POLL_INTERVAL.min(limit - waited));
    }
}

/// Returns the response body if the broker is healthy.
fn probe(listener: &str, path: &str) -> Result<String> {
    let url = format!("http://{listener}{path}");
    let (status, body) = get(listener, path).map_err(|error| {
        let cause = error.downcast_ref::<std::io::Error>();
        if cause.is_some_and(|cause| cause.kind() == ErrorKind::ConnectionRefused) {
            anyhow!(
                "{url}: {error}; no broker is running there; use --config FILE to check \
                 another broker"
            )
        } else {
            error.context(url.clone())
        }
    })?;
    if status != 200 {
        bail!(
            "{url} returned {status}: {}",
            wait_notice::summarize_response(&body)
        );
    }
    Ok(body)
}

/// The addresses at which this machine may reach a listener. A container without IPv6 can bind `[::]`,
/// but has no `::1`.
fn local_addresses(bound: SocketAddr) -> Vec<SocketAddr> {
    let v4 = SocketAddr::from((Ipv4Addr::LOCALHOST, bound.port()));
    match bound {
        _ if !bound.ip().is_unspecified() => vec![bound],
        SocketAddr::V4(_) => vec![v4],
        SocketAddr::V6(_) => vec![(Ipv6Addr::LOCALHOST, bound.port()).into(), v4],
    }
}

/// Sends a GET request to a local server and returns the status and body.
fn get(listener: &str, path: &str) -> Result<(u16, String)> {
    let Address { host, port } = listener.parse().context("http.listener")?;
    let addresses = (host.as_str(), port).to_socket_addrs()?;
    let mut connected = None;
    for address in addresses.flat_map(local_addresses) {
        let attempt = TcpStream::connect_timeout(&address, REQUEST_TIMEOUT);
        if connected.insert(attempt).is_ok() {
            break;
        }
    }
    let mut stream = connected.context("no such host")??;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    stream.set_write_timeout(Some(REQUEST_TIMEOUT))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {listener}\r\n\r\n")?;
    read_response(BufReader::new(stream.take(RESPONSE_BYTES_MAX)))
}

/// Reads a complete HTTP response.
fn read_response(mut stream: impl BufRead) -> Result<(u16, String)> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let status = line.strip_prefix("HTTP/").and_then(|rest| {
        let status = rest.split_whitespace().nth(1)?;
        status.parse().ok()
    });
    let status = status.with_context(|| format!("not an HTTP response: {line:?}"))?;
    while !line.trim_end().is_empty() {
        line.clear();
        stream.read_line(&mut line)?;
    }
    let mut body = Vec::new();
    stream.read_to_end(&mut body)?;
    Ok((status, color::plain(&String::from_utf8_lossy(&body))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn the_response_body_has_the_reasons() {
        let text = "HTTP/1.0 503 Unavailable\r\nx: y\r\n\r\nnot ready\nalone\n\x1b[2Jfull\n";
        let (status, body) = read_response(text.as_bytes()).unwrap();
        assert_eq!(
            (status, &*wait_notice::summarize_response(&body)),
            (503, "alone; \\u{1b}[2Jfull")
        );
        for wrong in ["", "SSH-2.0-x 200\r\n", "HTTP/1.1\r\n", "HTTP/1.1 ok\r\n"] {
            read_response(wrong.as_bytes()).unwrap_err();
        }
    }

    #[test]
    fn probes_repeat_until_healthy_or_timeout() {
        let probes = Cell::new(0);
        let third = || {
            probes.set(probes.get() + 1);
            if probes.get() == 3 {
                return Ok("ready\n".to_owned());
            }
            bail!("alone")
        };
        assert!(wait(third, Duration::ZERO).is_err());
        assert_eq!(probes.get(), 1);
        assert_eq!(wait(third, Duration::from_secs(60)).unwrap(), "ready\n");
    }

    #[test]
    fn a_listener_on_all_ipv6_addresses_is_also_tried_with_ipv4() {
        let tried = |bound: &str| format!("{:?}", local_addresses(bound.parse().unwrap()));
        assert_eq!(tried("[::]:1"), "[[::1]:1, 127.0.0.1:1]");
        assert_eq!(tried("0.0.0.0:1"), "[127.0.0.1:1]");
        assert_eq!(tried("[fd00::1]:1"), "[[fd00::1]:1]");
    }
}
