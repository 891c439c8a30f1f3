//! Builds responses and errors, with RabbitMQ's status codes.

use crate::error::{Code, Exception};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};
use tidelog_messaging::budget::{BodyError, BudgetError};

pub type Reply = Result<Response, ApiError>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ApiError {
    pub status: StatusCode,
    pub reason: String,
}

impl ApiError {
    pub fn new(status: StatusCode, reason: impl Into<String>) -> ApiError {
        let reason = reason.into();
        ApiError { status, reason }
    }

    pub fn invalid(reason: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, reason)
    }

    pub fn not_found(reason: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, reason)
    }

    pub fn unauthenticated() -> ApiError {
        ApiError::new(StatusCode::UNAUTHORIZED, "Login failed")
    }

    /// Returns the error for a method and a path that have no handler.
    pub fn unsupported(method: &str) -> ApiError {
        match method {
            "GET" => ApiError::not_found("Tidelog's management API has no such path"),
            _ => ApiError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                format!("Tidelog's management API does not support {method} on this path"),
            ),
        }
    }
}

impl From<Exception> for ApiError {
    fn from(exception: Exception) -> ApiError {
        let status = match exception.code {
            Code::NotFound => StatusCode::NOT_FOUND,
            Code::AccessRefused => StatusCode::UNAUTHORIZED,
            Code::InternalError => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        };
        ApiError::new(status, exception.explanation)
    }
}

impl From<BudgetError> for ApiError {
    fn from(error: BudgetError) -> ApiError {
        let status = match error {
            BudgetError::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            BudgetError::TooSlow => StatusCode::REQUEST_TIMEOUT,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        ApiError::new(status, error.to_string())
    }
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> ApiError {
        match error {
            BodyError::TooLarge(_) => {
                ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string())
            }
            BodyError::Incomplete => ApiError::invalid(error.to_string()),
            BodyError::Budget(error) => error.into(),
        }
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let error = match self.status.as_u16() {
            401 | 403 => "not_authorised",
            404 => "Object Not Found",
            405 => "method_not_allowed",
            503 => "service_unavailable",
            _ => "bad_request",
        };
        let body = json!({"error": error, "reason": self.reason});
        let mut response = with_status(self.status, &body);
        if self.status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Basic realm=\"Tidelog\"");
            let headers = response.headers_mut();
            headers.insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}

pub fn with_status(status: StatusCode, body: &Value) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/json"),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (status, headers, body.to_string()).into_response()
}

pub fn ok(body: impl Into<Value>) -> Reply {
    Ok(with_status(StatusCode::OK, &body.into()))
}

pub fn no_content() -> Reply {
    Ok(StatusCode::NO_CONTENT.into_response())
}

pub fn declared(is_new: bool) -> Reply {
    match is_new {
        true => Ok(StatusCode::CREATED.into_response()),
        false => no_content(),
    }
}
