//! Uses the topic `images` as a job queue (a share group), until Ctrl-C. Jobs run concurrently, and
//! each is retried until it succeeds, is rejected, or reaches the group's delivery limit. Start it
//! twice, and both processes share the work; the jobs of one that crashes go to the other.
//!
//! A job whose name starts with `large` fails once, and one that starts with `text` is rejected.
//!
//! `cargo run -p tidelog-client --example queue -- localhost:9092`

use std::error::Error;
use tidelog_client::{
    Admin, ClientConfig, ConfigChange, ConfigResource, ShareConfig, ShareConsumer, Verdict, Worker,
};

async fn resize(image: &str, deliveries: u16) -> Result<Verdict, String> {
    if image.starts_with("text") {
        Ok(Verdict::Reject)
    } else if image.starts_with("large") && deliveries == 1 {
        // An error or a panic releases the job for redelivery.
        Err("temporarily out of memory".to_owned())
    } else {
        Ok(Verdict::Done)
    }
}

/// Works on the jobs of `topic` until `stop` completes. `report` gets each finished job with its
/// verdict and its delivery count.
pub async fn run(
    bootstrap: &str,
    topic: &str,
    report: impl Fn(&str, Verdict, u16) + Clone + Send + 'static,
    stop: impl Future,
) -> Result<(), Box<dyn Error>> {
    let client = ClientConfig::new(bootstrap);
    let group = format!("{topic}-workers");
    // By default a new group starts at the end of the topic.
    let admin = Admin::new(client.clone()).await?;
    let all = ConfigChange::Set("share.auto.offset.reset".into(), "earliest".into());
    let settings = ConfigResource::Group(group.clone());
    admin.alter_configs(&settings, &[all], false).await?;

    let consumer = ShareConsumer::new(client, ShareConfig::new(group), [topic]).await?;
    let worker = Worker::new(consumer, 8, move |job| {
        let report = report.clone();
        async move {
            let image = String::from_utf8_lossy(job.value.as_deref().unwrap_or_default());
            let verdict = resize(&image, job.deliveries()).await?;
            report(&image, verdict, job.deliveries());
            Ok::<_, String>(verdict)
        }
    });
    Ok(worker.run_until(stop).await?)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "localhost:9092".to_owned());
    let print = |image: &str, verdict, _| println!("{image} {verdict:?}");
    run(&bootstrap, "images", print, tokio::signal::ctrl_c()).await
}
