//! Reads the catalog in RabbitMQ's terms, and has a broker execute the steps that change it.

use crate::boxed;
use prost::Message;
use tidelog_client::{Admin, Destination, Error, ErrorCode, Result};
use tidelog_proto_inspection::validation::{
    DEFINITIONS_TAG, DefinitionsResponse, ExecutionResponse, Step, TAG,
};

/// Executes a step, which errors call `what`. Returns the name of the share group of a new queue.
///
/// # Errors
/// Fails if the broker refuses the step, or is too old for it.
#[boxed]
pub async fn execute(admin: &Admin, step: &Step, what: &str) -> Result<String> {
    let field = admin.send_tagged(Destination::Any, false, TAG, step.encode_to_vec().into());
    let response: ExecutionResponse = decode(field.await?.as_deref(), what)?;
    check(what, response.error_code, response.error_message)?;
    Ok(response.resource)
}

/// Returns the [JSON](DefinitionsResponse::json) of the definitions or, if there are `policies`, of their
/// effect.
///
/// # Errors
/// Fails if the broker does not respond, or is too old for the request.
#[boxed]
pub async fn definitions(admin: &Admin, policies: &[Step]) -> Result<String> {
    let what = "read the exchanges, bindings and policies";
    let request = Vec::from_iter(
        policies
            .iter()
            .flat_map(Step::encode_length_delimited_to_vec),
    );
    let field = admin.send_tagged(Destination::Any, true, DEFINITIONS_TAG, request.into());
    let response: DefinitionsResponse = decode(field.await?.as_deref(), what)?;
    check(what, response.error_code, response.error_message)?;
    Ok(response.json)
}

fn decode<T: Message + Default>(field: Option<&[u8]>, what: &str) -> Result<T> {
    let field = field.ok_or_else(|| Error::Broker {
        what: what.to_owned(),
        code: ErrorCode::UNSUPPORTED_VERSION,
        message: Some("upgrade the brokers first, or use the command of their release".to_owned()),
    })?;
    T::decode(field).map_err(|error| Error::Malformed {
        address: "the broker".into(),
        reason: format!("{what}: {error}"),
    })
}

fn check(what: &str, code: i32, message: String) -> Result<()> {
    match code {
        0 => Ok(()),
        _ => Err(Error::Broker {
            what: what.to_owned(),
            code: ErrorCode(code as i16),
            message: Some(message),
        }),
    }
}
