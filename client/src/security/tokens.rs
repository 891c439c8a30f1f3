//! Obtains, caches and refreshes OAuth bearer tokens.

use super::Sasl;
use crate::error::{Error, Result};
use crate::error_kind::ErrorKind;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD as BASE64, URL_SAFE_NO_PAD};
use serde_json::Value;
use std::fmt;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tidelog_http_client::{Fetcher, TrustRoots};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// The timeout for a token command or an identity provider.
const TIME_MAX: Duration = Duration::from_secs(20);
/// The maximum size of an identity provider's response.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The fraction of its lifetime for which a token is cached. Connections reauthenticate after 0.85
/// of their session, and need a new token by then.
const CACHED_LIFETIME_FRACTION: f64 = 0.8;
/// How long a failure is cached. Every connection needs a token, and a hung source would otherwise
/// block each of them in turn.
const FAILURE_CACHE_TIME: Duration = Duration::from_secs(1);

/// A source of bearer tokens. All connections of a client share one token, if its lifetime is
/// known; see [`Sasl::tokens`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum TokenSource {
    /// A file that contains a token and is refreshed externally.
    File(PathBuf),
    /// An `sh` command that prints a token. Error messages quote the command, so it should contain
    /// no secret.
    Command(String),
    /// An identity provider, using the client credentials grant.
    ClientCredentials(ClientCredentials),
}

/// The parameters of the OAuth client credentials grant (RFC 6749, section 4.4).
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClientCredentials {
    /// The token endpoint, such as `https://…/token`.
    pub url: String,
    /// The OAuth client ID.
    pub client: String,
    /// The client secret.
    pub secret: String,
    /// The requested scopes, separated by spaces. `None` uses the provider's default.
    pub scope: Option<String>,
    /// A PEM file with the CAs to trust for the provider. `None` uses the system's.
    pub authorities: Option<PathBuf>,
}

/// Omits the secret.
impl fmt::Debug for ClientCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCredentials")
            .field("url", &self.url)
            .field("client", &self.client)
            .finish_non_exhaustive()
    }
}

impl ClientCredentials {
    /// Creates credentials without a scope that trust the system's CAs.
    pub fn new(
        url: impl Into<String>,
        client: impl Into<String>,
        secret: impl Into<String>,
    ) -> ClientCredentials {
        ClientCredentials {
            url: url.into(),
            client: client.into(),
            secret: secret.into(),
            scope: None,
            authorities: None,
        }
    }
}

/// A token and its remaining lifetime.
struct Token {
    text: String,
    lifetime: Option<Duration>,
}

/// The source's last result and when it expires.
type Cached = Option<(Result<String>, Instant)>;

impl Sasl {
    /// Creates a [`Sasl::OAuthBearer`] that gets tokens from `source` and reuses each for four
    /// fifths of its remaining lifetime, according to the provider's `expires_in` or the claim
    /// `exp` of a JWT. A token with neither is not reused.
    pub fn tokens(source: TokenSource) -> Sasl {
        let (source, cached) = (Arc::new(source), Arc::new(Mutex::new(None)));
        Sasl::oauth_bearer(move || {
            let (source, cached) = (source.clone(), cached.clone());
            async move { source.token(&cached).await }
        })
    }
}

impl TokenSource {
    async fn token(&self, cached: &Mutex<Cached>) -> Result<String> {
        // Callers that arrive during a fetch wait for it and share its result.
        let mut cached = cached.lock().await;
        if let Some((token, until)) = &*cached
            && *until > Instant::now()
        {
            return token.clone();
        }
        let (token, valid_for) = match self.get().await {
            Ok(Token { text, lifetime }) => {
                let lifetime = lifetime.or_else(|| remaining_lifetime(&text));
                (
                    Ok(text),
                    lifetime.map(|time| time.mul_f64(CACHED_LIFETIME_FRACTION)),
                )
            }
            Err(error) => (Err(error), Some(FAILURE_CACHE_TIME)),
        };
        let until = valid_for.and_then(|time| Instant::now().checked_add(time));
        *cached = until.map(|until| (token.clone(), until));
        token
    }

    async fn get(&self) -> Result<Token> {
        let got = match self {
            TokenSource::File(path) => {
                let shown = path.display();
                let bytes = tokio::fs::read(path).await;
                let bytes = bytes.map_err(|e| format!("{shown}: {e}"));
                bytes.and_then(|bytes| parse_token_bytes(&bytes, &shown))
            }
            TokenSource::Command(line) => run(line).await,
            TokenSource::ClientCredentials(client) => client.request_token().await?,
        };
        // Report a retriable error: a missing token may be temporary, and must not fail pending
        // sends.
        got.map_err(|reason| Error::Connection {
            address: "the token source".into(),
            reason: format!("no bearer token: {reason}"),
            kind: Some(ErrorKind::NoToken),
        })
    }
}

/// Extracts the token from a file's contents or a command's output.
fn parse_token_bytes(bytes: &[u8], origin: &dyn fmt::Display) -> Result<Token, String> {
    let text = tidelog_values::text::decode(bytes).map_err(|e| format!("{origin}: {e}"))?;
    parse_token(&text, origin)
}

fn parse_token(text: &str, origin: &dyn fmt::Display) -> Result<Token, String> {
    let text = text.trim();
    // Whitespace or control characters would break the SASL message that carries the token.
    if text.is_empty() || text.contains(|c: char| c.is_whitespace() || c.is_control()) {
        return Err(format!(
            "{origin} provides no valid token; expected a single word"
        ));
    }
    Ok(Token {
        text: text.to_owned(),
        lifetime: None,
    })
}

async fn run(line: &str) -> Result<Token, String> {
    let mut command = Command::new("sh");
    command
        .args(["-c", line])
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let ran = timeout(TIME_MAX, command.output()).await;
    let ran = ran.map_err(|_| format!("`{line}` took longer than {} s", TIME_MAX.as_secs()))?;
    let output = ran.map_err(|e| format!("`{line}`: {e}"))?;
    if !output.status.success() {
        let reply = String::from_utf8_lossy(&output.stderr);
        let reply = reply.trim().lines().last();
        let reply = reply.map_or(String::new(), |reply| format!(": {reply}"));
        return Err(format!("`{line}` failed with {}{reply}", output.status));
    }
    parse_token_bytes(&output.stdout, &format!("`{line}`"))
}

/// Returns the remaining lifetime of a JWT (RFC 7519) from its `exp` claim. The broker, not the
/// client, validates the token.
fn remaining_lifetime(token: &str) -> Option<Duration> {
    let claims = token.split('.').nth(1)?;
    let claims = URL_SAFE_NO_PAD.decode(claims.trim_end_matches('=')).ok()?;
    let claims: Value = serde_json::from_slice(&claims).ok()?;
    let ends = Duration::try_from_secs_f64(claims.get("exp")?.as_f64()?).ok()?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    Some(ends.saturating_sub(now))
}

/// Encodes text as `application/x-www-form-urlencoded`.
fn encode(text: &str) -> String {
    let mut encoded = String::new();
    for byte in text.bytes() {
        match byte {
            b' ' => encoded.push('+'),
            _ if byte.is_ascii_alphanumeric() || b"-_.*".contains(&byte) => {
                encoded.push(char::from(byte));
            }
            _ => encoded.push_str(&format!("%{byte:02X}")),
        }
    }
    encoded
}

impl ClientCredentials {
    /// Requests a token.
    ///
    /// # Errors
    /// The outer result fails if the provider rejects the client's credentials, which is not
    /// retriable.
    async fn request_token(&self) -> Result<Result<Token, String>> {
        let basic_auth = format!("{}:{}", encode(&self.client), encode(&self.secret));
        let basic_auth = format!("Basic {}", BASE64.encode(basic_auth));
        let headers = [
            ("authorization", &*basic_auth),
            ("content-type", "application/x-www-form-urlencoded"),
        ];
        let mut form = "grant_type=client_credentials".to_owned();
        if let Some(scope) = &self.scope {
            form.push_str(&format!("&scope={}", encode(scope)));
        }
        let fetcher = Fetcher {
            trust_roots: match &self.authorities {
                Some(file) => TrustRoots::File(file.clone()),
                None => TrustRoots::System,
            },
            timeout: TIME_MAX,
            max_response_bytes: RESPONSE_BYTES_MAX,
        };
        let response = fetcher.post(&self.url, &headers, form).await;
        let response = match response {
            Ok(response) => response,
            Err(error) => return Ok(Err(error.to_string())),
        };
        // An error response carries its reason in the JSON body (RFC 6749, section 5.2).
        let reply: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let field = |name: &str| reply.get(name).and_then(Value::as_str);
        if let Some(error) = field("error") {
            let more = field("error_description").unwrap_or("no reason given");
            let reason = format!("client {:?} was rejected: {error} ({more})", self.client);
            if matches!(response.status, 400 | 401) {
                return Err(Error::Authentication {
                    address: self.url.as_str().into(),
                    reason,
                    kind: Some(ErrorKind::ClientRejectedByProvider),
                });
            }
            return Ok(Err(format!("{}: {reason}", self.url)));
        }
        let url = &self.url;
        let rejected = response.clone().document().err();
        if let Some(reason) = rejected {
            return Ok(Err(format!("{url}: {reason}")));
        }
        let token = field("access_token").unwrap_or_default();
        let lifetime = reply.get("expires_in").and_then(|time| {
            let text = time.as_str().and_then(|text| text.parse().ok());
            time.as_f64().or(text)
        });
        let lifetime = lifetime.and_then(|time| Duration::try_from_secs_f64(time).ok());
        let parse_token = parse_token(token, &format!("{url}, in \"access_token\","));
        Ok(parse_token.map(|token| Token { lifetime, ..token }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    async fn token(sasl: &Sasl) -> Result<String> {
        Ok(sasl.fetch_token().await?.unwrap_or_default())
    }

    fn signed(claims: &str) -> String {
        format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(claims))
    }

    #[tokio::test]
    async fn a_byte_order_mark_is_not_part_of_a_token() {
        let file = std::env::temp_dir().join(format!("tidelog-{}", uuid::Uuid::new_v4()));
        std::fs::write(&file, "\u{feff}opaque \r\n").unwrap();
        let read = token(&Sasl::tokens(TokenSource::File(file.clone()))).await;
        std::fs::remove_file(&file).unwrap();
        assert_eq!(read.unwrap(), "opaque");
    }

    #[test]
    fn the_lifetime_is_read_from_the_exp_claim() {
        assert_eq!(
            remaining_lifetime(&signed("{\"exp\":1}")),
            Some(Duration::ZERO)
        );
        let hour = remaining_lifetime(&signed("{\"exp\":99999999999}")).unwrap();
        assert!(hour > Duration::from_secs(3_600));
        for silent in ["opaque", "a.b.c", &signed("{}"), &signed("{\"exp\":-1}")] {
            assert_eq!(remaining_lifetime(silent), None, "{silent}");
        }
    }

    #[tokio::test]
    async fn the_command_reruns_when_its_token_is_about_to_expire() {
        let path = std::env::temp_dir().join(format!("tidelog-{}", uuid::Uuid::new_v4()));
        let file = path.display();
        let good = signed("{\"exp\":99999999999}");
        let ended = signed("{\"exp\":1}");
        // This expiry time overflows the clock.
        let endless = signed("{\"exp\":1.5e19}");
        let opaque = "opaque".to_owned();
        for (printed, runs) in [(good, 1), (ended, 3), (endless, 3), (opaque, 3)] {
            let line = format!("echo x >> {file}; echo {printed}");
            let sasl = Sasl::tokens(TokenSource::Command(line));
            for _ in 0..3 {
                assert_eq!(token(&sasl).await.unwrap(), printed);
            }
            let ran = std::fs::read_to_string(&path).unwrap();
            assert_eq!(ran.lines().count(), runs);
            std::fs::remove_file(&path).unwrap();
        }
        let line = format!("echo x >> {file}; echo no >&2; exit 3");
        let failing = Sasl::tokens(TokenSource::Command(line));
        let (reported, again) = tokio::join!(token(&failing), token(&failing));
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            "x\n",
            "both callers share one run"
        );
        std::fs::remove_file(&path).unwrap();
        let reported = reported.unwrap_err();
        assert_eq!(reported.to_string(), again.unwrap_err().to_string());
        assert!(
            reported.is_transient() && reported.to_string().contains("exit status: 3: no"),
            "{reported}"
        );
        let missing = Sasl::tokens(TokenSource::File(path));
        token(&missing).await.unwrap_err();
    }

    #[tokio::test]
    async fn client_credentials_are_sent_and_a_rejection_is_reported() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/token", listener.local_addr().unwrap());
        let serving = tokio::spawn(async move {
            let mut requests = Vec::new();
            for (status, body) in [
                ("200 OK", r#"{"access_token":"abc","expires_in":3600}"#),
                ("401 Unauthorized", r#"{"error":"invalid_client"}"#),
            ] {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"scope=a+b%26c") {
                    assert!(stream.read_buf(&mut request).await.unwrap() > 0);
                }
                let length = body.len();
                let response =
                    format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
                stream.write_all(response.as_bytes()).await.unwrap();
                requests.push(String::from_utf8(request).unwrap());
            }
            requests
        });
        let mut client = ClientCredentials::new(url, "app", "s:1");
        client.scope = Some("a b&c".to_owned());
        let source = TokenSource::ClientCredentials(client);
        assert!(!format!("{source:?}").contains("s:1"));
        let sasl = Sasl::tokens(source.clone());
        assert_eq!(token(&sasl).await.unwrap(), "abc");
        // The cached token is valid for an hour.
        assert_eq!(token(&sasl).await.unwrap(), "abc");
        let rejected = token(&Sasl::tokens(source)).await.unwrap_err();
        let reported = rejected.to_string();
        assert!(!rejected.is_transient(), "{reported}");
        assert!(
            reported.contains("client \"app\" was rejected: invalid_client"),
            "{reported}"
        );
        let requests = serving.await.unwrap();
        let shown = format!("Basic {}", BASE64.encode("app:s%3A1"));
        assert!(requests[0].contains(&shown), "{}", requests[0]);
    }
}
