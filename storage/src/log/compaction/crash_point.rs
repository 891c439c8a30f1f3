//! Hooks at which a test can inspect the files that a crash would leave.

#[cfg(not(test))]
pub fn passed() {}

#[cfg(test)]
pub use watch::{passed, watch};

#[cfg(test)]
mod watch {
    use std::cell::RefCell;

    type Hook<'a> = Box<dyn FnMut() + 'a>;

    thread_local! {
        static HOOK: RefCell<Option<Hook<'static>>> = const { RefCell::new(None) };
    }

    pub fn passed() {
        HOOK.with_borrow_mut(|hook| {
            if let Some(hook) = hook {
                hook();
            }
        });
    }

    /// Calls `hook` at each crash point that `work` passes on this thread.
    pub fn watch<T>(hook: impl FnMut() + 'static, work: impl FnOnce() -> T) -> T {
        HOOK.set(Some(Box::new(hook)));
        let done = work();
        HOOK.set(None);
        done
    }
}
