//! Encrypts the secrets that front ends keep in the catalog.

/// The prefix of an encrypted text. The rest has only letters, digits, `-` and `_`.
pub const SEALED_PREFIX: &str = "tl-sealed.";

/// Encrypts and decrypts secrets. `context` says where a secret may be used, so that its encrypted
/// form is useless anywhere else.
pub trait Vault: Send + Sync + 'static {
    /// Encrypts a secret. Equal arguments have equal results. Returns the secret itself if the
    /// cluster has no key, or the secret is encrypted already.
    fn seal(&self, secret: &str, context: &str) -> String;

    /// Decrypts a text, or returns it as it is if it is not encrypted. Returns `None` if it was
    /// encrypted with another key or context.
    fn open(&self, text: &str, context: &str) -> Option<String>;

    /// Encrypts the query of a URL, where receivers expect their tokens.
    fn seal_url(&self, url: &str) -> String {
        match url.split_once('?') {
            Some((base, query)) => format!("{base}?{}", self.seal(query, base)),
            None => url.to_owned(),
        }
    }

    fn open_url(&self, url: &str) -> Option<String> {
        match url.split_once('?') {
            Some((base, query)) => Some(format!("{base}?{}", self.open(query, base)?)),
            None => Some(url.to_owned()),
        }
    }

    /// Returns the whole URL to a user who may change it, if it can be decrypted. Otherwise the
    /// result is that of [`masked_url`].
    fn shown_url(&self, url: &str, may_alter: bool) -> String {
        let whole = self.open_url(url).filter(|_| may_alter);
        whole.unwrap_or_else(|| masked_url(url))
    }
}

/// Returns the URL without its query.
pub fn masked_url(url: &str) -> String {
    let masked = |(base, _)| format!("{base}?…");
    url.split_once('?').map_or_else(|| url.to_owned(), masked)
}

/// Returns whether the query of the URL is encrypted. A client must not pass such a URL, because it
/// could then read the query of any encrypted URL that it has seen.
pub fn is_sealed_url(url: &str) -> bool {
    url.split_once('?')
        .is_some_and(|(_, query)| query.starts_with(SEALED_PREFIX))
}

/// The reason for refusing a URL whose query is encrypted.
pub const SEALED_URL_REFUSAL: &str = "the query of a URL must not begin with \"tl-sealed.\"";
