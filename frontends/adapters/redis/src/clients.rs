//! The authenticated connections of this broker, as `CLIENT LIST` and `CLIENT INFO` describe them.

use crate::database::Database;
use crate::reply::Version;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use tidelog_messaging::{Client, User};
use tokio::time::Instant;

/// The fields of `CLIENT LIST` for which Tidelog has no value. They are still listed, because
/// clients parse them as numbers.
const UNUSED_FIELDS: &str =
    "sub=0 psub=0 ssub=0 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 obl=0 oll=0 omem=0 tot-mem=0";

/// The state of a connection that its commands change.
pub struct Activity {
    pub name: String,
    pub library: String,
    pub library_version: String,
    pub version: Version,
    pub database: Database,
    pub last_command: &'static str,
    pub last_command_at: Instant,
    pub is_blocked: bool,
    /// The number of commands in the open transaction, if there is one.
    pub queued: Option<usize>,
}

pub struct ClientRecord {
    pub id: u64,
    user: User,
    connected_at: Instant,
    pub activity: Mutex<Activity>,
}

impl ClientRecord {
    /// Returns the connection's line in `CLIENT LIST`.
    pub fn describe(&self) -> String {
        let (id, address, age) = (
            self.id,
            self.user.address,
            self.connected_at.elapsed().as_secs(),
        );
        // Spaces are replaced, because they separate the fields, and the name in a certificate can
        // contain them.
        let user = (self.user.name).replace(|character: char| !character.is_ascii_graphic(), "_");
        let activity = self.activity.lock();
        let flags = match (activity.is_blocked, activity.queued) {
            (true, _) => "b",
            (_, Some(_)) => "x",
            _ => "N",
        };
        format!(
            "id={id} addr={address} name={} age={age} idle={} flags={flags} db={} multi={} \
             {UNUSED_FIELDS} cmd={} user={user} resp={} lib-name={} lib-ver={}\n",
            activity.name,
            activity.last_command_at.elapsed().as_secs(),
            activity.database.0,
            activity.queued.map_or(-1, |count| count as i64),
            activity.last_command,
            activity.version as u8,
            activity.library,
            activity.library_version,
        )
    }
}

#[derive(Default)]
pub struct Clients(Mutex<BTreeMap<u64, Arc<ClientRecord>>>);

impl Clients {
    pub fn add(&self, client: &Client, version: Version) -> Arc<ClientRecord> {
        let record = Arc::new(ClientRecord {
            id: client.connection.map_or(0, |id| id.number),
            user: client.user.clone(),
            connected_at: Instant::now(),
            activity: Mutex::new(Activity {
                name: String::new(),
                library: String::new(),
                library_version: String::new(),
                version,
                database: Database::default(),
                last_command: "NULL",
                last_command_at: Instant::now(),
                is_blocked: false,
                queued: None,
            }),
        });
        self.0.lock().insert(record.id, record.clone());
        record
    }

    pub fn remove(&self, record: &Arc<ClientRecord>) {
        let mut all = self.0.lock();
        // Only this record is removed, because connection numbers may start again after the cluster
        // has ended the broker's session.
        if all
            .get(&record.id)
            .is_some_and(|listed| Arc::ptr_eq(listed, record))
        {
            all.remove(&record.id);
        }
    }

    /// Returns the connections of a user, who may see only its own.
    pub fn of_user(&self, user: &User) -> Vec<Arc<ClientRecord>> {
        let all = self.0.lock();
        all.values()
            .filter(|record| record.user.name == user.name)
            .cloned()
            .collect()
    }
}
