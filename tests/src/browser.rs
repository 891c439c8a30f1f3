//! A minimal browser for pages that work without scripts: it stores cookies, submits forms and
//! follows redirects.

use anyhow::{Context, Result, ensure};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The redirect limit, higher than any page needs.
const REDIRECTS_MAX: usize = 5;

/// A browser session with one broker's console.
pub struct Browser {
    address: SocketAddr,
    cookies: BTreeMap<String, String>,
}

/// The final page, after redirects.
#[derive(Debug)]
pub struct Page {
    /// The HTTP status code.
    pub status: u16,
    /// Path and query.
    pub path: String,
    /// The response body.
    pub text: String,
}

impl Browser {
    /// Creates a browser for a broker's HTTP address.
    pub fn new(address: SocketAddr) -> Browser {
        Browser {
            address,
            cookies: BTreeMap::new(),
        }
    }

    /// Opens a page.
    ///
    /// # Errors
    /// Fails if the broker is unreachable or redirects too many times.
    pub async fn get(&mut self, path: &str) -> Result<Page> {
        self.follow_redirects(format!("GET {path}"), "").await
    }

    /// Submits a URL-encoded form, as the console's own buttons do.
    ///
    /// # Errors
    /// Fails if the broker is unreachable or redirects too many times.
    pub async fn post(&mut self, path: &str, form: &str) -> Result<Page> {
        self.follow_redirects(format!("POST {path}"), form).await
    }

    /// Submits the last form of a preview, with its hidden fields and the `typed` ones.
    ///
    /// # Errors
    /// Fails if the page has no such form, or the broker is unreachable.
    pub async fn confirm(&mut self, preview: &Page, typed: &str) -> Result<Page> {
        let form = preview.text.rsplit_once(r#"<form method="post""#);
        let (_, form) =
            form.with_context(|| format!("{} has no form:\n{}", preview.path, preview.text))?;
        let action = form
            .strip_prefix(r#" action=""#)
            .and_then(|it| it.split('"').next());
        let form = form.split("</form>").next().unwrap_or_default();
        let mut fields = typed.to_owned();
        for field in form.split(r#"<input type="hidden" name=""#).skip(1) {
            let pieces = Vec::from_iter(field.splitn(4, '"'));
            fields += &format!("&{}={}", pieces[0], pieces[2].replace('\n', "%0A"));
        }
        self.post(action.unwrap_or(&preview.path), &fields).await
    }

    /// Opens a preview, and confirms it.
    ///
    /// # Errors
    /// See [`Browser::confirm`].
    pub async fn change(&mut self, preview: &str, typed: &str) -> Result<Page> {
        let preview = self.get(preview).await?;
        self.confirm(&preview, typed).await
    }

    async fn follow_redirects(&mut self, mut request_line: String, mut form: &str) -> Result<Page> {
        for _ in 0..REDIRECTS_MAX {
            let (head, text) = self.round_trip(&request_line, form).await?;
            let field = |name: &str| {
                let mut lines = head.lines().filter_map(|line| line.split_once(": "));
                lines.find_map(|(header, value)| header.eq_ignore_ascii_case(name).then_some(value))
            };
            if let Some((cookie, _)) = field("set-cookie").and_then(|set| set.split_once(';')) {
                let (name, value) = cookie.split_once('=').context("a cookie")?;
                self.cookies.insert(name.to_owned(), value.to_owned());
            }
            let status = head.split(' ').nth(1).context("a status")?.parse()?;
            match field("location") {
                Some(next) => (request_line, form) = (format!("GET {next}"), ""),
                None => {
                    let path = request_line
                        .split(' ')
                        .nth(1)
                        .unwrap_or_default()
                        .to_owned();
                    return Ok(Page { status, path, text });
                }
            }
        }
        anyhow::bail!("too many redirects at {request_line}")
    }

    /// Requests a streamed response and returns its connection.
    ///
    /// # Errors
    /// Fails if the broker is unreachable.
    pub async fn stream(&self, path: &str) -> Result<TcpStream> {
        self.send(&format!("GET {path}"), "").await
    }

    async fn send(&self, request_line: &str, form: &str) -> Result<TcpStream> {
        let address = self.address;
        let cookies = self.cookies.iter();
        let cookies: Vec<_> = cookies
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let request = format!(
            "{request_line} HTTP/1.1\r\nHost: {address}\r\nOrigin: http://{address}\r\nCookie: {}\r\n\
             Connection: close\r\nContent-Type: application/x-www-form-urlencoded\r\n\
             Content-Length: {}\r\n\r\n{form}",
            cookies.join("; "),
            form.len()
        );
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request.as_bytes()).await?;
        Ok(stream)
    }

    /// Returns the head and body of one response.
    async fn round_trip(&self, request_line: &str, form: &str) -> Result<(String, String)> {
        let mut stream = self.send(request_line, form).await?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response).await?;
        let response = String::from_utf8_lossy(&response);
        let (head, text) = response.split_once("\r\n\r\n").context("an HTTP head")?;
        Ok((head.to_owned(), text.to_owned()))
    }
}

impl Page {
    /// The value of a hidden field, as the page has it.
    ///
    /// # Errors
    /// Fails if the page has no such field.
    pub fn field(&self, name: &str) -> Result<String> {
        let start = format!("type=\"hidden\" name=\"{name}\" value=\"");
        let value = self
            .text
            .split_once(&start)
            .and_then(|it| it.1.split_once('"'));
        let (value, _) = value.with_context(|| format!("{} has no field {name}", self.path))?;
        Ok(value.to_owned())
    }

    /// # Errors
    /// Fails if the status is not 200 or the body lacks one of `parts`.
    pub fn has(&self, parts: &[&str]) -> Result<()> {
        ensure!(
            self.status == 200,
            "{} has status {}:\n{}",
            self.path,
            self.status,
            self.text
        );
        for part in parts {
            ensure!(
                self.text.contains(part),
                "{part:?} is not in {}:\n{}",
                self.path,
                self.text
            );
        }
        Ok(())
    }
}
