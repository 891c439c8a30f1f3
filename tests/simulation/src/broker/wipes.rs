//! The data directory that a run has wiped last, and the old one that can return in its place.

use std::fs;
use std::path::{Path, PathBuf};

#[derive(Default)]
pub struct Wipes {
    /// The broker whose new directory has not been admitted yet.
    unadmitted: Option<usize>,
    /// The broker whose other directory is kept, and the path of the one that it uses.
    kept: Option<(usize, PathBuf)>,
    /// That broker uses its old directory.
    has_returned: bool,
}

impl Wipes {
    /// Whether a broker lacks its state, although its directory has no rebuild marker.
    pub fn is_pending(&self) -> bool {
        self.unadmitted.is_some() || self.has_returned
    }

    /// Returns false if the broker has not started yet.
    pub fn wipe(&mut self, broker: usize, data_dir: &Path) -> bool {
        let Ok(identity) = fs::read_to_string(data_dir.join("broker.json")) else {
            return false;
        };
        let aside = aside(data_dir);
        if aside.exists() {
            fs::remove_dir_all(&aside).expect("the earlier directory is deleted");
        }
        fs::rename(data_dir, aside).expect("the directory is renamed");
        fs::create_dir(data_dir).expect("the directory is created");
        // A directory that has not been admitted would replace its successor when it returned.
        let has_joined = !identity.contains(r#""cluster_id": """#);
        self.kept = has_joined.then(|| (broker, data_dir.to_owned()));
        self.unadmitted = Some(broker);
        true
    }

    /// Records that the directory which `broker` runs on is not new.
    pub fn record_admitted(&mut self, broker: usize) {
        if self.unadmitted == Some(broker) && !self.has_returned {
            self.unadmitted = None;
        }
    }

    pub fn broker_that_can_return(&self) -> Option<usize> {
        let kept = self.kept.as_ref().filter(|_| !self.has_returned);
        kept.map(|(broker, _)| *broker)
    }

    /// Whether `broker` runs on its old directory.
    pub fn has_returned(&self, broker: usize) -> bool {
        self.has_returned && self.kept.as_ref().is_some_and(|(kept, _)| *kept == broker)
    }

    pub fn exchange(&mut self) {
        let (_, data_dir) = self.kept.as_ref().expect("a directory is kept");
        let (aside, between) = (aside(data_dir), data_dir.with_extension("between"));
        for (from, to) in [(data_dir, &between), (&aside, data_dir), (&between, &aside)] {
            fs::rename(from, to).expect("the directory is renamed");
        }
        self.has_returned = !self.has_returned;
    }
}

fn aside(data_dir: &Path) -> PathBuf {
    data_dir.with_file_name("aside")
}
