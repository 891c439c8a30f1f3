//! Ctrl-C, and SIGTERM from a supervisor.

use anyhow::{Context, Result};
use std::future::pending;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// While this value exists, the signals it listens for do not terminate the process.
pub struct Interrupts {
    interrupt: Signal,
    terminate: Option<Signal>,
}

fn listen(kind: SignalKind) -> Result<Signal> {
    signal(kind).context("listen for signals")
}

impl Interrupts {
    pub fn new() -> Result<Interrupts> {
        Ok(Interrupts {
            terminate: Some(listen(SignalKind::terminate())?),
            ..Interrupts::ctrl_c_only()?
        })
    }

    /// Listens for Ctrl-C only.
    pub fn ctrl_c_only() -> Result<Interrupts> {
        Ok(Interrupts {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: None,
        })
    }

    pub async fn next(&mut self) {
        let terminated = async {
            match &mut self.terminate {
                Some(terminate) => terminate.recv().await,
                None => pending().await,
            }
        };
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = terminated => {}
        }
    }
}
