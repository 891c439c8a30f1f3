//! One direction of a connection between brokers, on a path that delays or loses its packets. The bytes
//! travel through turmoil at once, and the flow says how many of them the reader may see.

use crate::entropy::Random;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tidelog_net::TcpCounters;

const SEGMENT_BYTES: usize = 1_400;
/// TCP's shortest retransmission timeout, which doubles with each further loss of a segment.
const RETRANSMISSION_TIMEOUT: Duration = Duration::from_millis(200);
/// Losses keep TCP's window so small that each segment takes about this long.
const LOSSY_SEGMENT_TIME: Duration = Duration::from_millis(8);

/// What a path does to the packets of one direction.
#[derive(Debug, Clone, Copy, Default)]
pub struct Impairment {
    pub delay: Duration,
    pub loss_percent: usize,
    /// Full-sized segments vanish.
    pub is_black_hole: bool,
}

impl Impairment {
    /// The time until a segment arrives, and how often it is lost before that.
    pub fn transmit(self, random: &mut Random) -> (Duration, u32) {
        let losses = (0..6)
            .take_while(|_| random.below(100) < self.loss_percent)
            .count() as u32;
        (
            self.delay + RETRANSMISSION_TIMEOUT * ((1 << losses) - 1),
            losses,
        )
    }
}

/// What the reader of a flow may do.
pub enum Arrival {
    Bytes(usize),
    After(Duration),
    NotYet,
}

#[derive(Debug, Default)]
pub struct Flow {
    /// Shows the protocol.
    pub first_byte: Option<u8>,
    /// A firewall drops all further packets.
    pub is_forgotten: bool,
    pub counters: TcpCounters,
    written: u64,
    /// The offsets of delayed writes, and when they arrive. `None` means once the path has healed.
    delayed: VecDeque<(u64, Option<Instant>)>,
}

impl Flow {
    pub fn on_write(&mut self, bytes: &[u8], impairment: Option<&mut (Impairment, Random)>) {
        self.first_byte = self.first_byte.or(bytes.first().copied());
        let segments = bytes.len().div_ceil(SEGMENT_BYTES);
        self.counters.sent_segments += segments as u32;
        if let Some((impairment, random)) = impairment {
            let now = Instant::now();
            let mut arrival = self.delayed.back().and_then(|(_, at)| *at).unwrap_or(now);
            for _ in 0..segments {
                let (time, losses) = impairment.transmit(random);
                self.counters.sent_segments += losses;
                self.counters.lost_segments += losses;
                let spacing = LOSSY_SEGMENT_TIME * u32::from(impairment.loss_percent > 0);
                arrival = (now + time).max(arrival + spacing);
            }
            let vanishes = impairment.is_black_hole && segments > 1;
            self.delayed
                .push_back((self.written, (!vanishes).then_some(arrival)));
        }
        self.written += bytes.len() as u64;
    }

    pub fn arrival(&mut self, is_impaired: bool) -> Arrival {
        let (now, read) = (Instant::now(), self.counters.acknowledged_bytes);
        while self
            .delayed
            .pop_front_if(|(_, at)| at.map_or(!is_impaired, |at| at <= now))
            .is_some()
        {}
        match self.delayed.front() {
            _ if self.is_forgotten => Arrival::NotYet,
            None => Arrival::Bytes(usize::MAX),
            Some((offset, _)) if *offset > read => Arrival::Bytes((offset - read) as usize),
            Some((_, Some(at))) => Arrival::After(*at - now),
            Some((_, None)) => Arrival::NotYet,
        }
    }
}
