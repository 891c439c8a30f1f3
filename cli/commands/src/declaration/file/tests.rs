//! Tests the files that are accepted, the errors for the others, and their rendering.

use super::render::render;
use super::*;
use proptest::prelude::*;
use serde_json::json;

const EXAMPLE: &str = include_str!("../../../../../docs/examples/cluster.toml");
const REFERENCE: &str = include_str!("../../../../../docs/reference/declarations.md");

fn parsed(text: &str) -> Entries {
    let mut declaration = Declaration::default();
    assert_eq!(declaration.add(Path::new("a.toml"), text).join("\n"), "");
    declaration.entries
}

fn fields(entries: Entries) -> Vec<BTreeMap<String, Value>> {
    entries.into_values().map(|entry| entry.fields).collect()
}

#[test]
fn every_kind_is_documented_and_survives_rendering() {
    let entries = parsed(EXAMPLE);
    for kind in Kind::all() {
        assert!(entries.keys().any(|key| key.kind == kind), "{kind:?}");
        for field in kind.fields() {
            assert!(
                REFERENCE.contains(&format!("`{}`", field.name)),
                "{}",
                field.name
            );
        }
    }
    let rendered = parsed(&render(&entries));
    assert_eq!(fields(rendered), fields(entries));
}

#[test]
fn files_are_read_as_people_save_them() {
    let windows = format!("\u{feff}{}", EXAMPLE.replace('\n', "\r\n"));
    let variants: [Vec<u8>; 6] = [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into_bytes(),
        EXAMPLE.replace('\n', " \n\n\t").into_bytes(),
        EXAMPLE.trim_end().into(),
        EXAMPLE
            .replace(r#""retention.ms" = "30d""#, "retention.ms = 2_592_000_000")
            .into_bytes(),
    ];
    for bytes in variants {
        let dir = tempfile::tempdir().unwrap();
        for name in ["Cluster.TOML", "._Cluster.toml", "Cluster.toml~"] {
            std::fs::write(dir.path().join(name), &bytes).unwrap();
        }
        let loaded = Declaration::load(&[dir.path().to_owned()], false).unwrap();
        assert_eq!(fields(loaded.entries), fields(parsed(EXAMPLE)));
    }
}

#[test]
fn an_error_names_its_line_and_quotes_no_secret() {
    for (text, line, reason) in [
        ("\n[[topics]]", 2, "unknown kind"),
        ("\n[topic]", 2, "[[topic]]"),
        ("\n[[topic]]", 2, "lacks the field name"),
        ("[[topic]]\nname='a'\npartition=1", 3, "partitions"),
        ("[[topic]]\nname='a'\n[[topic]]\nname='a'", 3, "a.toml:1"),
        ("[[queue]]\nname='a'\nsettings.max.priority=256", 3, "255"),
        ("[[queue]]\nname='a'\nsettings.ttl=1", 3, "message.ttl.ms"),
        ("[[user]]\nname='a'\npassword='hunter2'", 3, "env"),
        ("[[user]]\nname='a'\npassword=hunter2", 3, "TOML"),
        ("[[topic]]\nname=\u{201c}a\u{201d}", 2, "TOML"),
        (
            "[[webhook]]\nname='a'\ntopic='a'\nsecret.env='A'\nurl='http://a:hunter2@b/'",
            1,
            "password",
        ),
        (
            "[[acl]]\nprincipal='User:a'\nresource='cluster'\nname='b'\noperations=['all']",
            1,
            "no name",
        ),
        ("[scope]\ntopic=['*a']", 2, "end with"),
    ] {
        let problems = Declaration::default()
            .add(Path::new("a.toml"), text)
            .join("\n");
        assert!(
            problems.starts_with(&format!("a.toml:{line}: ")),
            "{problems}"
        );
        assert!(
            problems.contains(reason) && !problems.contains("hunter2"),
            "{problems}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn any_value_survives_rendering(
        text in "[ -~\n\r\té]{1,12}",
        seconds in -1..200_000_i64,
        flag in any::<Option<bool>>(),
    ) {
        let mut entries = Entries::new();
        let mut group = Entry::new(Kind::Group, &json!({"name": text}));
        group.set("settings.a.ms", (seconds * 1000).to_string());
        group.set("settings.a", text.clone());
        group.add_to(&mut entries);
        let binding = json!({"source": text, "destination": "q", "arguments": {"a": [flag]}});
        Entry::new(Kind::Binding, &binding).add_to(&mut entries);
        let rendered = parsed(&render(&entries));
        prop_assert_eq!(fields(rendered), fields(entries));
    }
}
