//! Has a broker validate a series of changes together.

use crate::boxed;
use prost::Message as _;
use tidelog_client::{Admin, Destination, Error, ErrorCode, Result};
pub use tidelog_proto_inspection::validation::{Problem, SettingChange, Step, StepKind};
use tidelog_proto_inspection::validation::{TAG, ValidationResponse};

/// Returns the first problems of the steps. Apache Kafka and older brokers report none.
///
/// # Errors
/// Fails if the broker does not respond, or its metadata is not current.
#[boxed]
pub async fn problems(admin: &Admin, steps: &[Step]) -> Result<Vec<Problem>> {
    let mut request = Vec::<u8>::new();
    for step in steps {
        request.extend(step.encode_length_delimited_to_vec());
    }
    let field = admin
        .send_tagged(Destination::Any, true, TAG, request.into())
        .await?;
    let response = ValidationResponse::decode(field.unwrap_or_default()).map_err(|error| {
        Error::Malformed {
            address: "the broker".into(),
            reason: format!("the validation response: {error}"),
        }
    })?;
    let code = ErrorCode(response.error_code as i16);
    if response.error_code == 0 || code == ErrorCode::UNSUPPORTED_VERSION {
        return Ok(response.problems);
    }
    Err(Error::Broker {
        what: "validate the changes".to_owned(),
        code,
        message: Some(response.error_message),
    })
}
