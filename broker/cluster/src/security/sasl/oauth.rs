//! The messages of OAUTHBEARER (RFC 7628).

/// The error challenge for a rejected token. Authentication fails only after the client has
/// acknowledged it with one byte.
pub const INVALID: &str = "{\"status\":\"invalid_token\"}";

/// The client's initial response.
pub struct ClientFirst<'a> {
    /// The authorization id. If empty, the token's subject is used.
    pub user: String,
    pub token: &'a str,
}

/// Parses `n,[a=NAME],^Aauth=Bearer TOKEN^A[KEY=VALUE^A…]^A`.
///
/// # Errors
/// Describes why the message is malformed.
pub fn read(message: &[u8]) -> Result<ClientFirst<'_>, String> {
    let text = std::str::from_utf8(message).map_err(|_| "the message is not valid UTF-8")?;
    let malformed = || "malformed OAUTHBEARER message".to_owned();
    let (header, rest) = text.split_once('\u{1}').ok_or_else(malformed)?;
    let header = header.strip_prefix("n,").and_then(|h| h.strip_suffix(','));
    let header = header.ok_or_else(malformed)?;
    let user = match header {
        "" => String::new(),
        _ => super::scram::name(header.strip_prefix("a=").ok_or_else(malformed)?)?,
    };
    let pairs = rest.strip_suffix("\u{1}\u{1}").ok_or_else(malformed)?;
    let mut pairs = pairs.split('\u{1}').map(|pair| pair.split_once('='));
    let found = pairs.find_map(|pair| pair.filter(|(key, _)| *key == "auth"));
    let (_, auth) = found.ok_or("the message contains no token")?;
    let (scheme, token) = auth.split_once(' ').ok_or_else(malformed)?;
    if !scheme.eq_ignore_ascii_case("bearer") {
        return Err("the authorization scheme is not Bearer".to_owned());
    }
    let token = token.trim_start_matches(' ');
    Ok(ClientFirst { user, token })
}
