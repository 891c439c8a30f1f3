//! A minimal browser for pages that work without scripts: it stores cookies, submits forms and
//! follows redirects.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The redirect limit, higher than any page needs.
const STEPS_MAX: usize = 5;

/// A browser session with one broker's console.
pub struct Browser {
    at: SocketAddr,
    cookies: BTreeMap<String, String>,
}

/// The final page, after redirects.
#[derive(Debug)]
pub struct Page {
    /// The HTTP status code.
    pub status: u16,
    /// Path and query.
    pub place: String,
    /// The response body.
    pub text: String,
}

impl Browser {
    /// Creates a browser for a broker's HTTP address.
    pub fn new(at: SocketAddr) -> Browser {
        Browser {
            at,
            cookies: BTreeMap::new(),
        }
    }

    /// Opens a page.
    ///
    /// # Errors
    /// Fails if the broker is unreachable or redirects too many times.
    pub async fn get(&mut self, place: &str) -> Result<Page> {
        self.go(format!("GET {place}"), "").await
    }

    /// Submits a URL-encoded form, as the console's own buttons do.
    ///
    /// # Errors
    /// Fails if the broker is unreachable or redirects too many times.
    pub async fn post(&mut self, place: &str, form: &str) -> Result<Page> {
        self.go(format!("POST {place}"), form).await
    }

    async fn go(&mut self, mut asked: String, mut form: &str) -> Result<Page> {
        for _ in 0..STEPS_MAX {
            let (head, text) = self.ask(&asked, form).await?;
            let field = |name: &str| {
                let mut lines = head.lines().filter_map(|line| line.split_once(": "));
                lines.find_map(|(own, value)| own.eq_ignore_ascii_case(name).then_some(value))
            };
            if let Some((cookie, _)) = field("set-cookie").and_then(|set| set.split_once(';')) {
                let (name, value) = cookie.split_once('=').context("a cookie")?;
                self.cookies.insert(name.to_owned(), value.to_owned());
            }
            let status = head.split(' ').nth(1).context("a status")?.parse()?;
            match field("location") {
                Some(next) => (asked, form) = (format!("GET {next}"), ""),
                None => {
                    let place = asked.split(' ').nth(1).unwrap_or_default().to_owned();
                    return Ok(Page {
                        status,
                        place,
                        text,
                    });
                }
            }
        }
        anyhow::bail!("too many redirects at {asked}")
    }

    /// Requests a streamed response and returns its connection.
    ///
    /// # Errors
    /// Fails if the broker is unreachable.
    pub async fn stream(&self, place: &str) -> Result<TcpStream> {
        self.send(&format!("GET {place}"), "").await
    }

    async fn send(&self, asked: &str, form: &str) -> Result<TcpStream> {
        let at = self.at;
        let cookies = self.cookies.iter();
        let cookies: Vec<_> = cookies
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let request = format!(
            "{asked} HTTP/1.1\r\nHost: {at}\r\nOrigin: http://{at}\r\nCookie: {}\r\n\
             Connection: close\r\nContent-Type: application/x-www-form-urlencoded\r\n\
             Content-Length: {}\r\n\r\n{form}",
            cookies.join("; "),
            form.len()
        );
        let mut stream = TcpStream::connect(at).await?;
        stream.write_all(request.as_bytes()).await?;
        Ok(stream)
    }

    /// Returns the head and body of one response.
    async fn ask(&self, asked: &str, form: &str) -> Result<(String, String)> {
        let mut stream = self.send(asked, form).await?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await?;
        let answer = String::from_utf8_lossy(&answer);
        let (head, text) = answer.split_once("\r\n\r\n").context("an HTTP head")?;
        Ok((head.to_owned(), text.to_owned()))
    }
}

impl Page {
    /// # Errors
    /// Fails if the status is not 200 or the body lacks one of `parts`.
    pub fn has(&self, parts: &[&str]) -> Result<()> {
        ensure!(
            self.status == 200,
            "{} has status {}:\n{}",
            self.place,
            self.status,
            self.text
        );
        for part in parts {
            ensure!(
                self.text.contains(part),
                "{part:?} is not in {}:\n{}",
                self.place,
                self.text
            );
        }
        Ok(())
    }
}
