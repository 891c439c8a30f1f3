//! What a client needs from this broker, which decides whether a broker that sheds clients closes its
//! connection.

use crate::cluster::shedding::Shedding;
use std::time::Duration;
use tokio::time::Instant;

/// How long a connection stays open although the broker cannot serve it. A reader needs this time
/// between its Metadata request and its first records.
const PATIENCE: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, Default)]
pub enum Demand {
    /// A connection within the broker, which has no other broker to go to.
    #[default]
    Internal,
    /// The client of a protocol in which one broker serves all partitions.
    WholeCluster,
    Kafka(KafkaDemand),
}

#[derive(Debug, Clone, Copy)]
pub struct KafkaDemand {
    pub opened_at: Instant,
    /// The start of the request whose response is due, if its wait is limited.
    pub waiting_since: Option<Instant>,
    /// When the client first asked for a topic that is unavailable here.
    pub unserved_since: Option<Instant>,
    /// Whether the latest Fetch response had records.
    pub is_reading: bool,
}

impl KafkaDemand {
    pub fn new(opened_at: Instant) -> KafkaDemand {
        KafkaDemand {
            opened_at,
            waiting_since: None,
            unserved_since: None,
            is_reading: false,
        }
    }
}

impl Demand {
    /// Whether the client should try another broker.
    pub fn is_unmet(&self, shedding: Shedding, now: Instant) -> bool {
        let Shedding { fault, detected_at } = shedding;
        match self {
            Demand::Internal => false,
            Demand::WholeCluster => fault.is_disabling(),
            // This client has come during the fault, so it may be saving the records of a survivor.
            Demand::Kafka(kafka) if kafka.is_reading && kafka.opened_at >= detected_at => false,
            Demand::Kafka(kafka) => [kafka.waiting_since, kafka.unserved_since]
                .into_iter()
                .flatten()
                .any(|since| now.duration_since(since) >= PATIENCE),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::shedding::LocalFault;

    #[test]
    fn an_impaired_broker_keeps_the_clients_whose_requests_it_forwards() {
        let detected_at = Instant::now();
        let is_shed =
            |fault| Demand::WholeCluster.is_unmet(Shedding { fault, detected_at }, detected_at);
        assert!(is_shed(LocalFault::CutOff) && is_shed(LocalFault::DiskHangs));
        assert!(!is_shed(LocalFault::Impaired));
    }

    #[test]
    fn a_kafka_client_stays_while_it_is_served() {
        let start = Instant::now();
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        let shedding = Shedding {
            fault: LocalFault::CutOff,
            detected_at: at(5),
        };
        for (opened, waiting, unserved, is_reading, expected) in [
            (0, None, None, false, false),
            (0, Some(9), Some(9), false, false),
            (0, Some(8), None, false, true),
            (6, None, Some(8), false, true),
            (6, None, Some(8), true, false),
            (0, None, Some(8), true, true),
        ] {
            let demand = Demand::Kafka(KafkaDemand {
                opened_at: at(opened),
                waiting_since: waiting.map(at),
                unserved_since: unserved.map(at),
                is_reading,
            });
            assert_eq!(demand.is_unmet(shedding, at(10)), expected, "{demand:?}");
        }
    }
}
