//! Tests the Rust client's guarantees against the cluster at BOOTSTRAP: `client-suite BOOTSTRAP
//! [NEEDS,...] [NAME...]`. Prints `pass` and `FAIL` lines. With the need `failover`, it asks its caller to
//! kill a broker by printing `kill ID`, and reads a line as the reply.

use std::process::ExitCode;
use tidelog_tests::client_suite;

#[tokio::main]
async fn main() -> ExitCode {
    let mut args = std::env::args().skip(1);
    let Some(bootstrap) = args.next() else {
        eprintln!("missing argument: the bootstrap servers");
        return ExitCode::FAILURE;
    };
    let needs = args
        .next()
        .unwrap_or_else(|| "core,groups,nextgen,transactions".to_owned());
    if needs == "failover" {
        let kill = async || {
            println!("kill {}", client_suite::failover::NEAR_BROKER);
            tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()))
                .await??;
            Ok(())
        };
        let result = client_suite::failover::run(&bootstrap, true, kill).await;
        return result
            .inspect_err(|error| eprintln!("{error:#}"))
            .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    let needs: Vec<&str> = needs.split(',').collect();
    let only: Vec<String> = args.collect();
    match client_suite::run(&bootstrap, &needs, &only).await {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::FAILURE,
    }
}
