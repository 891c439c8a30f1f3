//! Authenticates and parses a request of the management API.

use super::rates::Rates;
use super::response::ApiError;
use crate::error::Exception;
use axum::body::{Body, HttpBody as _};
use axum::extract::{Query, Request};
use axum::http::{HeaderMap, Method, StatusCode, header};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::sync::Arc;
use tidelog_broker_api::authentication::{basic_credentials, bearer_token};
use tidelog_messaging::budget::{Account, Upload};
use tidelog_messaging::catalog::{DEFAULT_NAMESPACE, Protocol};
use tidelog_messaging::json::tree_bytes;
use tidelog_messaging::{Client, Messaging, Session, User};

const BODY_BYTES_MAX: usize = 1 << 20;
/// The maximum size of a large body, which is a definitions file or the largest message in Base64.
const LARGE_BODY_BYTES_MAX: usize = 32 << 20;

/// The state that all requests share.
pub struct Api {
    pub core: Arc<dyn Messaging>,
    pub rates: Rates,
}

pub struct Call {
    pub api: Arc<Api>,
    pub user: User,
    pub listener: String,
    pub method: Method,
    /// The decoded segments of the path after `/api/`.
    pub path: Vec<String>,
    pub headers: HeaderMap,
    query: HashMap<String, String>,
    pub account: Account,
    /// The request's body, which is not read until a handler asks for it.
    body: Mutex<Body>,
    /// The memory that is charged for the body and its parsed form, for as long as the request
    /// runs.
    upload: Mutex<Option<Upload>>,
}

impl Call {
    pub async fn accept(api: Arc<Api>, request: Request) -> Result<Call, ApiError> {
        let (parts, body) = request.into_parts();
        let path = segments(parts.uri.path())?;
        check_origin(&parts.headers)?;
        let session = parts.extensions.get::<Arc<dyn Session>>().cloned();
        let session = session.ok_or_else(ApiError::unauthenticated)?;
        let credentials = credentials(&parts.headers);
        let (name, password) = credentials.ok_or_else(ApiError::unauthenticated)?;
        let user = session.authenticate_as(&name, &password);
        let user = user.await.ok_or_else(ApiError::unauthenticated)?;

        let query = Query::<HashMap<String, String>>::try_from_uri(&parts.uri);
        let Query(query) = query.map_err(|error| ApiError::invalid(error.body_text()))?;
        Ok(Call {
            api,
            user,
            listener: session.listener().to_owned(),
            method: parts.method,
            path,
            headers: parts.headers,
            query,
            account: session.account().clone(),
            body: Mutex::new(body),
            upload: Mutex::default(),
        })
    }

    /// Returns a call without a request, for a client that another listener has authenticated.
    pub fn of(core: Arc<dyn Messaging>, client: &Client) -> Call {
        let rates = Rates::default();
        Call {
            api: Arc::new(Api { core, rates }),
            user: client.user.clone(),
            listener: client.listener.clone(),
            method: Method::GET,
            path: Vec::new(),
            headers: HeaderMap::new(),
            query: HashMap::new(),
            account: client.account.clone(),
            body: Mutex::default(),
            upload: Mutex::default(),
        }
    }

    pub fn core(&self) -> &dyn Messaging {
        &*self.api.core
    }

    /// Returns the user as a client of a virtual host, without checking that the virtual host
    /// exists.
    pub fn client(&self, vhost: &str) -> Client {
        Client {
            user: self.user.clone(),
            namespace: vhost.to_owned(),
            listener: self.listener.clone(),
            protocol: Protocol::Amqp,
            connection: None,
            account: self.account.clone(),
        }
    }

    /// Returns the user as a client of a virtual host, or fails if the virtual host does not exist.
    pub async fn enter(&self, vhost: &str) -> Result<Client, ApiError> {
        let client = self.client(vhost);
        match checked(&client, self.core().has_namespace(vhost).await)? {
            true => Ok(client),
            false => Err(ApiError::not_found(format!("no vhost '{vhost}'"))),
        }
    }

    /// Returns the user as a client of one virtual host, or of each virtual host that the user may
    /// see.
    pub async fn enter_each(&self, vhost: Option<&str>) -> Result<Vec<Client>, ApiError> {
        // Entering a virtual host also waits for current metadata, from which the list below is
        // read.
        let entered = self.enter(vhost.unwrap_or(DEFAULT_NAMESPACE)).await?;
        if vhost.is_some() {
            return Ok(vec![entered]);
        }
        let names = self.core().namespaces(&self.user);
        Ok(names.iter().map(|name| self.client(name)).collect())
    }

    pub fn parameter(&self, name: &str) -> Option<&str> {
        let value = self.query.get(name).map(String::as_str);
        value.filter(|value| !value.is_empty())
    }

    pub fn flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.query.get(name) {
            None => Ok(false),
            Some(value) => value.to_ascii_lowercase().parse().map_err(|_| {
                ApiError::invalid(format!("the parameter '{name}' must be true or false"))
            }),
        }
    }

    /// Reads the body and parses it as JSON. The body can be read only once, and an empty body
    /// counts as an empty object.
    pub async fn json<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        self.json_after(std::convert::identity).await
    }

    /// Reads the body like [`Call::json`], but lets `prepare` turn its text into JSON first.
    pub async fn json_after<T: DeserializeOwned>(
        &self,
        prepare: fn(String) -> String,
    ) -> Result<T, ApiError> {
        let is_large = self
            .path
            .first()
            .is_some_and(|first| first == "definitions")
            || self.path.last().is_some_and(|last| last == "publish");
        let limit = match is_large {
            true => LARGE_BODY_BYTES_MAX,
            false => BODY_BYTES_MAX,
        };
        let body = std::mem::take(&mut *self.body.lock());
        let (mut upload, announced) = (self.account.upload(), body.size_hint().lower());
        let bytes = (upload.read_to_end((body.into_data_stream(), announced), limit)).await?;
        let length = bytes.len();
        let decode = move || {
            let text = tidelog_values::text::decode_json(&bytes).map(prepare);
            text.map(|text| (text.len() + tree_bytes(text.as_bytes()), text))
        };
        let decoded = self.account.work_on(length, decode).await;
        let (memory_bytes, text) =
            decoded.map_err(|error| ApiError::invalid(format!("invalid body: {error}")))?;
        upload.resize(memory_bytes).await?;
        *self.upload.lock() = Some(upload);
        self.account.work_on(length, || parse(&text)).await
    }
}

fn parse<T: DeserializeOwned>(text: &str) -> Result<T, ApiError> {
    let text = Some(text).filter(|text| !text.trim().is_empty());
    let text = text.unwrap_or("{}");
    if !text.trim_start().starts_with('{') {
        return Err(ApiError::invalid("the body must be a JSON object"));
    }
    let parsed = serde_json::from_str(text);
    parsed.map_err(|error| ApiError::invalid(format!("invalid JSON: {error}")))
}

/// Translates an error of the core to an error of this API.
pub fn checked<T>(client: &Client, result: tidelog_messaging::Result<T>) -> Result<T, ApiError> {
    result.map_err(|error| Exception::of(error, client).into())
}

fn segments(path: &str) -> Result<Vec<String>, ApiError> {
    let no_page = || ApiError::not_found("this port serves only the management API, under /api/");
    let path = path.strip_prefix("/api/").ok_or_else(no_page)?;
    let decode = |segment: &str| match percent_decode_str(segment).decode_utf8() {
        Ok(decoded) => Ok(decoded.into_owned()),
        Err(_) => Err(ApiError::invalid("the path is not UTF-8")),
    };
    path.split_terminator('/').map(decode).collect()
}

/// Rejects a request that comes from a web page. A browser repeats Basic credentials for any page,
/// and no page belongs to this API.
fn check_origin(headers: &HeaderMap) -> Result<(), ApiError> {
    let site = headers.get("sec-fetch-site");
    if headers.contains_key(header::ORIGIN) || site.is_some_and(|site| site != "none") {
        let reason = "the management API rejects requests from web pages";
        return Err(ApiError::new(StatusCode::FORBIDDEN, reason));
    }
    Ok(())
}

fn credentials(headers: &HeaderMap) -> Option<(String, String)> {
    let token = bearer_token(headers).map(|token| (String::new(), token.to_owned()));
    token.or_else(|| basic_credentials(headers))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    #[test]
    fn segments_are_decoded_and_may_be_empty() {
        let decoded = segments("/api/exchanges/%2F//a%20b+c/").unwrap();
        assert_eq!(decoded, ["exchanges", "/", "", "a b+c"]);
        assert_eq!(segments("/api/%ff").unwrap_err().status, 400);
        assert_eq!(segments("/").unwrap_err().status, 404);
    }

    #[test]
    fn a_password_may_contain_colons() {
        let value = format!("basic {}", STANDARD.encode("ann:a:b"));
        let headers = HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]);
        let expected = ("ann".to_owned(), "a:b".to_owned());
        assert_eq!(credentials(&headers), Some(expected));
    }
}
