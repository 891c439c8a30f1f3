//! Ctrl-C handling for `consume`.

use crate::interrupts::Interrupts;
use anyhow::Result;
use tokio::sync::watch;

/// The first Ctrl-C requests a clean stop. The second exits the process, because a write to a full
/// pipe can block the clean stop.
pub struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    /// With `with_term`, also handles SIGTERM, which would otherwise kill the process before it
    /// leaves its group.
    pub fn listen(with_term: bool) -> Result<Interrupt> {
        let mut interrupts = if with_term {
            Interrupts::new()?
        } else {
            Interrupts::ctrl_c_only()?
        };
        let (sender, pressed) = watch::channel(false);
        tokio::spawn(async move {
            interrupts.next().await;
            sender.send_replace(true);
            interrupts.next().await;
            std::process::exit(0);
        });
        Ok(Interrupt(pressed))
    }

    pub async fn pressed(&self) {
        // The sender lives as long as the process.
        let _ = self.0.clone().wait_for(|&pressed| pressed).await;
    }
}
