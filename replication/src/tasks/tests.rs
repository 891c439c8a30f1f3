use super::*;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

#[tokio::test(start_paused = true)]
async fn a_periodic_task_starts_again_after_a_growing_and_bounded_delay() {
    let (tasks, (started, mut starts)) = (Tasks::default(), mpsc::unbounded_channel());
    tasks.periodic("faulty", &started, |started| async move {
        started.send(Instant::now()).expect("the test is waiting");
        panic!("a bug");
    });
    let mut last = starts.recv().await.expect("a start");
    for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
        let next = starts.recv().await.expect("a start");
        assert_eq!((next - last).as_secs(), seconds);
        last = next;
    }
    assert_eq!(
        (tasks.panics()[0].task, tasks.panics()[0].count),
        ("faulty", 9)
    );
    assert_eq!(*tasks.failure().borrow(), None);

    tasks.stop().await;
    assert!(tasks.panics()[0].is_recent());
    sleep(Duration::from_secs(600)).await;
    assert!(!tasks.panics()[0].is_recent() && starts.is_empty());
    assert_eq!(tasks.record_panic("faulty"), Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_is_slow_or_has_ended_is_left_alone() {
    let (tasks, (started, starts)) = (Tasks::default(), mpsc::unbounded_channel());
    tasks.periodic("slow", &started, |started| async move {
        started.send(()).expect("the test is waiting");
        sleep(Duration::from_secs(3_600)).await;
    });
    tasks.essential("short", async {});
    sleep(Duration::from_secs(7_200)).await;
    assert_eq!(starts.len(), 1);
    assert!(tasks.panics().is_empty() && tasks.failure().borrow().is_none());
}

#[tokio::test(start_paused = true)]
async fn only_the_panic_of_an_essential_task_or_its_child_stops_the_broker() {
    let tasks = Tasks::default();
    tasks.on_demand("queue", async { panic!("a bug") });
    sleep(Duration::from_secs(60)).await;
    assert!(tasks.panics().len() == 1 && tasks.failure().borrow().is_none());
    tasks.essential("parent", async {
        propagate_panic::<()>(spawn(async { panic!("a bug") }).await);
    });
    assert!(
        tasks
            .failed()
            .await
            .starts_with("the task parent has panicked")
    );
}

#[tokio::test(start_paused = true)]
async fn a_stop_returns_when_the_tasks_have_released_their_state() {
    let (tasks, state) = (Tasks::default(), Arc::new(()));
    let hold = |state: Arc<()>| async move {
        let _held = state;
        std::future::pending::<()>().await;
    };
    tasks.periodic("periodic", &state, hold);
    tasks.essential("essential", hold(state.clone()));
    tasks.on_demand("on-demand", hold(state.clone()));
    sleep(Duration::from_secs(1)).await;
    tasks.stop().await;
    assert_eq!(Arc::strong_count(&state), 1);
}
