//! Measures how long clients made no progress during a fault.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use serde::Serialize;

/// A kind of client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Workload {
    Producer,
    Group,
    Transaction,
    Queue,
}

impl Workload {
    pub const ALL: [Self; 4] = [Self::Producer, Self::Group, Self::Transaction, Self::Queue];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Producer => "producer",
            Self::Group => "group",
            Self::Transaction => "transaction",
            Self::Queue => "queue",
        }
    }
}

/// When a client started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Age {
    /// Before the fault. The client must keep succeeding.
    Running,
    /// During the fault. The client must succeed once.
    New,
}

/// One operation of one client, such as the writes to a partition or the commits of offsets.
#[derive(Clone, Debug, Serialize)]
pub struct Activity {
    pub workload: Workload,
    pub age: Age,
    pub began_ms: u64,
    /// In ascending order.
    pub successes_ms: Vec<u64>,
}

/// A time without a success.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Stall<'a> {
    pub duration_ms: u64,
    /// The stall had not ended when the fault did.
    pub is_open: bool,
    pub activity: &'a str,
}

impl fmt::Display for Stall<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let over = if self.is_open { "over " } else { "" };
        write!(f, "{over}{:.1} s", self.duration_ms as f64 / 1e3)
    }
}

/// The longest stall of the running and of the new clients of each workload.
#[must_use]
pub fn longest_stalls<'a>(
    activities: &'a BTreeMap<String, Activity>,
    fault_ms: &Range<u64>,
) -> BTreeMap<(Age, Workload), Stall<'a>> {
    let mut longest = BTreeMap::new();
    for (name, activity) in activities {
        let mut since_ms = activity.began_ms.max(fault_ms.start);
        let successes = (activity.successes_ms.iter()).filter(|at_ms| fault_ms.contains(at_ms));
        for &until_ms in successes.chain([&fault_ms.end]) {
            let stall = Stall {
                duration_ms: until_ms.saturating_sub(since_ms),
                is_open: until_ms == fault_ms.end,
                activity: name,
            };
            let known = longest
                .entry((activity.age, activity.workload))
                .or_insert(stall);
            *known = stall.max(*known);
            if activity.age == Age::New {
                break;
            }
            since_ms = until_ms;
        }
    }
    longest
}
