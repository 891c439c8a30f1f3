//! Checks the crate's documentation for the sections that it promises.

use std::path::Path;

/// Files whose methods are hidden from the documentation, or not exported.
const UNDOCUMENTED: [&str; 3] = ["former_names.rs", "admin/raw.rs", "schemas/http.rs"];

/// Counts the public async methods below `path`, and lists those that lack the section.
fn check(path: &Path, methods: &mut usize, missing: &mut Vec<String>) {
    if path.is_dir() {
        for entry in path.read_dir().unwrap() {
            check(&entry.unwrap().path(), methods, missing);
        }
    } else if !UNDOCUMENTED.iter().any(|name| path.ends_with(name)) {
        let mut has_section = false;
        for line in std::fs::read_to_string(path)
            .unwrap()
            .lines()
            .map(str::trim)
        {
            if line.starts_with("pub async fn ") {
                *methods += 1;
                if !has_section {
                    missing.push(format!("{}: {line}", path.display()));
                }
            }
            let is_in_item = line.starts_with("///") || line.starts_with("#[");
            has_section = is_in_item && (has_section || line == "/// # Cancel safety");
        }
    }
}

#[test]
fn every_public_async_method_says_what_happens_when_it_is_cancelled() {
    let (mut methods, mut missing) = (0, Vec::new());
    check(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        &mut methods,
        &mut missing,
    );
    assert!(methods > 100, "only {methods} methods were found");
    assert!(missing.is_empty(), "{missing:#?}");
}
