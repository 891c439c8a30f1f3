//! Reports panics on one line, like log events: a panic message may quote text from a client.

use std::backtrace::Backtrace;
use std::fmt::Display;
use std::io::Write;
use tidelog_broker::recent_log;
use tidelog_values::escape::printable;

/// Replaces the standard panic hook. It writes to standard error directly, so that no log filter
/// hides a panic.
pub fn install() {
    std::panic::set_hook(Box::new(|panic| {
        let mut report = line(std::thread::current().name(), panic);
        // Like the standard hook, and unlike `Backtrace::capture`, this ignores RUST_LIB_BACKTRACE.
        if std::env::var_os("RUST_BACKTRACE").is_some_and(|value| value != "0") {
            report = format!("{report}\n{}", Backtrace::force_capture());
        }
        let _ = writeln!(std::io::stderr().lock(), "{report}");
        // A debug bundle gets only the location, because the message may quote a record.
        if let Some(location) = panic.location() {
            recent_log::record(&format!("a thread panicked at {location}"));
        }
    }));
}

/// `panic` is displayed as `panicked at LOCATION:`, a line break and the message.
fn line(thread: Option<&str>, panic: &impl Display) -> String {
    let text = panic.to_string().replacen(":\n", ": ", 1);
    printable(&format!(
        "thread '{}' {text}",
        thread.unwrap_or("<unnamed>")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_message_cannot_forge_a_log_line() {
        let panic = "panicked at a.rs:1:2:\ngroup a\nINFO forged\u{1b}[0m";
        assert_eq!(
            line(Some("worker"), &panic),
            r"thread 'worker' panicked at a.rs:1:2: group a\nINFO forged\u{1b}[0m"
        );
    }
}
