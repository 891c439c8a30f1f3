//! Operator policies and the attributes of namespaces.

use super::super::commands::NamespaceRecord;
use super::*;
use crate::metadata::definitions;

fn operator_policy(max_length: u64) -> CatalogChange {
    let mut change = policy("/", "limit", "", max_length);
    if let CatalogChange::SetPolicy(record) = &mut change {
        record.is_operator = true;
    }
    change
}

fn described(name: &str) -> CatalogChange {
    CatalogChange::DeclareNamespace(NamespaceRecord {
        name: name.to_owned(),
        attributes: "encoded".into(),
    })
}

#[test]
fn an_operator_policy_caps_the_policy_of_the_same_name() {
    let mut image = image_at(8);
    declare(&mut image, definition("/", "jobs"), Storage::Own);
    let mut limit_after = |next| {
        assert_eq!(change(&mut image, next), Refusal::None);
        assert_eq!(Snapshot::of(&image).image().catalog, image.catalog);
        image
            .catalog
            .queue("/", "jobs")
            .unwrap()
            .settings
            .max_length
    };
    assert_eq!(limit_after(operator_policy(5)), Some(5));
    assert_eq!(limit_after(policy("/", "limit", "", 9)), Some(5));
    assert_eq!(limit_after(policy("/", "limit", "", 2)), Some(2));
    assert_eq!(limit_after(delete_policy("/", "limit")), Some(5));
}

#[test]
fn the_new_entries_need_version_8_and_reach_snapshots_and_standbys() {
    let (mut old, mut image, mut standby) = (image_at(7), image_at(8), image_at(8));
    for next in [described("/"), described("shop"), operator_policy(1)] {
        let command = Command::AlterCatalog(Box::new(AlterCatalog {
            change: Some(next.clone()),
            ..AlterCatalog::default()
        }));
        assert_eq!(run(&mut old, command), Rejection::UnsupportedVersion);
        assert_eq!(change(&mut image, next), Refusal::None);
    }
    change(&mut image, policy("/", "limit", "", 2));
    assert_eq!(Snapshot::of(&image).image().catalog, image.catalog);
    for definition in definitions::export(&image) {
        assert_eq!(copies::apply(&mut standby, &definition), Ok(()));
    }
    assert_eq!(standby.catalog.record(), image.catalog.record());
    assert_eq!(standby.catalog.namespace_attributes("/"), "encoded");
}
