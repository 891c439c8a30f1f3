//! Starts the threads whose work cannot be repeated after a panic.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread::{Builder, JoinHandle};

/// Starts a thread whose panic aborts the process. The broker would otherwise keep running while
/// its work waits for that thread forever.
pub fn spawn(
    name: &'static str,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<JoinHandle<()>> {
    Builder::new().name(name.to_owned()).spawn(move || {
        if catch_unwind(AssertUnwindSafe(work)).is_err() {
            tracing::error!("the thread {name} has panicked; stopping");
            std::process::abort();
        }
    })
}

#[cfg(test)]
mod tests {
    use rustix::process::{Resource, Rlimit, setrlimit};
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    #[test]
    fn a_panic_aborts_the_process() {
        const IS_CHILD: &str = "TIDELOG_TEST_PANICS";
        if std::env::var_os(IS_CHILD).is_some() {
            let none = Rlimit {
                current: Some(0),
                maximum: Some(0),
            };
            setrlimit(Resource::Core, none).unwrap();
            let _ = super::spawn("journal", || panic!("an assertion"))
                .unwrap()
                .join();
            return;
        }
        let child = Command::new(std::env::current_exe().unwrap())
            .arg("threads::tests::")
            .env(IS_CHILD, "1")
            .output();
        assert_eq!(child.unwrap().status.signal(), Some(libc::SIGABRT));
    }
}
