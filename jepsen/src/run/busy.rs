//! CPU contention: spin loops that compete with the brokers.

use std::process::{Child, Command, Stdio};

use anyhow::{Context, Result};
use rustix::process::{Pid, Signal, kill_process};

/// Seconds after which an orphaned loop exits. No fault lasts this long.
const LIMIT_S: &str = "60";

/// Spin loops that run until this is dropped or this process dies.
pub struct Busy(Vec<Child>);

impl Busy {
    /// Starts `loops` spin loops.
    ///
    /// # Errors
    /// Fails if one cannot be started.
    pub fn start(loops: usize) -> Result<Self> {
        let mut busy = Self(Vec::new());
        for _ in 0..loops {
            let started = command().spawn();
            busy.0.push(started.context("start a busy loop")?);
        }
        Ok(busy)
    }
}

/// `timeout` is killed when this process exits, and the busy loop when `timeout` exits.
fn command() -> Command {
    let dies_with_its_parent = ["setpriv", "--pdeathsig", "KILL"];
    let mut command = Command::new(dies_with_its_parent[0]);
    command
        .args(&dies_with_its_parent[1..])
        .args(["timeout", LIMIT_S])
        .args(dies_with_its_parent)
        .args(["sh", "-c", "while :; do :; done"])
        .stdin(Stdio::null());
    command
}

impl Drop for Busy {
    fn drop(&mut self) {
        for child in &self.0 {
            // `timeout` forwards the signal and waits for the loop. It may have exited already.
            let _ = kill_process(Pid::from_child(child), Signal::TERM);
        }
        for child in &mut self.0 {
            let _ = child.wait();
        }
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use std::fs;
    use std::path::Path;
    use std::thread::sleep;
    use std::time::{Duration, Instant};

    fn until<T>(what: &str, probe: impl Fn() -> Option<T>) -> T {
        let deadline = Instant::now() + Duration::from_secs(20);
        loop {
            if let Some(found) = probe() {
                return found;
            }
            assert!(Instant::now() < deadline, "{what}");
            sleep(Duration::from_millis(1));
        }
    }

    /// The only child of a process, once it has executed `program`.
    fn child(parent: u32, program: &str) -> u32 {
        until(program, || {
            let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
            let child: u32 = children.ok()?.trim().parse().ok()?;
            let name = fs::read_to_string(format!("/proc/{child}/comm")).ok()?;
            (name.trim() == program).then_some(child)
        })
    }

    /// Whether the process has exited. It may still be a zombie that another process must reap.
    fn has_exited(process: u32) -> bool {
        let stat = fs::read_to_string(Path::new("/proc").join(process.to_string()).join("stat"));
        stat.map_or(true, |stat| stat.contains(") Z ") || stat.contains(") X "))
    }

    #[test]
    fn loops_end_when_they_are_dropped() {
        let busy = Busy::start(2).expect("loops");
        let loops: Vec<u32> = busy.0.iter().map(|one| child(one.id(), "sh")).collect();
        drop(busy);
        assert_eq!(loops.len(), 2);
        // A `timeout` that is killed while starting its loop does not wait for it, so the loop dies
        // slightly later.
        until("a loop is still running", || {
            loops.iter().all(|one| has_exited(*one)).then_some(())
        });
    }

    #[test]
    fn a_loop_exits_with_its_parent() {
        let loops = command();
        let mut starter = Command::new("sh");
        starter.args(["-c", "\"$@\" & wait", "sh"]);
        starter.arg(loops.get_program()).args(loops.get_args());
        let mut starter = starter.spawn().expect("a shell");
        let timeout = child(starter.id(), "timeout");
        let running = child(timeout, "sh");
        starter.kill().expect("killed");
        starter.wait().expect("ended");
        until("the loop is still running", || {
            (has_exited(timeout) && has_exited(running)).then_some(())
        });
    }
}
