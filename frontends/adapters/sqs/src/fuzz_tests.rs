//! Runs the checks of the fuzz target on mutations of its corpus.

#[path = "../../../../tests/fuzz/checks/mutations.rs"]
mod mutations;
#[path = "../../../../tests/fuzz/checks/sqs_request.rs"]
mod sqs_request;

use crate as sqs;
use axum::http::Request;

const CORPUS: [&[u8]; 3] = [
    include_bytes!("../../../../tests/fuzz/corpus/sqs_request/form"),
    include_bytes!("../../../../tests/fuzz/corpus/sqs_request/json"),
    include_bytes!("../../../../tests/fuzz/corpus/sqs_request/signature"),
];

#[test]
fn mutated_requests_pass_the_checks() {
    mutations::run(&CORPUS, sqs_request::run);
}
