//! The queues that a change of policies lets discard messages. The broker decides this in the dry run of
//! an import, both for `definitions import` and for `apply`.

use crate::color::plain;
use serde_json::Value;

/// Describes each queue that the report of a dry run names.
pub fn in_report(report: &Value) -> Vec<String> {
    let describe = |queue: &Value| {
        let text = |field: &str| plain(queue[field].as_str().unwrap_or("-"));
        let [name, vhost, limits] = ["name", "vhost", "limits"].map(text);
        format!("queue {name} in {vhost} gets {limits}")
    };
    let queues = report["shortened"].as_array().into_iter().flatten();
    queues.map(describe).collect()
}
