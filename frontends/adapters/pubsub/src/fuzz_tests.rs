//! Runs the checks of the fuzz target on mutations of its corpus.

#[path = "../../../../tests/fuzz/checks/mutations.rs"]
mod mutations;
#[path = "../../../../tests/fuzz/checks/pubsub_request.rs"]
mod pubsub_request;

use crate as pubsub;

const CORPUS: [&[u8]; 3] = [
    include_bytes!("../../../../tests/fuzz/corpus/pubsub_request/filter"),
    include_bytes!("../../../../tests/fuzz/corpus/pubsub_request/json"),
    include_bytes!("../../../../tests/fuzz/corpus/pubsub_request/frames"),
];

#[test]
fn mutated_requests_pass_the_checks() {
    mutations::run(&CORPUS, pubsub_request::run);
}
