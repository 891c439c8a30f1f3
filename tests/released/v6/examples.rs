//! Runs the example that the release of `metadata.version` 6 added. Its other examples are
//! identical to those in `../examples/`.

use super::ground::topic;
use anyhow::{Result, anyhow, ensure};
use tidelog_client::Verdict;

#[expect(dead_code, reason = "its main is not called")]
#[path = "examples/queue.rs"]
mod queue_example;

pub async fn released_queue(bootstrap: &str) -> Result<()> {
    let topic = topic(bootstrap, "released-images", 2).await?;
    let (bootstrap, runtime) = (bootstrap.to_owned(), tokio::runtime::Handle::current());
    // The example's errors are not `Send`, so it gets a thread of its own.
    let example = tokio::task::spawn_blocking(move || {
        let outcome = runtime.block_on(queue_example::run(&bootstrap, &topic));
        outcome.map_err(|error| anyhow!("{error}"))
    });
    let outcome: Vec<_> = example.await??.into_iter().collect();
    let expected = [
        ("large", (Verdict::Done, 2)),
        ("not-an-image", (Verdict::Reject, 1)),
        ("small", (Verdict::Done, 1)),
        ("tiny", (Verdict::Done, 1)),
    ];
    let expected = expected.map(|(image, verdict)| (image.to_owned(), verdict));
    ensure!(outcome == expected, "{outcome:?}");
    Ok(())
}
