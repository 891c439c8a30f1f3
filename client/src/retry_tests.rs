use super::*;
use crate::ErrorCode;
use std::cell::Cell;

const MS: Duration = Duration::from_millis(1);

fn fast_config() -> ClientConfig {
    ClientConfig {
        call_timeout: 120 * MS,
        unknown_topic_timeout: 60 * MS,
        retry: RetryPolicy::exponential(2 * MS, 8 * MS),
        ..ClientConfig::new("x:1")
    }
}

fn fatal() -> Error {
    Error::broker("t", ErrorCode::TOPIC_ALREADY_EXISTS)
}

fn retriable() -> Error {
    Error::NoLeader {
        topic: "t".into(),
        partition: 0,
    }
}

fn first(policy: RetryPolicy, count: usize) -> Vec<u128> {
    let pauses = policy.with_jitter(0.0).pauses().take(count);
    pauses.map(|pause| pause.as_millis()).collect()
}

#[test]
fn each_strategy_yields_its_delays() {
    assert_eq!(first(RetryPolicy::immediate(), 3), [0, 0, 0]);
    assert_eq!(first(RetryPolicy::fixed(5 * MS), 3), [5, 5, 5]);
    let incremental = RetryPolicy::incremental(5 * MS, 3 * MS, 12 * MS);
    assert_eq!(first(incremental, 5), [5, 8, 11, 12, 12]);
    let exponential = RetryPolicy::exponential(5 * MS, 30 * MS);
    assert_eq!(first(exponential.clone(), 5), [5, 10, 20, 30, 30]);
    assert_eq!(first(exponential.with_factor(3.0), 3), [5, 15, 30]);
    assert_eq!(first(RetryPolicy::never(), 3), [0; 0]);
    assert_eq!(first(RetryPolicy::fixed(MS).with_tries(3), 9), [1, 1]);
}

#[test]
fn growing_delays_stay_at_the_maximum() {
    let day = Duration::from_secs(86_400);
    let mut pauses = RetryPolicy::exponential(MS, day).with_jitter(0.0).pauses();
    assert_eq!(pauses.nth(5_000), Some(day));
    let mut pauses = RetryPolicy::incremental(MS, Duration::MAX / 2, day).pauses();
    assert!(pauses.nth(5_000).unwrap() <= day);
    pauses.reset();
    assert!(pauses.next().unwrap() <= MS);
}

#[test]
fn jitter_stays_within_its_fraction() {
    let policy = RetryPolicy::fixed(100 * MS).with_jitter(0.3);
    let pauses: Vec<_> = policy.pauses().take(200).collect();
    assert!(pauses.iter().all(|p| (70 * MS..=100 * MS).contains(p)));
    assert!(pauses.iter().min() < pauses.iter().max());
}

#[tokio::test(start_paused = true)]
async fn run_retries_until_success_a_fatal_error_or_the_limit() {
    let attempts = Cell::new(0);
    let attempt = |error: Error, good_at: i32| {
        attempts.set(attempts.get() + 1);
        let done = attempts.get() >= good_at;
        async move { if done { Ok(()) } else { Err(error) } }
    };
    let policy = RetryPolicy::fixed(MS).with_tries(5);
    policy.run("t", || attempt(retriable(), 3)).await.unwrap();
    assert_eq!(attempts.replace(0), 3);
    let error = policy
        .run("t", || attempt(retriable(), 9))
        .await
        .unwrap_err();
    assert!(matches!(error, Error::NoLeader { .. }), "{error}");
    assert_eq!(attempts.replace(0), 5);
    let error = policy.run("t", || attempt(fatal(), 9)).await.unwrap_err();
    assert!(matches!(error, Error::Broker { .. }), "{error}");
    assert_eq!(attempts.replace(0), 1);
}

#[tokio::test(start_paused = true)]
async fn run_respects_the_time_limit() {
    let policy = RetryPolicy::immediate().with_time(30 * MS);
    let started = Instant::now();
    let hanging = policy.run("hang", std::future::pending::<Result<()>>);
    let error = hanging.await.unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }), "{error}");
    let pausing = RetryPolicy::fixed(Duration::from_secs(60)).with_time(30 * MS);
    let failing = pausing.run("fail", async || Err::<(), _>(retriable()));
    let error = failing.await.unwrap_err();
    assert!(matches!(error, Error::Timeout { .. }), "{error}");
    assert!(started.elapsed() <= 2 * 31 * MS);
}

#[tokio::test(start_paused = true)]
async fn fatal_errors_return_immediately_and_retriable_ones_time_out() {
    let config = fast_config();
    let mut retry = Retry::new("test", &config);
    assert!(matches!(
        retry.pause(fatal()).await,
        Err(Error::Broker { .. })
    ));

    let started = Instant::now();
    let error = loop {
        if let Err(error) = retry.pause(retriable()).await {
            break error;
        }
    };
    assert!(matches!(error, Error::Timeout { .. }), "{error}");
    assert!(started.elapsed() >= config.call_timeout - 8 * MS);
}

#[tokio::test(start_paused = true)]
async fn an_unknown_topic_is_retried_only_until_its_timeout() {
    let config = fast_config();
    let mut retry = Retry::new("test", &config);
    let started = Instant::now();
    let error = loop {
        let unknown = Error::UnknownTopic { topic: "t".into() };
        if let Err(error) = retry.pause(unknown).await {
            break error;
        }
    };
    assert!(matches!(error, Error::UnknownTopic { .. }));
    assert!(started.elapsed() >= config.unknown_topic_timeout - 8 * MS);
    assert!(started.elapsed() < config.call_timeout);
}

#[test]
fn settings_outside_their_range_are_clamped() {
    let exponential = RetryPolicy::exponential(5 * MS, 30 * MS);
    assert_eq!(first(exponential.with_factor(0.5), 3), [5, 5, 5]);
    let fixed = || RetryPolicy::fixed(MS);
    assert_eq!(fixed().with_factor(3.0), fixed());
    assert_eq!(fixed().with_jitter(7.0), fixed().with_jitter(1.0));
    assert_eq!(fixed().with_jitter(-1.0), fixed().with_jitter(0.0));
    assert_eq!(fixed().with_tries(0), fixed().with_tries(1));
}

#[tokio::test(start_paused = true)]
async fn a_predicate_replaces_the_classification_of_errors() {
    let timeout = timed_out("t", Instant::now(), &FailureHistory::default());
    for (error, is_transient) in [(retriable(), true), (fatal(), false), (timeout, false)] {
        assert_eq!(error.is_transient(), is_transient, "{error}");
        let attempts = Cell::new(0);
        let attempt = || {
            attempts.set(attempts.get() + 1);
            std::future::ready(Err::<(), _>(error.clone()))
        };
        let policy = RetryPolicy::fixed(MS).with_tries(3);
        let inverted = policy.run_if("t", |error| !error.is_transient(), attempt);
        inverted.await.unwrap_err();
        assert_eq!(attempts.get(), if is_transient { 1 } else { 3 });
    }
}
