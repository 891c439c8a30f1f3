//! Checks that docs/internals/state.md names every kind of stored state, and nothing else.

use super::root;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The structs whose fields are the roots of all replicated state, and those that a link or a backup
/// copies field by field.
const STRUCTS: [(&str, &str); 10] = [
    (
        "broker/metadata/src/metadata/image.rs",
        "MetadataImage Topic",
    ),
    ("broker/metadata/src/metadata/access/mod.rs", "Access"),
    ("proto/catalog/src/records.rs", "CatalogRecord"),
    ("broker/metadata/src/metadata/standby.rs", "Standby"),
    (
        "broker/metadata/src/metadata/recoveries/mod.rs",
        "RecoveriesRecord",
    ),
    ("storage/src/log/checkpoint.rs", "LogState"),
    ("storage/src/log/shares/mod.rs", "Shares ShareProgress"),
    (
        "storage/src/log/shares/queued.rs",
        "QueueInfo QueuedState SessionRecord",
    ),
    (
        "frontends/adapters/mqtt/src/layout/history.rs",
        "History Generation Cut",
    ),
    (
        "frontends/adapters/mqtt/src/session/subscriptions.rs",
        "Offsets",
    ),
];

fn read(path: impl AsRef<Path>) -> String {
    fs::read_to_string(root().join(path)).expect("the file is readable")
}

fn fields(text: &str, name: &str) -> Vec<String> {
    let (_, rest) = text.split_once(&format!("struct {name} {{\n")).expect(name);
    let body = rest.lines().take_while(|line| *line != "}").map(str::trim);
    let declarations = body.filter(|line| !line.starts_with(['/', '#']));
    let names = declarations.filter_map(|line| line.split_once(": ")?.0.rsplit(' ').next());
    names.map(|field| format!("{name}.{field}")).collect()
}

/// The values of the string constants whose names contain `word`.
fn constants<'a>(text: &'a str, word: &'a str) -> impl Iterator<Item = &'a str> {
    text.lines().filter_map(move |line| {
        let (name, value) = line.split_once("const ")?.1.split_once(": &str = \"")?;
        value.strip_suffix("\";").filter(|_| name.contains(word))
    })
}

fn add_documents(dir: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(dir).expect("the directory is readable") {
        let path = entry.expect("the entry is readable").path();
        if path.is_dir() {
            add_documents(&path, found);
        } else if path.extension().is_some_and(|it| it == "rs") {
            let text = read(&path);
            let is_named = !text.contains(".replace_document(") || text.contains("DOCUMENT");
            assert!(
                is_named,
                "{path:?} must name its document in a constant DOCUMENT"
            );
            found.extend(constants(&text, "DOCUMENT").map(|name| format!("document.{name}")));
        }
    }
}

fn stored() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for (path, names) in STRUCTS {
        found.extend(names.split(' ').flat_map(|name| fields(&read(path), name)));
    }
    let topics = read("broker/metadata/src/topic_name.rs");
    let internal = constants(&topics, "").filter(|name| name.starts_with("__"));
    found.extend(internal.map(|name| format!("topic.{name}")));
    for dir in ["broker", "frontends"] {
        add_documents(&root().join(dir), &mut found);
    }
    found
}

/// The last cell of each row has spans such as `Access: users keys`.
fn listed() -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for row in read("docs/internals/state.md")
        .lines()
        .filter(|line| line.starts_with("| "))
    {
        let cells = Vec::from_iter(row.trim_matches('|').split('|').map(str::trim));
        assert!(
            cells.len() == 4 && !cells.contains(&""),
            "an incomplete row: {row}"
        );
        for span in cells[3].split('`').skip(1).step_by(2) {
            let (owner, names) = span.split_once(": ").expect(span);
            found.extend(names.split(' ').map(|name| format!("{owner}.{name}")));
        }
    }
    found
}

#[test]
fn every_kind_of_state_says_how_a_link_and_a_backup_carry_it() {
    let (stored, listed) = (stored(), listed());
    let (new, old) = (&stored - &listed, &listed - &stored);
    assert!(
        new.is_empty() && old.is_empty(),
        "docs/internals/state.md lacks {new:?}, and names {old:?}, which the code does not have"
    );
}
