//! Removes expired delegation tokens. Only the metadata leader does this. An expired token cannot
//! authenticate even before it is removed. Tokens that were issued by a clock that was ahead get an
//! earlier expiry.

use super::steady_clock::SteadyClock;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::cluster::Cluster;
use tidelog_broker_cluster::controller::changes::propose;
use tidelog_broker_metadata::metadata::access::tokens::{AlterTokens, Renewal, TokenRecord};
use tidelog_broker_metadata::metadata::command::Command;
use tidelog_storage::log::CLOCK_SKEW_MAX_MS;
use tidelog_values::clock::now_ms;
use tokio::time::Instant;

pub async fn run(cluster: Arc<Cluster>) {
    let fixed = &cluster.config.fixed;
    let interval = Duration::from_millis(fixed.delegation_token_expiry_check_interval_ms);
    let mut clock = SteadyClock::new(Instant::now(), now_ms());
    for pause in super::pauses(interval) {
        tokio::time::sleep(pause).await;
        let now = now_ms();
        let image = cluster.metadata.load_full();
        let tokens = &image.access.tokens;
        let is_due = tokens.values().any(|token| token.expires_at <= now);
        let period_ms = fixed.delegation_token_expiry_time_ms;
        let is_trusted = clock.is_trusted(Instant::now(), now, period_ms);
        let correction = |token| correction(token, now, period_ms).filter(|_| is_trusted);
        let renew = Vec::from_iter(tokens.values().filter_map(correction));
        if (!is_due && renew.is_empty()) || cluster.node.metadata_leader() != Some(cluster.id) {
            continue;
        }
        let command = Command::AlterTokens(AlterTokens {
            remove_expired_by: Some(now),
            renew,
            ..AlterTokens::default()
        });
        // The next check retries.
        if let Err(rejection) = propose(&cluster, command).await {
            tracing::info!(
                "cannot remove expired delegation tokens; will retry: {}",
                rejection.message
            );
        }
    }
}

/// Returns the expiry that a token from the future would have got now, if that is earlier.
fn correction(token: &TokenRecord, now_ms: i64, expiry_time_ms: i64) -> Option<Renewal> {
    let lifetime_ms = token.max_expires_at.saturating_sub(token.issued_at);
    let expires_at = now_ms.saturating_add(expiry_time_ms.min(lifetime_ms));
    let is_future = token.issued_at > now_ms + CLOCK_SKEW_MAX_MS;
    (is_future && token.expires_at > expires_at).then(|| Renewal {
        id: token.id.clone(),
        expires_at,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_token_from_the_future_is_shortened_and_only_once() {
        let mut token = TokenRecord {
            issued_at: 1_000_000,
            expires_at: 1_000_100,
            max_expires_at: 1_000_700,
            ..TokenRecord::default()
        };
        assert!(correction(&token, 999_000, 100).is_none());
        token.expires_at = correction(&token, 0, 100).expect("a correction").expires_at;
        assert_eq!(token.expires_at, 100);
        assert!(correction(&token, 50, 100).is_none());
    }
}
