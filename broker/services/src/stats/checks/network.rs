//! Finds the broker or the pairs of brokers whose network is faulty.

use tidelog_broker_api::stats::Finding;
use tidelog_replication::{BrokerId, NetworkFault, Node, PathState};

/// A fault between two zones affects the product of their sizes.
const FINDINGS_MAX: usize = 50;

pub fn check(node: &Node) -> Vec<Finding> {
    let faults = node.network_faults().into_iter().take(FINDINGS_MAX);
    let tunnels = node.tunnels().into_iter().filter_map(describe_tunnel);
    let faults = faults.map(|fault| describe(node, fault));
    faults.chain(tunnels.take(FINDINGS_MAX)).collect()
}

/// A tunnel is a risk unless a second broker could take it over. `tidelog_ops::reserve` relies on the
/// order of the finding's brokers: the two ends, and then the carrier.
fn describe_tunnel(([a, b], carriers): ([BrokerId; 2], Vec<BrokerId>)) -> Option<Finding> {
    let problem = match carriers[..] {
        [] => format!("No broker has sound paths for a tunnel between brokers {a} and {b}."),
        [carrier] => format!(
            "Broker {carrier} carries the tunnel between brokers {a} and {b}, and no other broker can."
        ),
        _ => return None,
    };
    Some(Finding {
        check: "network-tunnel".to_owned(),
        problem,
        remedy: "Repair the network before you stop or restart another broker.".to_owned(),
        brokers: [a, b].iter().chain(&carriers).map(|id| id.0).collect(),
        topics: Vec::new(),
    })
}

fn describe(node: &Node, fault: NetworkFault) -> Finding {
    match fault {
        NetworkFault::Broker(id) => Finding {
            check: "network".to_owned(),
            problem: format!(
                "Broker {id} loses packets or has no direct connection to most brokers, while the \
                 network between the others works. It hands its leaderships to them."
            ),
            remedy: "Check the broker's network interface, its MTU and its firewall.".to_owned(),
            brokers: vec![id.0],
            topics: Vec::new(),
        },
        NetworkFault::Pair(a, b) => {
            let symptom = match node.path_between(a, b) {
                PathState::Down => "do not reach each other, although both are up",
                PathState::Tunnelled => "reach each other only through a third broker",
                _ => "lose packets or connections between them, or have recently",
            };
            Finding {
                check: "network-pair".to_owned(),
                problem: format!("Brokers {a} and {b} {symptom}."),
                remedy: "Check the routes, the MTU and the firewalls between the two.".to_owned(),
                brokers: vec![a.0, b.0],
                topics: Vec::new(),
            }
        }
    }
}
