//! Closes the connections that this broker cannot serve because of a fault of its own.

use super::OpenConnections;
use crate::cluster::Cluster;
use crate::cluster::shedding::{LocalFault, Shedding};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Measures a fault in checks, so that a pause of this process does not use up the grace period.
#[derive(Default)]
struct FaultTimer {
    detected_at: Option<Instant>,
    lasted: Duration,
}

impl FaultTimer {
    fn check(&mut self, fault: Option<LocalFault>, now: Instant) -> Option<Shedding> {
        let Some(fault) = fault else {
            *self = FaultTimer::default();
            return None;
        };
        let detected_at = *self.detected_at.get_or_insert(now);
        self.lasted += CHECK_INTERVAL;
        (self.lasted > fault.grace()).then_some(Shedding { fault, detected_at })
    }
}

/// Checks for a fault periodically, and sheds clients while it lasts.
pub async fn run(cluster: Arc<Cluster>, connections: Arc<OpenConnections>) {
    let mut timer = FaultTimer::default();
    loop {
        sleep_until(cluster.node.next_tick(CHECK_INTERVAL)).await;
        let (fault, now) = (cluster.local_fault(), Instant::now());
        if fault.is_none() && timer.detected_at.is_some() {
            connections.for_each(|one| one.update_demand(|demand| demand.unserved_since = None));
        }
        let shedding = timer.check(fault, now);
        if *cluster.shedding.borrow() != shedding {
            match shedding {
                Some(Shedding { fault, .. }) => tracing::warn!("shedding clients: {fault}"),
                None => tracing::info!("this broker no longer sheds clients"),
            }
            cluster.shedding.send_replace(shedding);
        }
        if let Some(shedding) = shedding {
            connections.for_each(|one| one.check_demand(shedding, now));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_suspicions_and_pauses_shed_no_clients() {
        let (mut timer, mut now) = (FaultTimer::default(), Instant::now());
        for _ in 0..3 {
            assert_eq!(timer.check(None, now), None);
            for _ in 0..4 {
                now += Duration::from_secs(10);
                assert_eq!(timer.check(Some(LocalFault::CutOff), now), None);
            }
        }
        assert!(timer.check(Some(LocalFault::CutOff), now).is_some());
        assert_eq!(timer.check(None, now), None);
    }
}
