//! What an operator sees when a background task panics.

use crate::definitions::start;
use std::time::Duration;
use tidelog_broker::exposition::page::render;
use tidelog_broker_cluster::health::Health;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const LIMIT: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread")]
async fn a_periodic_task_is_reported_and_restarted_and_an_essential_one_stops_the_broker() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut running = start(directory.path(), 1, &[]).await.remove(0);
    let (broker, cluster) = (running.broker.clone(), running.broker.cluster.clone());
    let ready = async {
        while !Health::of(&cluster).is_ready() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LIMIT, ready).await.expect("the broker is ready");
    assert!(render(&broker).contains("\ntidelog_tasks_failing 0\n"));

    let (started, mut starts) = mpsc::unbounded_channel();
    cluster
        .tasks
        .periodic("faulty", &started, |started| async move {
            let _ = started.send(());
            panic!("a bug");
        });
    for _ in 0..2 {
        timeout(LIMIT, starts.recv()).await.expect("a start");
    }
    let (health, metrics) = (Health::of(&cluster).text(), render(&broker));
    assert!(health.starts_with("ready\n"), "{health}");
    assert!(
        health.contains("note: the task faulty has panicked"),
        "{health}"
    );
    for series in [
        "\ntidelog_task_panics_total{task=\"faulty\"} ",
        "\ntidelog_tasks_failing 1\n",
        "\ntidelog_broker_status{status=\"serving\"} 1\n",
    ] {
        assert!(metrics.contains(series), "{series}");
    }

    cluster
        .node
        .tasks()
        .essential("unrepeatable", async { panic!("a bug") });
    let reason = timeout(LIMIT, running.failed()).await.expect("a failure");
    assert!(reason.contains("the task unrepeatable"), "{reason}");
    running.stop().await;
}
