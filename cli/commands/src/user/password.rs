//! Where a new password comes from. Not from the command line: other users of the machine see that.

use crate::interrupts::Interrupts;
use anyhow::{Context, Result, bail};
use clap::Args;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::fs::File;
use std::io::{BufReader, IsTerminal, Read, stdin};
use std::path::PathBuf;
use tidelog_text::first_line;

/// The exit code of what Ctrl-C ended, as shells have it.
const INTERRUPTED: i32 = 130;

#[derive(Debug, Args)]
pub(super) struct Password {
    /// A file whose first line is the password
    #[arg(long, value_name = "FILE", conflicts_with = "generate")]
    password_file: Option<PathBuf>,
    /// Make a password, and print it
    #[arg(long)]
    pub(super) generate: bool,
}

impl Password {
    pub(super) async fn read(&self, user: &str) -> Result<String> {
        if self.generate {
            return generated();
        }
        let password = match &self.password_file {
            Some(file) => {
                let line = File::open(file).and_then(|file| first_line(BufReader::new(file)));
                line.with_context(|| format!("read {}", file.display()))?
            }
            None if stdin().is_terminal() => ask(user).await?,
            None => first_line(stdin().lock()).context("read the password")?,
        };
        if password.is_empty() {
            bail!(
                "the password is empty; type one, give --password-file FILE, or let --generate make \
                 one"
            );
        }
        if password.trim() != password {
            eprintln!("tidelog: the password begins or ends with a blank, which is part of it");
        }
        Ok(password)
    }
}

/// 24 letters and digits of 32 each, 120 bits: nobody guesses that, and nobody takes one for
/// another.
fn generated() -> Result<String> {
    const SIGNS: &[u8; 32] = b"abcdefghjkmnpqrstuvwxyz023456789";
    let mut random = [0; 24];
    File::open("/dev/urandom")
        .and_then(|mut source| source.read_exact(&mut random))
        .context("make a password")?;
    let signs = random.iter().map(|byte| SIGNS[usize::from(byte % 32)]);
    Ok(signs.map(char::from).collect())
}

/// A terminal that does not show what is typed, until it is dropped.
struct Silent(Termios);

impl Silent {
    fn new() -> Result<Silent> {
        let before = tcgetattr(stdin()).context("look at the terminal")?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        silent.local_modes.insert(LocalModes::ECHONL);
        tcsetattr(stdin(), OptionalActions::Flush, &silent).context("hide what is typed")?;
        Ok(Silent(before))
    }
}

impl Drop for Silent {
    fn drop(&mut self) {
        // A terminal that is gone has nothing to show.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &self.0);
    }
}

/// Asks twice, as nobody sees a slip of the fingers.
async fn ask(user: &str) -> Result<String> {
    // Ctrl-C would otherwise leave a terminal that shows nothing.
    let silent = Silent::new()?;
    let before = Silent(silent.0.clone());
    let mut interrupts = Interrupts::new()?;
    let _until_the_end = tokio::spawn(async move {
        interrupts.next().await;
        drop(before);
        std::process::exit(INTERRUPTED);
    });
    let user = user.to_owned();
    let asking = tokio::task::spawn_blocking(move || -> Result<String> {
        let _silent = silent;
        let line = |prompt: String| -> Result<String> {
            eprint!("{prompt}: ");
            let mut line = String::new();
            stdin().read_line(&mut line).context("read the password")?;
            Ok(first_line(line.as_bytes())?)
        };
        let password = line(format!("new password of {user}"))?;
        if !password.is_empty() && line("once more".to_owned())? != password {
            bail!("those were two different passwords; nothing is changed");
        }
        Ok(password)
    });
    asking.await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_that_are_made_differ() {
        let (one, other) = (generated().unwrap(), generated().unwrap());
        assert_ne!(one, other);
        assert_eq!(one.len(), 24);
        assert!(one.chars().all(|c| c.is_ascii_alphanumeric()), "{one}");
    }
}
