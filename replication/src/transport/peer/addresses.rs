//! The addresses at which a peer may be.
//!
//! No single source is always right. The metadata is stale after a crash, and cannot change without
//! a majority. `seed.brokers` may name only some brokers, or none that still exists. A broker
//! therefore tries all addresses that it knows, and the handshake shows who is there.

/// Where an address comes from. The addresses are tried in this order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AddressSource {
    /// The peer's hello, in this run.
    Announced,
    /// `seed.brokers`.
    Configured,
    /// `peers.json`, from an earlier run, or the response to a request for admission.
    Stored,
    /// The metadata.
    Registered,
    /// The hello of another peer.
    Reported,
    /// Stored or registered, for a broker that has moved. It is never tried, but TLS accepts its host.
    Former,
}

#[derive(Debug, Default)]
pub struct Addresses {
    /// The address of the last connection, unless the peer has announced a new one since.
    working: String,
    by_source: [String; 6],
}

impl Addresses {
    pub fn set(&mut self, source: AddressSource, address: &str) {
        if self.get(source) == address {
            return;
        }
        address.clone_into(&mut self.by_source[source as usize]);
        if source == AddressSource::Announced {
            self.working.clear();
            self.by_source[AddressSource::Stored as usize].clear();
            self.by_source[AddressSource::Reported as usize].clear();
        }
    }

    /// Empty if the source has named none.
    pub fn get(&self, source: AddressSource) -> &str {
        &self.by_source[source as usize]
    }

    pub fn set_working(&mut self, address: &str) {
        address.clone_into(&mut self.working);
    }

    /// The different addresses, the most likely first.
    pub fn candidates(&self) -> Vec<String> {
        let mut candidates = Vec::new();
        let usable = &self.by_source[..AddressSource::Former as usize];
        for address in std::iter::once(&self.working).chain(usable) {
            if !address.is_empty() && !candidates.contains(address) {
                candidates.push(address.clone());
            }
        }
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::AddressSource::*;
    use super::*;

    #[test]
    fn no_source_hides_another_until_the_peer_has_announced_its_address() {
        let mut addresses = Addresses::default();
        for (source, address) in [(Stored, "s"), (Configured, "c"), (Registered, "s")] {
            addresses.set(source, address);
        }
        addresses.set(Reported, "r");
        addresses.set(Former, "f");
        assert_eq!(addresses.candidates(), ["c", "s", "r"]);
        addresses.set_working("r");
        addresses.set(Registered, "m");
        assert_eq!(addresses.candidates(), ["r", "c", "s", "m"]);
        addresses.set(Announced, "a");
        assert_eq!(addresses.candidates(), ["a", "c", "m"]);
    }
}
