//! Lists the data directory for reports, which must also respond while the disk hangs.

use parking_lot::{Condvar, Mutex};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// After this time, the caller gets the previous names.
const WAIT_MAX: Duration = Duration::from_millis(500);

struct State {
    names: Vec<String>,
    is_reading: bool,
}

pub struct Listing {
    dir: PathBuf,
    state: Mutex<State>,
    read: Condvar,
}

fn read(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    let names = entries.map_while(Result::ok);
    let mut names = Vec::from_iter(names.filter_map(|entry| entry.file_name().into_string().ok()));
    names.sort_unstable();
    names
}

impl Listing {
    /// Blocks on the disk.
    pub fn new(dir: &Path) -> Arc<Listing> {
        Arc::new(Listing {
            dir: dir.to_owned(),
            state: Mutex::new(State {
                names: read(dir),
                is_reading: false,
            }),
            read: Condvar::new(),
        })
    }

    /// The sorted names. One thread at a time reads them, and only its own caller waits for it.
    pub fn names(self: &Arc<Self>) -> Vec<String> {
        let mut state = self.state.lock();
        if !state.is_reading {
            let listing = self.clone();
            let refresh = move || {
                let names = read(&listing.dir);
                *listing.state.lock() = State {
                    names,
                    is_reading: false,
                };
                listing.read.notify_all();
            };
            state.is_reading = tidelog_storage::threads::spawn("listing", refresh).is_ok();
            (self.read).wait_while_for(&mut state, |state| state.is_reading, WAIT_MAX);
        }
        state.names.clone()
    }
}
