//! The precedence of quotas. A broker throttles by it, and the tools explain a limit by it.

/// How a quota names a user or a client id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Naming {
    Exact,
    /// The quota is the default, which applies to each name separately.
    Default,
    /// The quota does not distinguish the names.
    Omitted,
}

/// One of the quotas that can match a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Level {
    pub user: Naming,
    pub client_id: Naming,
}

/// Returns the limit that applies to a client, and the level that has it. Each quota key is resolved
/// on its own, so a quota that lacks a key does not hide that key's limit on a later level.
pub fn resolve(limit_at: impl Fn(Level) -> Option<f64>) -> Option<(Level, f64)> {
    use Naming::{Default, Exact, Omitted};
    const PRECEDENCE: [(Naming, Naming); 8] = [
        (Exact, Exact),
        (Exact, Default),
        (Exact, Omitted),
        (Default, Exact),
        (Default, Default),
        (Default, Omitted),
        (Omitted, Exact),
        (Omitted, Default),
    ];
    PRECEDENCE.into_iter().find_map(|(user, client_id)| {
        let level = Level { user, client_id };
        Some((level, limit_at(level)?))
    })
}
