//! Quota entities in Kafka's terms.

use tidelog_broker_metadata::metadata::access::quotas::{Entity, EntityName};

/// Kafka's entity types.
pub const USER: &str = "user";
pub const CLIENT: &str = "client-id";
pub const ADDRESS: &str = "ip";

/// The entity's part of this type. `None` if the type is unknown.
pub fn part<'a>(entity: &'a Entity, name: &str) -> Option<&'a Option<EntityName>> {
    Some(match name {
        USER => &entity.user,
        CLIENT => &entity.client,
        ADDRESS => &entity.address,
        _ => return None,
    })
}

/// The type and name of each part of an entity. A name of `None` is the default.
pub fn parts(entity: &Entity) -> impl Iterator<Item = (&'static str, Option<&str>)> {
    let all = [
        (USER, &entity.user),
        (CLIENT, &entity.client),
        (ADDRESS, &entity.address),
    ];
    all.into_iter().filter_map(|(name, entity_name)| {
        Some(match entity_name.as_ref()? {
            EntityName::Named(entity_name) => (name, Some(entity_name.as_str())),
            EntityName::Default => (name, None),
        })
    })
}
