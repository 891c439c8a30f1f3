//! Tidelog's extension that checks whether a cluster is fit for production.
//!
//! The empty tagged field [`TAG`] travels in a DescribeConfigs request without resources. The response
//! has a [`CheckResponse`] of version 0 in the same field. A broker without the extension responds
//! without the field.

use kafka_protocol::protocol::StrBytes;

/// Far above the tags that Kafka assigns.
pub const TAG: i32 = 10_004;
/// With this value in the request's field, only rebuilds and lost replicas are reported.
pub const RECOVERY_ONLY: &[u8] = b"recovery";

response!(CheckResponse, 0-0, flexible 0+);

tables! {
    CheckResponse {
        error_code: i16, 0+;
        error_message: Option<StrBytes> = None, 0+, null 0+;
        findings: Vec<CheckFinding>, 0+;
    }

    CheckFinding {
        /// The name of the check, which never changes.
        check: StrBytes, 0+;
        problem: StrBytes, 0+;
        remedy: StrBytes, 0+;
        brokers: Vec<i32>, 0+;
        /// The affected topics that the user may describe.
        topics: Vec<StrBytes>, 0+;
    }
}
