//! The sentences that tell an operator why two brokers do not work together.

use crate::ids::BrokerId;
use crate::lineage::conflicts::Halt;
use crate::lineage::verdict::{Fork, Objection};
use crate::transport::Transport;
use tidelog_proto_peer::peer::Hello;

/// A peer's reason for its halt is cut to this length.
const REASON_CHARS_MAX: usize = 500;

impl Transport {
    pub(super) fn explain(&self, objection: Objection, hello: &Hello) -> String {
        use Objection::*;
        let (id, me, address) = (BrokerId(hello.broker), self.identity.broker, &hello.address);
        let conflict = format!("brokers {id} and {me} have conflicting histories");
        match objection {
            PeerIsNotAdmitted => not_admitted(id),
            ThisIsNotAdmitted => not_admitted(me),
            PeerIsUnregistered => format!("broker {id} was unregistered"),
            ThisAwaitsSurvivors => {
                format!("broker {me} is waiting for the other survivors of a forced recovery")
            }
            PeerWasNotRestored => format!(
                "broker {me} was restored from a copy, and broker {id} at {address} was not restored \
                 with it"
            ),
            PeerWasRecoveredOnCopy => format!(
                "{conflict}: broker {id} at {address} was recovered on a copy of its data directory, \
                 without broker {me}"
            ),
            PeerIsLost => format!("a forced recovery has declared broker {id} lost"),
            ThisIsLost => format!("a forced recovery has declared broker {me} lost"),
            ThisWasReinstated => format!(
                "{conflict}: broker {me} was reinstated after the forced recovery of broker {id} had \
                 declared it lost"
            ),
            PeerHasMissedRecovery => missed_recovery(id, me),
            ThisHasMissedRecovery => missed_recovery(me, id),
            RecoveredSeparately => format!(
                "brokers {id} and {me} were recovered separately, and have conflicting histories: \
                 keep one of them, and start the other with an empty data.dir"
            ),
            Forked(Fork::ThisIsCopy) => older_copy(me),
            Forked(Fork::PeerIsCopy) => format!(
                "the data directory of broker {id} at {address} is an older copy{}",
                self.other_process(hello)
            ),
            Forked(Fork::Conflict(copied)) => format!(
                "{conflict}: they have worked with different copies of the data directory of broker \
                 {copied}{}",
                self.other_process(hello)
            ),
            ThisHasHalted => self.halt_reason().unwrap_or_default(),
            PeerHasHalted => hello.halt.chars().take(REASON_CHARS_MAX).collect(),
            PeerIsReplaced => format!("the data directory of broker {id} has been replaced"),
            PeerHasOtherDirectory => {
                format!("broker {id} is registered with another data directory")
            }
        }
    }

    /// A further clause if another process with the sender's id is connected, and otherwise nothing.
    fn other_process(&self, hello: &Hello) -> String {
        let peer = self.peer(BrokerId(hello.broker));
        let running = peer.filter(|peer| peer.is_connected() && peer.is_heard());
        match running.map(|peer| peer.address()) {
            Some(other) if other != hello.address => {
                format!(", and {}", two_processes(hello, &other))
            }
            _ => String::new(),
        }
    }

    pub fn halt_reason(&self) -> Option<String> {
        let me = self.identity.broker;
        Some(match self.conflicts.halt.get()? {
            Halt::OlderCopy => older_copy(me),
            Halt::Conflict(how) => {
                format!("broker {me} has halted because of conflicting histories: {how}")
            }
        })
    }
}

fn not_admitted(broker: BrokerId) -> String {
    format!("broker {broker} has a new data directory, which has not been admitted yet")
}

fn older_copy(broker: BrokerId) -> String {
    format!("the data directory of broker {broker} is an older copy")
}

fn missed_recovery(behind: BrokerId, ahead: BrokerId) -> String {
    format!(
        "broker {behind} has missed a forced recovery that broker {ahead} has been through: run \
         `tidelog cluster force-recover` on broker {behind} with the same --lost list, and restart it"
    )
}

pub fn two_processes(hello: &Hello, running: &str) -> String {
    format!(
        "two processes have broker.id = {}: the cluster works with the one at {running}, and \
         rejects the one at {}",
        hello.broker, hello.address
    )
}

/// Why a broker whose data directory has been replaced does not run.
pub fn replaced_message(broker: BrokerId) -> String {
    format!(
        "the data directory of broker {broker} has been replaced: the cluster has admitted another \
         one under this id, or a forced recovery has declared this one lost. Start the broker with \
         its current data.dir, or with an empty one. `tidelog log dump` can still read the records \
         in this one. If that cluster is not the one to keep, run `tidelog directory reinstate`; see \
         docs/runbooks/conflicting-copies.md"
    )
}
