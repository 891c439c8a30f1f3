//! The part of the handshake that keeps brokers with different histories apart: those that have not
//! been through the same forced recoveries, and those that have worked with different copies of a
//! data directory.

use super::Transport;
use super::conflicts::Halt;
use super::hello::{Direction, HelloRejection};
use super::history::{Lineage, MetadataRecovery};
use crate::copies::{self, Claim, Contest, Verdict};
use crate::ids::BrokerId;
use std::sync::Arc;
use tidelog_proto_peer::peer::refused::Kind;
use tidelog_proto_peer::peer::{Hello, Timeline};

/// A peer's reason for its halt is cut to this length.
const REASON_CHARS_MAX: usize = 500;

/// The sender's timeline of its own directory, unless its build is older.
fn own_timeline(hello: &Hello) -> Option<&Timeline> {
    let mut timelines = hello.timelines.iter();
    timelines.find(|timeline| timeline.broker == hello.broker)
}

impl Transport {
    /// Checks that the sender of `hello` continues the same history as this broker. A new directory
    /// has none, and learns the cluster's at its admission.
    pub(super) async fn check_lineage(
        &self,
        hello: &Hello,
        direction: Direction,
    ) -> Result<(), HelloRejection> {
        let me = self.identity.broker;
        if self.history.pending().is_some() {
            let reason =
                format!("broker {me} is waiting for the other survivors of a forced recovery");
            return Err(HelloRejection::new(Kind::Other, reason));
        }
        if !hello.is_new && !self.status.facts().is_new {
            self.check_recoveries(hello, direction).await?;
            self.check_timelines(hello, direction)?;
        }
        self.check_not_halted()?;
        if hello.halt.is_empty() {
            return Ok(());
        }
        let reason = hello.halt.chars().take(REASON_CHARS_MAX).collect();
        Err(self.report(hello, reason, false))
    }

    fn check_not_halted(&self) -> Result<(), HelloRejection> {
        let rejection = |reason| Err(HelloRejection::new(Kind::Conflict, reason));
        self.halt_reason().map_or(Ok(()), rejection)
    }

    pub(super) fn halt_reason(&self) -> Option<String> {
        self.conflicts.halt.get().map(|halt| self.describe(halt))
    }

    fn describe(&self, halt: &Halt) -> String {
        let me = self.identity.broker;
        match halt {
            Halt::OlderCopy => format!("the data directory of broker {me} is an older copy"),
            Halt::Conflict(how) => {
                format!("broker {me} has halted because of conflicting histories: {how}")
            }
        }
    }

    async fn check_recoveries(
        &self,
        hello: &Hello,
        direction: Direction,
    ) -> Result<(), HelloRejection> {
        let (id, me) = (BrokerId(hello.broker), self.identity.broker);
        let other = |reason| Err(HelloRejection::new(Kind::Other, reason));
        let missed = |behind, ahead| {
            other(format!(
                "broker {behind} has missed a forced recovery that broker {ahead} has been through: \
                 run `tidelog cluster force-recover` on broker {behind} with the same --lost list, \
                 and restart it"
            ))
        };
        let (ours, theirs) = (self.history.to_wire(), &hello.recoveries);
        let has_restore = |later: &[bytes::Bytes], earlier: usize| {
            let missed = later.iter().skip(earlier);
            let mut missed = missed.filter_map(MetadataRecovery::from_wire);
            missed.any(|recovery| recovery.is_restored)
        };
        match self.history.compare(me, id, theirs) {
            Lineage::Same => Ok(()),
            Lineage::PeerIsLost | Lineage::PeerHasMissed if has_restore(&ours, theirs.len()) => {
                let reason = format!(
                    "broker {me} was restored from a copy, and broker {id} at {} was not restored \
                     with it",
                    hello.address
                );
                Err(HelloRejection::new(Kind::Other, reason))
            }
            Lineage::ThisIsLost | Lineage::ThisHasMissed
                if has_restore(theirs, ours.len()) || self.has_seen_original_of(hello) =>
            {
                let reason = format!(
                    "brokers {id} and {me} have conflicting histories: broker {id} at {} was \
                     recovered on a copy of its data directory, without broker {me}",
                    hello.address
                );
                Err(self.report(hello, reason, direction == Direction::Outgoing))
            }
            Lineage::PeerIsLost => {
                let reason = format!("a forced recovery has declared broker {id} lost");
                Err(HelloRejection::new(Kind::Replaced, reason))
            }
            Lineage::ThisIsLost if self.is_overruled(theirs) => {
                let reason = format!(
                    "brokers {id} and {me} have conflicting histories: broker {me} was reinstated \
                     after the forced recovery of broker {id} had declared it lost"
                );
                Err(self.report(hello, reason, direction == Direction::Outgoing))
            }
            Lineage::ThisIsLost => {
                let lost_by = self.first_missed(theirs);
                self.fence
                    .update(|roster| (roster.is_replaced, roster.lost_by) = (true, lost_by));
                self.record_replaced().await;
                other(format!("a forced recovery has declared broker {me} lost"))
            }
            Lineage::PeerHasMissed => missed(id, me),
            Lineage::ThisHasMissed => missed(me, id),
            Lineage::Diverged => {
                let reason = format!(
                    "brokers {id} and {me} were recovered separately, and have conflicting \
                     histories: keep one of them, and start the other with an empty data.dir"
                );
                Err(self.report(hello, reason, false))
            }
        }
    }

    /// The checksum of the first of a peer's recoveries that this broker has missed.
    fn first_missed(&self, theirs: &[bytes::Bytes]) -> Option<u32> {
        let missed = theirs.get(self.history.recoveries().len())?;
        Some(crc32fast::hash(missed))
    }

    /// Whether an operator has reinstated this directory after that recovery.
    fn is_overruled(&self, theirs: &[bytes::Bytes]) -> bool {
        let missed = self.first_missed(theirs);
        self.fence
            .read(|roster| !roster.is_replaced && roster.lost_by == missed)
    }

    /// Whether the sender of `hello` is a copy of a broker that has continued without its recovery.
    fn has_seen_original_of(&self, hello: &Hello) -> bool {
        let announced = own_timeline(hello).map_or(&[][..], std::slice::from_ref);
        let peer = self.peer(BrokerId(hello.broker));
        !copies::are_compatible(&self.timelines.all(), announced)
            || peer.is_some_and(|peer| peer.connected_since().is_some())
    }

    fn check_timelines(&self, hello: &Hello, direction: Direction) -> Result<(), HelloRejection> {
        let (id, me) = (BrokerId(hello.broker), self.identity.broker);
        let (reason, is_rival) =
            match copies::compare(me, &self.timelines.all(), id, &hello.timelines) {
                Verdict::Compatible => return Ok(()),
                Verdict::OlderCopy(copy) if copy == me => {
                    self.conflicts.add_witness(id);
                    self.halt(Halt::OlderCopy);
                    return Ok(());
                }
                Verdict::OlderCopy(_) => {
                    let address = &hello.address;
                    let reason =
                        format!("the data directory of broker {id} at {address} is an older copy");
                    (reason, false)
                }
                Verdict::Conflict(copied) => {
                    let reason = format!(
                        "brokers {id} and {me} have conflicting histories: they have worked with \
                         different copies of the data directory of broker {copied}"
                    );
                    (reason, direction == Direction::Outgoing)
                }
            };
        let running = self
            .peer(id)
            .filter(|peer| peer.connected_since().is_some());
        let running = running.map(|peer| peer.address());
        let reason = match running.filter(|running| *running != hello.address) {
            Some(running) => format!("{reason}, and {}", two_processes(hello, &running)),
            None => reason,
        };
        Err(self.report(hello, reason, is_rival))
    }

    /// Makes this broker a witness of what an accepted peer has seen while this one was down.
    pub(super) fn adopt_timelines(&self, hello: &Hello) {
        for timeline in hello.timelines.iter().filter(|t| t.broker != hello.broker) {
            let accepted = self.incarnation_of(BrokerId(timeline.broker));
            if accepted
                .is_some_and(|accepted| timeline.incarnation[..] == accepted.id.to_be_bytes())
            {
                self.timelines.adopt(timeline);
            }
        }
    }

    /// Gives the peer's id to the process that has sent `hello`, unless another one holds it.
    pub(super) fn claim_id(&self, hello: &Hello) -> Result<Arc<Claim>, HelloRejection> {
        let process = (BrokerId(hello.broker), hello.address.as_str());
        let is_alive = self.is_alive(process.0);
        let claim = self.timelines.claim(process, own_timeline(hello), is_alive);
        // A halt revokes only the claims that exist.
        self.check_not_halted()?;
        claim.map_err(|Contest { address, duration }| {
            let reason = two_processes(hello, &address);
            // The connections of a machine that has just crashed stay open until it is suspected.
            if duration > 2 * self.timing.suspicion {
                self.conflicts.report(process, &reason, false);
            }
            HelloRejection::new(Kind::IdInUse, reason)
        })
    }

    fn report(&self, hello: &Hello, reason: String, is_rival: bool) -> HelloRejection {
        let process = (BrokerId(hello.broker), hello.address.as_str());
        self.conflicts.report(process, &reason, is_rival);
        HelloRejection::new(Kind::Conflict, reason)
    }

    /// Ends this broker's part in the cluster until it is restarted. It changes nothing on the disk.
    pub fn halt(&self, halt: Halt) {
        let halt = self.conflicts.halt.get_or_init(|| halt);
        let is_first = self.status.update(|facts| match halt {
            Halt::OlderCopy => facts.is_older_copy = true,
            Halt::Conflict(_) => facts.has_conflict = true,
        });
        if is_first {
            let reason = self.describe(halt);
            tracing::error!("{reason}; this broker serves nothing; see docs/guides/copies.md");
            self.disconnect(|_| true);
        }
    }
}

fn two_processes(hello: &Hello, running: &str) -> String {
    format!(
        "two processes have broker.id = {}: the cluster works with the one at {running}, and \
         rejects the one at {}",
        hello.broker, hello.address
    )
}
