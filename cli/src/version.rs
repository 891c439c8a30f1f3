//! `tidelog version`.

use tidelog_broker::metadata::version::NEWEST;

#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  tidelog version\n  tidelog version --verbose")]
pub struct Version {
    /// Also print the commit, and the newest metadata.version that this build supports
    #[arg(short, long)]
    verbose: bool,
}

impl Version {
    fn text(&self) -> String {
        let mut text = format!("tidelog {}\n", env!("CARGO_PKG_VERSION"));
        if self.verbose {
            let commit = env!("TIDELOG_BUILD_COMMIT");
            text += &format!("commit: {commit}\nnewest metadata.version: {NEWEST}\n");
        }
        text
    }

    pub fn run(&self) {
        print!("{}", self.text());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_is_that_of_the_version_flag() {
        let plain = crate::command().render_version();
        assert_eq!(Version { verbose: false }.text(), plain);
        let verbose = Version { verbose: true }.text();
        let details = verbose.strip_prefix(&plain).unwrap();
        assert!(details.starts_with("commit: "), "{verbose}");
        assert!(details.ends_with(&format!("\nnewest metadata.version: {NEWEST}\n")));
    }
}
