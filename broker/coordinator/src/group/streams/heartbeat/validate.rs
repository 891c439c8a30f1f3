//! Heartbeat validation that does not depend on the group's state.

use super::{Heartbeat, invalid};
use crate::group::modern::epoch::{JOINING, LEAVING_STATIC};
use tidelog_broker_metadata::api_error::ApiError;

/// Validates the fields of a heartbeat.
///
/// # Errors
/// `INVALID_REQUEST`, `STREAMS_INVALID_TOPOLOGY`.
pub fn validate(heartbeat: &Heartbeat) -> Result<(), ApiError> {
    let names = [
        ("MemberId", Some(&heartbeat.member_id)),
        ("GroupId", Some(&heartbeat.group)),
        ("InstanceId", heartbeat.instance_id.as_ref()),
        ("RackId", heartbeat.rack_id.as_ref()),
    ];
    for (field, value) in names {
        if value.is_some_and(|value| value.trim().is_empty()) {
            return Err(invalid(format!("{field} can't be empty.")));
        }
    }
    match heartbeat.epoch {
        JOINING => {
            if heartbeat.rebalance_timeout_ms.is_none() {
                return Err(invalid(
                    "RebalanceTimeoutMs must be provided in first request.",
                ));
            }
            if heartbeat.owned.as_ref().is_some_and(|o| !o.is_empty()) {
                return Err(invalid("Tasks must be empty when (re-)joining."));
            }
            let topology = heartbeat.topology.as_ref();
            let topology =
                topology.ok_or_else(|| invalid("Topology must be non-null when (re-)joining."))?;
            topology.check()
        }
        LEAVING_STATIC if heartbeat.instance_id.is_none() => {
            Err(invalid("InstanceId can't be null."))
        }
        epoch if epoch < LEAVING_STATIC => Err(invalid(format!(
            "MemberEpoch is {epoch}, but must be greater than or equal to -2."
        ))),
        _ if heartbeat.topology.is_some() => {
            Err(invalid("Topology can only be provided when (re-)joining."))
        }
        _ => Ok(()),
    }
}
