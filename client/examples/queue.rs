//! Uses a topic as a job queue (a share group). Jobs run concurrently, and each is retried until it
//! succeeds or is rejected. Start it twice, and both processes share the work.
//!
//! `cargo run -p tidelog-client --example queue -- localhost:9092`

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::{Arc, Mutex, PoisonError};
use tidelog_client::{
    Admin, ClientConfig, ConfigChange, ConfigResource, Job, Producer, ProducerConfig, Record,
    ShareConfig, ShareConsumer, Verdict, Worker,
};
use tokio::sync::Notify;

/// The verdict and delivery count of each job.
type Outcome = BTreeMap<String, (Verdict, u16)>;

async fn resize(job: &Job) -> Result<Verdict, String> {
    let image = String::from_utf8_lossy(job.value.as_deref().unwrap_or_default());
    match (&*image, job.deliveries()) {
        ("not-an-image", _) => Ok(Verdict::Reject),
        // An error or a panic releases the job for redelivery.
        ("large", 1) => Err("temporarily out of memory".to_owned()),
        _ => Ok(Verdict::Done),
    }
}

/// Processes four jobs. One succeeds on its second delivery, and one is rejected. The topic must
/// exist.
pub async fn run(bootstrap: &str, topic: &str) -> Result<Outcome, Box<dyn Error>> {
    let client = ClientConfig::new(bootstrap);
    let group = format!("{topic}-workers");
    // By default a new group starts at the end of the topic.
    let admin = Admin::new(client.clone()).await?;
    let all = ConfigChange::Set("share.auto.offset.reset".into(), "earliest".into());
    let settings = ConfigResource::Group(group.clone());
    admin.alter_configs(&settings, &[all], false).await?;

    let producer = Producer::new(client.clone(), ProducerConfig::default()).await?;
    for image in ["small", "large", "not-an-image", "tiny"] {
        producer.send(Record::new(topic, image)).await?;
    }
    producer.close().await?;

    let consumer = ShareConsumer::new(client, ShareConfig::new(group), [topic]).await?;
    let outcome = Arc::new(Mutex::new(Outcome::new()));
    let all_done = Arc::new(Notify::new());
    let (results, done) = (outcome.clone(), all_done.clone());
    let worker = Worker::new(consumer, 8, move |job| {
        let (results, done) = (results.clone(), done.clone());
        async move {
            let verdict = resize(&job).await?;
            let image = String::from_utf8_lossy(job.value.as_deref().unwrap_or_default());
            let mut results = results.lock().unwrap_or_else(PoisonError::into_inner);
            results.insert(image.into_owned(), (verdict, job.deliveries()));
            if results.len() == 4 {
                done.notify_one();
            }
            Ok::<_, String>(verdict)
        }
    });
    // A service would wait for `tokio::signal::ctrl_c()`.
    worker.run_until(all_done.notified()).await?;
    let outcome = outcome.lock().unwrap_or_else(PoisonError::into_inner);
    Ok(outcome.clone())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let bootstrap = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "localhost:9092".to_owned());
    println!("{:#?}", run(&bootstrap, "images").await?);
    Ok(())
}
