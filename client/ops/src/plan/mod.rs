//! What a change of a topic would destroy. The console and `--dry-run` only display these plans.
//!
//! A plan fails with the broker's refusal of the change. Its counts are upper bounds, because the
//! offsets between two records may belong to transaction markers or to compacted records.

mod effects;
pub mod record_deletion;
pub mod topic_settings;

pub use effects::{Effect, Plan, Severity};

/// What else depends on the records of the topic, as a clause.
pub fn dependants(topic: &str) -> Option<&'static str> {
    (topic == "_schemas").then_some(
        "the schema registry loses its schemas, without which consumers cannot decode their records",
    )
}

/// Tells a topic from one that was created later with the same name.
pub fn incarnation(topic: &tidelog_client::TopicInfo) -> String {
    format!("{:032x}", u128::from_be_bytes(topic.id))
}
