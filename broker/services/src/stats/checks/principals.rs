//! Reports the ACLs that match no client, because their principal is not a user.

use tidelog_broker_api::stats::Finding;
use tidelog_broker_metadata::metadata::MetadataImage;

pub fn check(image: &MetadataImage) -> Option<Finding> {
    let acls = image.access.acls.iter();
    let count = acls
        .filter(|acl| !acl.principal.starts_with("User:"))
        .count();
    (count > 0).then(|| Finding {
        check: "acl-principals".to_owned(),
        problem: format!(
            "Some ACLs neither allow nor deny anything, because their principal does not have the form \
             User:NAME. Their number is {count}."
        ),
        remedy: "`tidelog acl list` marks them as \"not a user\". Replace them with an ACL for each user."
            .to_owned(),
        ..Finding::default()
    })
}
