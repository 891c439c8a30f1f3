//! The errors of the API. The SDKs tell them apart by the HTTP status.

use super::xml::leaf;
use crate::azure::not_found_text;
use hyper::StatusCode;
use tidelog_messaging::Error;
use tidelog_messaging::budget::BodyError;

pub type Result<T> = std::result::Result<T, ApiError>;

#[derive(Debug)]
pub struct ApiError {
    pub status: StatusCode,
    detail: String,
}

impl ApiError {
    pub fn new(status: StatusCode, detail: impl Into<String>) -> ApiError {
        ApiError {
            status,
            detail: detail.into(),
        }
    }

    pub fn invalid(detail: impl Into<String>) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, detail)
    }

    /// Returns an error with the status 401, which Service Bus uses both for missing credentials
    /// and for missing permissions.
    pub fn unauthorized(reason: &str) -> ApiError {
        ApiError::new(
            StatusCode::UNAUTHORIZED,
            format!("Unauthorized access: {reason}"),
        )
    }

    pub fn not_found(name: &str) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, not_found_text(name))
    }

    pub fn exists(name: &str) -> ApiError {
        ApiError::new(
            StatusCode::CONFLICT,
            format!("The messaging entity '{name}' already exists."),
        )
    }

    pub fn to_xml(&self) -> String {
        let (code, detail) = (
            leaf("Code", self.status.as_u16()),
            leaf("Detail", &self.detail),
        );
        format!("<Error>{code}{detail}</Error>")
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> ApiError {
        match error {
            Error::NotFound { name, .. } => ApiError::not_found(&name),
            Error::Forbidden { .. } => ApiError::unauthorized(&error.to_string()),
            Error::Unavailable(reason) => ApiError::new(StatusCode::SERVICE_UNAVAILABLE, reason),
            _ => ApiError::invalid(error.to_string()),
        }
    }
}

impl From<BodyError> for ApiError {
    fn from(error: BodyError) -> ApiError {
        match error {
            BodyError::TooLarge(_) => {
                ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, error.to_string())
            }
            BodyError::Incomplete => ApiError::invalid(error.to_string()),
            BodyError::Budget(error) => Error::from(error).into(),
        }
    }
}
