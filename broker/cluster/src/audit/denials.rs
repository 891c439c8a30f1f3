//! Limits how many different denials one client adds to the audit log. A single request can name
//! hundreds of thousands of resources, and needs no permission to be denied.

use super::queue::WINDOW_MS;
use std::collections::HashMap;

/// Different denials that are logged with their resource names, per client and [`WINDOW_MS`].
pub const NAMED_MAX: u32 = 1_000;

/// Counts the denials in the current window.
#[derive(Debug, Default)]
pub struct DenialBudgets {
    window_start_ms: i64,
    /// Keyed by the hash of principal and address.
    used: HashMap<u64, u32>,
}

impl DenialBudgets {
    /// Counts a denial. Returns whether it is within the client's budget.
    pub fn take(&mut self, client: u64, now_ms: i64) -> bool {
        if !(0..WINDOW_MS).contains(&(now_ms - self.window_start_ms)) {
            self.window_start_ms = now_ms;
            self.used = HashMap::new();
        }
        let used = self.used.entry(client).or_default();
        *used = used.saturating_add(1);
        *used <= NAMED_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_has_a_budget_in_each_window() {
        let mut budgets = DenialBudgets::default();
        assert!((0..NAMED_MAX).all(|_| budgets.take(1, 0)));
        assert!(!budgets.take(1, WINDOW_MS - 1));
        assert!(budgets.take(2, WINDOW_MS - 1));
        assert!(budgets.take(1, WINDOW_MS));
    }
}
