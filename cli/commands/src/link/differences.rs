//! Tells the differences between two clusters that last from those that the link's lag causes.

use anyhow::Result;
use std::collections::BTreeMap;
use std::time::Duration;
use tidelog_client::{Admin, ErrorCode};
use tidelog_ops::link::{self, Action, Difference, Missing};
use tidelog_values::cold::CollectMap as _;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Compared {
    /// What the source has, and this cluster lacks or has with another value.
    pub differences: Vec<Difference>,
    /// What only this cluster has, such as its own administrators.
    pub extra: Vec<Difference>,
    /// Why the clusters could not be compared.
    pub failures: Vec<Missing>,
    pub warnings: Vec<String>,
}

/// Whether the copy has reached a value that the source has had since the `first` comparison.
fn has_followed(first: &Difference, now: &Difference) -> bool {
    let number = |value: &Option<String>| value.as_ref()?.parse::<i64>().ok();
    let has_moved = now.source != first.source && now.local != first.local;
    now.local == first.source
        || match [&first.source, &now.source, &now.local].map(number) {
            [Some(from), Some(to), Some(copy)] if first.kind == Difference::OFFSET => {
                has_moved && (from.min(to)..=from.max(to)).contains(&copy)
            }
            // The values between two comparisons are unknown.
            _ => has_moved && now.local.is_some(),
        }
}

/// Compares the clusters until the link has resolved each difference of the first comparison, or
/// `patience` has passed since that comparison.
pub async fn compare(admin: &Admin, name: &str, patience: Duration) -> Result<Compared> {
    let (mut since, mut compared) = (Instant::now(), Compared::default());
    let key = |it: &Difference| (it.kind.clone(), it.name.clone());
    let mut unresolved: Option<BTreeMap<_, Difference>> = None;
    loop {
        let is_last = since.elapsed() >= patience;
        let response = match link::call(admin, &link::request(Action::ListDifferences, name)).await
        {
            Err(error) if error.code() == Some(ErrorCode::INVALID_REQUEST) => {
                compared.warnings.push(format!(
                    "the controller is too old to compare the clusters: {error}"
                ));
                return Ok(compared);
            }
            response => response?,
        };
        compared.failures = response.missing;
        if compared.failures.is_empty() {
            compared.warnings = response.warnings.into_iter().map(|it| it.text).collect();
            (compared.differences, compared.extra) = response
                .differences
                .into_iter()
                .partition(|it| it.source.is_some());
            let mut earlier = unresolved.take().unwrap_or_else(|| {
                since = Instant::now();
                compared
                    .differences
                    .iter()
                    .map(|it| (key(it), it.clone()))
                    .collect_map()
            });
            compared.differences.retain(|now| {
                earlier
                    .get(&key(now))
                    .is_some_and(|first| !has_followed(first, now))
            });
            unresolved = Some(
                compared
                    .differences
                    .iter()
                    .filter_map(|it| earlier.remove_entry(&key(it)))
                    .collect_map(),
            );
        }
        if is_last || (compared.failures.is_empty() && compared.differences.is_empty()) {
            return Ok(compared);
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_trails_its_source_has_followed_and_one_that_stands_still_has_not() {
        let offset = |(source, local): (i64, Option<i64>)| Difference {
            kind: Difference::OFFSET.to_owned(),
            name: String::new(),
            source: Some(source.to_string()),
            local: local.map(|it| it.to_string()),
        };
        for (first, now, expected) in [
            ((10, Some(5)), (20, Some(10)), true),
            ((10, None), (20, Some(15)), true),
            ((10, Some(5)), (20, Some(9)), false),
            ((10, None), (20, None), false),
            ((10, Some(15)), (20, Some(15)), false),
            ((10, Some(5)), (20, Some(25)), false),
        ] {
            assert_eq!(
                has_followed(&offset(first), &offset(now)),
                expected,
                "{first:?} {now:?}"
            );
        }
    }
}
