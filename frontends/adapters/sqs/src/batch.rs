//! Batch requests, whose entries each have their own result.

use crate::error::{Api, Error, Result};
use crate::wire::{Input, is_name};
use serde_json::{Value as Json, json};

const ENTRIES_MAX: usize = 10;

/// Returns the entries of a batch request, after checking their number and their ids.
pub fn entries<'a>(api: Api, input: Input<'a>, operation: &str) -> Result<Vec<Input<'a>>> {
    let is_sqs = api == Api::Sqs;
    let all = input.list(if is_sqs {
        "Entries"
    } else {
        "PublishBatchRequestEntries"
    })?;
    let error = |name, sqs: &str, sns: &str| Err(Error::new(name, if is_sqs { sqs } else { sns }));
    if all.is_empty() {
        return Err(Error::new(
            "EmptyBatchRequest",
            format!("There should be at least one {operation}RequestEntry in the request."),
        ));
    }
    if all.len() > ENTRIES_MAX {
        let sqs = format!(
            "Maximum number of entries per request are 10. You have sent {}.",
            all.len()
        );
        return error(
            "TooManyEntriesInBatchRequest",
            &sqs,
            "The batch request contains more entries than permissible.",
        );
    }
    for (at, entry) in all.iter().enumerate() {
        let id = entry.text("Id")?.unwrap_or_default();
        if !is_name(id, 80) {
            return Err(Error::new(
                "InvalidBatchEntryId",
                "A batch entry id can only contain alphanumeric characters, hyphens and underscores. It can be at most 80 letters long.",
            ));
        }
        if all[..at].iter().any(|earlier| earlier.0["Id"] == id) {
            return error(
                "BatchEntryIdsNotDistinct",
                &format!("Id {id} repeated."),
                "Two or more batch entries in the request have the same Id.",
            );
        }
    }
    Ok(all)
}

pub fn check_size(bytes: usize, bytes_max: usize) -> Result<()> {
    match bytes <= bytes_max {
        true => Ok(()),
        false => Err(Error::new(
            "BatchRequestTooLong",
            format!(
                "Batch requests cannot be longer than {bytes_max} bytes. You have sent {bytes} bytes."
            ),
        )),
    }
}

/// Builds the response to a batch request. If every entry has failed through the broker's fault,
/// the request fails as a whole, because SDKs retry only whole requests.
pub fn response(api: Api, entries: &[Input], results: Vec<Result<Json>>) -> Result<Json> {
    if results
        .iter()
        .all(|result| result.as_ref().is_err_and(|error| !error.is_sender_fault()))
    {
        return single(results);
    }
    let (mut successful, mut failed) = (Vec::new(), Vec::new());
    for (entry, result) in entries.iter().zip(results) {
        match result {
            Ok(mut result) => {
                result["Id"] = entry.0["Id"].clone();
                successful.push(result);
            }
            Err(error) => failed.push(json!({
                "Id": entry.0["Id"],
                "SenderFault": error.is_sender_fault(),
                "Code": error.code(api),
                "Message": error.message,
            })),
        }
    }
    Ok([("Successful", successful), ("Failed", failed)]
        .into_iter()
        .collect())
}

/// Returns the result of a request that was run as a batch of one entry.
pub fn single(mut results: Vec<Result<Json>>) -> Result<Json> {
    results.pop().expect("each entry has a result")
}
