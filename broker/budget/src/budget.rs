//! The budget of a broker: opens accounts, and reports their use.

use crate::account::{Account, OpenAccount, Registry, Terms};
use crate::ledger::Ledger;
use crate::share::{Level, Owner, Share};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Cheap to clone.
#[derive(Clone)]
pub struct Budget(pub(crate) Arc<Registry>);

/// A budget's use at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    pub limit_bytes: usize,
    pub used_bytes: usize,
    pub by_protocol: BTreeMap<&'static str, usize>,
    /// The largest first.
    pub by_owner: Vec<(Owner, usize)>,
    /// Totals since the start.
    pub waits: u64,
    pub refusals: u64,
    pub closures: u64,
}

impl Budget {
    /// `time_quota` charges processor time to an owner's quota, and returns the throttle time.
    pub fn new(
        limit_bytes: usize,
        time_quota: impl Fn(&Owner, Duration) -> Duration + Send + Sync + 'static,
    ) -> Budget {
        Budget(Arc::new(Registry {
            ledger: Arc::new(Ledger::new(limit_bytes)),
            shares: Arc::default(),
            accounts: Default::default(),
            lines: Default::default(),
            next_number: Default::default(),
            time_quota: Box::new(time_quota),
        }))
    }

    pub fn limit_bytes(&self) -> usize {
        self.0.ledger.limit_bytes
    }

    /// If the owner has too many connections, the account is closed already.
    pub fn open(&self, owner: Owner, terms: Terms) -> Account {
        Account(Some(OpenAccount::new(&self.0, owner, terms)))
    }

    /// Opens the account of a connection that must authenticate, once there is room for it. Meanwhile,
    /// those that take too long are closed. The addresses of waiting connections take turns.
    pub async fn open_unauthenticated(&self, address: IpAddr, terms: Terms) -> Account {
        let share = Share::of(Owner::Unauthenticated, &self.0.ledger, &self.0.shares);
        // The rest of the share lets the admitted connections finish.
        let wanted = (terms.idle_bytes, Level::Overdraft);
        if self.0.lines.is_waiting() || !share.fits(wanted.0, wanted.1) {
            let room = share.wait(wanted, drop);
            // Boxed, so that other connections need no room for it.
            Box::pin(self.0.lines.in_turn(address, room)).await;
        }
        self.open(Owner::Unauthenticated, terms)
    }

    /// Whether a charge is waiting, or the budget is exceeded.
    pub fn is_short(&self) -> bool {
        self.0.ledger.is_short()
    }

    /// Waits until clients have been charged a further 32 MiB, whether or not they still hold them. Clients
    /// cannot make the process grow by much more than that between two returns. Only one task may wait.
    pub async fn turnover(&self) {
        self.0.ledger.turnover.notified().await;
    }

    pub fn usage(&self) -> Usage {
        let (mut by_protocol, mut by_owner) = (BTreeMap::new(), BTreeMap::<Owner, usize>::new());
        for account in self.accounts() {
            let state = account.state.lock();
            *by_protocol.entry(account.terms.protocol).or_default() += state.bytes();
            *by_owner.entry(state.share.owner.clone()).or_default() += state.bytes();
        }
        let mut by_owner = Vec::from_iter(by_owner);
        by_owner.sort_by_key(|(_, bytes)| Reverse(*bytes));
        let ledger = &self.0.ledger;
        Usage {
            limit_bytes: ledger.limit_bytes,
            used_bytes: ledger.used_bytes(),
            by_protocol,
            by_owner,
            waits: ledger.waits.load(Relaxed),
            refusals: ledger.refusals.load(Relaxed),
            closures: ledger.closures.load(Relaxed),
        }
    }

    /// No account is dropped under the lock, which its drop takes too.
    pub(crate) fn accounts(&self) -> Vec<Arc<OpenAccount>> {
        let accounts = self.0.accounts.lock();
        accounts.values().filter_map(Weak::upgrade).collect()
    }
}
