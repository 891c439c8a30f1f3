//! Hooks at which a test can inspect the files that a crash would leave.

#[cfg(not(test))]
pub fn passed() {}

#[cfg(test)]
pub use watch::{passed, watch};

#[cfg(test)]
mod watch {
    use std::cell::RefCell;

    type Look<'a> = Box<dyn FnMut() + 'a>;

    thread_local! {
        static LOOK: RefCell<Option<Look<'static>>> = const { RefCell::new(None) };
    }

    pub fn passed() {
        LOOK.with_borrow_mut(|look| {
            if let Some(look) = look {
                look();
            }
        });
    }

    /// Calls `hook` at each crash point that `work` passes on this thread.
    pub fn watch<T>(look: impl FnMut() + 'static, work: impl FnOnce() -> T) -> T {
        LOOK.set(Some(Box::new(look)));
        let done = work();
        LOOK.set(None);
        done
    }
}
