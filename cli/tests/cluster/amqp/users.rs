//! RabbitMQ's users, password hashes, tags and permissions.

use super::client::{Client, refused};
use super::management::Api;
use super::{same, scenarios};
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::net::SocketAddr;
use tidelog_client::{Admin, ClientConfig, ScramCredential, ScramHash};
use tidelog_tests::cluster::free_port;
use tidelog_tests::{Cluster, ClusterOptions};

/// RabbitMQ's SHA-256 hash of the password `pencil`.
const HASH: &str = "kI3GCot9j46enIWuzfGv1sOoIysiGNwV3yNI52vjY0JIea7J";

/// One broker whose AMQP listeners need a password. The user `root` is a super user.
struct Site {
    cluster: Cluster,
    amqp: SocketAddr,
    management: SocketAddr,
    root: Api,
}

impl Site {
    async fn start() -> Result<Site> {
        let address = || free_port().map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let (amqp, management) = (address()?, address()?);
        let settings = [
            ("amqp.listeners", &*format!("SASL_PLAINTEXT://{amqp}")),
            (
                "amqp.management.listeners",
                &*format!("SASL_PLAINTEXT://{management}"),
            ),
            (
                "authorizer.class.name",
                "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            ),
            ("super.users", "User:ANONYMOUS;User:root"),
            ("delegation.token.secret.key", "a shared secret"),
        ];
        let settings = settings.map(|(name, value)| (name.to_owned(), format!("'{value}'")));
        let cluster = Cluster::start_with(ClusterOptions {
            brokers: 1,
            settings: settings.into(),
            ..ClusterOptions::default()
        })
        .await?;
        let root = Api::new(management, "root:secret");
        let site = Site {
            cluster,
            amqp,
            management,
            root,
        };
        site.set_password("root", "secret").await?;
        Ok(site)
    }

    async fn set_password(&self, user: &str, password: &str) -> Result<()> {
        let admin = Admin::new(ClientConfig::new(&self.cluster.bootstrap())).await?;
        let credential = ScramCredential::new(ScramHash::Sha512);
        Ok(admin.set_password(user, password, credential).await?)
    }

    /// Creates a user with the password `pencil`.
    async fn add(&self, user: &str, tags: &str) -> Result<Api> {
        let body = json!({"password_hash": HASH, "tags": tags});
        self.root
            .expect(201, &format!("PUT users/{user}"), body)
            .await?;
        Ok(Api::new(self.management, &format!("{user}:pencil")))
    }

    async fn connect(&self, user: &str, vhost: &str) -> Result<Client> {
        Client::log_in(self.amqp, &format!("{user}\0pencil"), vhost, 0).await
    }

    fn run(&self, line: &str) -> Result<String> {
        self.cluster.command(&Vec::from_iter(line.split(' ')))
    }
}

fn permission(expression: &str) -> Value {
    json!({"configure": expression, "write": expression, "read": expression})
}

#[slow("run by .ci/full slow")]
#[tokio::test(flavor = "multi_thread")]
async fn users_get_exactly_the_access_that_an_administrator_gives_them() -> Result<()> {
    scenarios!(&Site::start().await?;
        a_permission_in_the_default_vhost_covers_nothing_else,
        a_permission_is_replaced_and_revoked,
        only_alter_on_the_cluster_changes_users,
        a_new_password_replaces_a_hash,
        invalid_requests_change_nothing,
    )
}

async fn a_permission_in_the_default_vhost_covers_nothing_else(site: &Site) -> Result<()> {
    let (root, api) = (&site.root, site.add("ann", "").await?);
    site.run("topic create payments")?;
    site.run("topic create adopted")?;
    site.run("acl add --user ann --topic secret --read --deny")?;
    for request in [
        "PUT vhosts/bank",
        "PUT queues/bank/loans",
        "PUT queues/%2F/adopted",
    ] {
        root.status(201, request).await?;
    }
    root.expect(201, "PUT permissions/%2F/ann", permission(".*"))
        .await?;
    let mut ann = site.connect("ann", "/").await?;
    for queue in ["celery@host.pidbox", "secret"] {
        ann.declare(queue, &[]).await?;
    }
    ann.publish("celery@host.pidbox", &["ping"]).await?;
    same(ann.drain("celery@host.pidbox").await?, ["ping"])?;
    refused(ann.get("secret").await, "403")?;
    for name in ["payments", "adopted", "bank.loans"] {
        // No queue in `/` can have the prefix of a virtual host.
        let code = if name.contains('.') { "406" } else { "403" };
        refused(ann.declare(name, &[]).await, code).context(name)?;
        refused(ann.get(name).await, "403").context(name)?;
        ann.publish(name, &["forged"]).await?;
        refused(ann.next().await, "403").context(name)?;
    }
    let to_default_exchange = [("x-dead-letter-exchange", "")];
    ann.declare("relay", &to_default_exchange).await?;
    for name in ["adopted", "celery@host.pidbox"] {
        let binding = json!({"routing_key": name});
        api.expect(201, "POST bindings/%2F/e/amq.direct/q/relay", binding)
            .await?;
        let message = json!({"routing_key": name, "properties": {"expiration": "0"}, "payload": "x", "payload_encoding": "string"});
        api.expect(200, "POST exchanges/%2F/amq.direct/publish", message)
            .await?;
    }
    ann.until_count("celery@host.pidbox", 1).await?;
    same(
        &root.get("queues/%2F/adopted").await?["messages"],
        &json!(0),
    )?;
    refused(site.connect("ann", "bank").await?.get("loans").await, "403")?;
    let visible = api.get("queues?columns=name").await?.to_string();
    ensure!(
        visible.contains("pidbox") && !visible.contains("loans") && !visible.contains("adopted")
    );
    Ok(())
}

async fn a_permission_is_replaced_and_revoked(site: &Site) -> Result<()> {
    let (root, path) = (&site.root, "permissions/shop/bob");
    site.add("bob", "").await?;
    root.status(201, "PUT vhosts/shop").await?;
    site.run("acl add --user bob --topic shop. --prefix --read")?;
    site.run("acl add --user bob --topic ledger --read")?;
    root.expect(201, &format!("PUT {path}"), permission(".*"))
        .await?;
    let mut bob = site.connect("bob", "shop").await?;
    bob.declare("mail", &[]).await?;
    let narrow =
        json!({"user": "bob", "vhost": "shop", "configure": "^[a-l]", "write": "", "read": "job"});
    root.expect(204, &format!("PUT {path}"), narrow.clone())
        .await?;
    same(&root.get(path).await?, &narrow)?;
    same(root.get("users/bob/permissions").await?, json!([narrow]))?;
    bob.declare("jobs", &[]).await?;
    bob.get("jobs").await?;
    refused(bob.get("mail").await, "403")?;
    let acls = site.run("acl list --user bob")?;
    ensure!(acls.contains("ledger") && !acls.contains("shop."), "{acls}");

    root.status(204, &format!("DELETE {path}")).await?;
    root.status(404, &format!("GET {path}")).await?;
    refused(bob.get("jobs").await, "403")?;
    root.expect(201, &format!("PUT {path}"), permission(".*"))
        .await?;
    root.status(204, "DELETE vhosts/shop").await?;
    root.status(201, "PUT vhosts/shop").await?;
    root.status(404, &format!("GET {path}")).await?;

    let mut bob = site.connect("bob", "/").await?;
    root.expect(
        204,
        "POST users/bulk-delete",
        json!({"users": ["bob", "nobody"]}),
    )
    .await?;
    refused(bob.next().await, "320")?;
    refused(site.connect("bob", "/").await, "403")?;
    ensure!(!site.run("acl list --user bob")?.contains("ledger"));
    root.status(404, "DELETE users/bob").await
}

async fn only_alter_on_the_cluster_changes_users(site: &Site) -> Result<()> {
    let chief = site.add("chief", "administrator").await?;
    let watcher = site.add("watcher", "monitoring, policymaker").await?;
    let plain = site.add("plain", "management").await?;
    chief.status(201, "PUT vhosts/watched").await?;
    chief.status(201, "PUT queues/watched/depth").await?;
    chief
        .status(204, "DELETE queues/watched/depth/contents")
        .await?;
    chief
        .expect(201, "PUT permissions/watched/plain", permission(".*"))
        .await?;
    same(
        &watcher.get("whoami").await?["tags"],
        &json!(["monitoring", "policymaker"]),
    )?;
    same(&watcher.get("queues/watched/depth").await?["messages"], 0)?;
    let _open = site.connect("plain", "watched").await?;
    let listed = watcher.get("vhosts/watched/connections").await?;
    let name = listed[0]["name"].as_str().context("a connection")?;
    let close = format!(
        "DELETE connections/{}",
        name.replace(' ', "%20").replace('>', "%3E")
    );
    watcher.status(401, &close).await?;
    chief.status(204, &close).await?;
    watcher
        .status(401, "DELETE queues/watched/depth/contents")
        .await?;
    same(
        plain.get("users?columns=name").await?,
        json!([{"name": "plain"}]),
    )?;
    plain.status(404, "GET users/chief").await?;

    let demotion = json!({"password": "pencil", "tags": ""});
    site.root.expect(204, "PUT users/chief", demotion).await?;
    let promotion = json!({"password": "mine", "tags": "administrator"});
    let limit = json!({"pattern": "", "definition": {"max-length": 0}});
    for api in [&chief, &watcher, &plain] {
        for (request, body) in [
            ("PUT users/plain", promotion.clone()),
            ("PUT users/root", promotion.clone()),
            ("DELETE users/root", Value::Null),
            ("DELETE users/nobody", Value::Null),
            ("POST users/bulk-delete", json!({"users": ["root"]})),
            ("PUT permissions/%2F/plain", permission(".*")),
            ("DELETE permissions/watched/plain", Value::Null),
            ("PUT operator-policies/watched/none", limit.clone()),
            (
                "PUT vhosts/watched",
                json!({"default_queue_type": "stream"}),
            ),
            ("POST definitions?with_access=true", json!({"users": []})),
        ] {
            api.expect(401, request, body).await?;
        }
    }
    Ok(())
}

async fn a_new_password_replaces_a_hash(site: &Site) -> Result<()> {
    let old = site.add("dan", "").await?;
    same(&old.get("whoami").await?["password_hash"], "")?;
    site.set_password("dan", "pen").await?;
    old.status(401, "GET whoami").await?;
    let new = Api::new(site.management, "dan:pen");
    new.get("whoami").await?;
    let hashed = json!({"password_hash": HASH, "tags": []});
    site.root.expect(204, "PUT users/dan", hashed).await?;
    new.status(401, "GET whoami").await?;
    site.connect("dan", "/").await?;

    // A user without a password still exists, so it keeps its access keys.
    let key: Value = serde_json::from_str(&site.run("user key create dan --output json")?)?;
    let without_password = json!({"tags": []});
    site.root
        .expect(204, "PUT users/dan", without_password)
        .await?;
    old.status(401, "GET whoami").await?;
    Api::new(site.management, "dan:")
        .status(401, "GET whoami")
        .await?;
    let id = key["id"].as_str().unwrap_or("the key has no id");
    ensure!(site.run("user key list")?.contains(id));
    site.set_password("dan", "pen").await?;
    new.get("whoami").await?;

    site.run("user remove dan")?;
    new.status(401, "GET whoami").await?;
    old.status(401, "GET whoami").await
}

async fn invalid_requests_change_nothing(site: &Site) -> Result<()> {
    let (root, user) = (&site.root, json!({"password": "a", "tags": ""}));
    for (request, body) in [
        ("PUT users/eve", json!({"password": "a"})),
        (
            "PUT users/eve",
            json!({"password": "a", "password_hash": HASH, "tags": ""}),
        ),
        (
            "PUT users/eve",
            json!({"password_hash": "AAAA", "tags": ""}),
        ),
        (
            "PUT users/eve",
            json!({"password_hash": HASH, "hashing_algorithm": "rot13", "tags": ""}),
        ),
        (
            "PUT users/eve",
            json!({"password": "a", "tags": ["a,administrator"]}),
        ),
        ("PUT users/*", user.clone()),
        ("PUT users/ANONYMOUS", user),
        ("PUT permissions/%2F/eve", permission(".*")),
        ("PUT permissions/none/root", permission(".*")),
        ("PUT permissions/%2F/root", permission("(")),
        ("PUT permissions/%2F/root", permission(&"a".repeat(4097))),
        ("PUT permissions/%2F/root", json!({"read": ".*"})),
    ] {
        root.expect(400, request, body).await?;
    }
    root.status(404, "GET users/eve").await
}

#[slow("run by .ci/run slow")]
#[tokio::test(flavor = "multi_thread")]
async fn imported_access_is_exported_without_hashes_and_survives_a_restore() -> Result<()> {
    let (source, target) = tokio::try_join!(Site::start(), Site::start())?;
    let user = |name| json!({"name": name, "password_hash": HASH, "tags": ["monitoring"]});
    let granted =
        json!([{"user": "app", "vhost": "/", "configure": ".*", "write": ".*", "read": "^[a-m]"}]);
    let cap = json!({"pattern": "", "apply-to": "queues", "priority": 0, "definition": {"max-length": 1}});
    let parameters =
        json!([{"vhost": "/", "component": "operator_policy", "name": "cap", "value": cap}]);
    let file = json!({
        "users": [user("app"), user("guest"), user("root")],
        "vhosts": [{"name": "/", "metadata": {"default_queue_type": "quorum"}}],
        "permissions": granted, "parameters": parameters,
    });
    let import = async |query: &str| {
        let request = format!("POST definitions?with_access=true{query}");
        source.root.expect(200, &request, file.clone()).await
    };
    let planned = import("&dry_run=true").await?;
    refused(source.connect("app", "/").await, "403")?;
    let report = import("").await?;
    same(&report["changed"], &planned["changed"])?;
    same(&report["users_keeping_password"], &json!(["root"]))?;
    same(&report["skipped"][0]["name"], "guest")?;
    refused(source.connect("guest", "/").await, "403")?;
    let again = import("").await?;
    let mut changes = again["changed"].as_object().context("counts")?.values();
    ensure!(changes.all(|count| count == 0), "{again}");

    let directory = tempfile::tempdir()?;
    let path = directory.path().to_str().context("a path in UTF-8")?;
    source.cluster.command(&["cluster", "backup", path])?;
    target.cluster.command(&["cluster", "restore", path])?;
    let exported = target.root.get("definitions").await?;
    same(&exported["permissions"], &granted)?;
    same(&exported["parameters"], &parameters)?;
    same(
        &exported["users"][0],
        &json!({"name": "app", "password_hash": "", "tags": ["monitoring"]}),
    )?;
    let mut app = target.connect("app", "/").await?;
    app.declare("jobs", &[]).await?;
    same(&target.root.get("queues/%2F/jobs").await?["type"], "quorum")?;
    app.publish("jobs", &["old", "new"]).await?;
    app.until_count("jobs", 1).await?;
    same(app.drain("jobs").await?, ["new"])
}
