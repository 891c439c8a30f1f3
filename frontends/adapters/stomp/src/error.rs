//! The failure for which the broker sends `ERROR` and closes the connection.

use tidelog_messaging::Error;

pub type Result<T = ()> = std::result::Result<T, Failure>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    pub message: String,
    /// The receipt that the failed frame asked for.
    pub receipt: Option<String>,
    pub is_not_found: bool,
}

pub fn failure(message: impl Into<String>) -> Failure {
    Failure {
        message: message.into(),
        receipt: None,
        is_not_found: false,
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure {
            is_not_found: matches!(error, Error::NotFound { .. }),
            ..failure(error.to_string())
        }
    }
}
