//! Ctrl-C while reading.

use crate::interrupts::Interrupts;
use anyhow::Result;
use tokio::sync::watch;

/// The first Ctrl-C asks to end, and the second ends the process whatever it does: a reader that
/// takes nothing more from a pipe keeps the first from being seen.
pub struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    /// Heeds SIGTERM as well if told so: a process that it ends at once leaves no group.
    pub fn listen(with_term: bool) -> Result<Interrupt> {
        let mut interrupts = if with_term {
            Interrupts::new()?
        } else {
            Interrupts::of_keyboard()?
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
        // Its sender lives as long as the process.
        let _ = self.0.clone().wait_for(|&pressed| pressed).await;
    }
}
