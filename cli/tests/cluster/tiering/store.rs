//! The store of a test: a directory, or a prefix on the server that `tests/with-s3`, `with-azure` or
//! `with-gcs` has started.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use bytes::Bytes;
use tempfile::TempDir;
use tidelog_remote::ObjectStore;
use tidelog_remote::config::{Settings, StoreConfig};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

const LOOPBACK: &str = "127.0.0.1";

pub struct Store {
    /// Has room for other files of the test too.
    pub dir: TempDir,
    /// The settings of a broker, with values in TOML.
    pub settings: Vec<(String, String)>,
    objects: Arc<dyn ObjectStore>,
    /// Whether the proxy between the brokers and the server closes all connections.
    is_proxy_down: Option<watch::Sender<bool>>,
}

impl Store {
    pub async fn new() -> Result<Store> {
        let port = |cloud| std::env::var(format!("TIDELOG_TEST_{cloud}_PORT")).ok();
        if let Some(port) = port("S3") {
            let settings = [
                ("credentials", "static"),
                ("region", "us-east-1"),
                ("access.key.id", "TESTKEYID"),
                ("secret.access.key", "test-secret"),
                ("checksum", "sha256"),
            ];
            return Store::on_server("s3", port.parse()?, &settings).await;
        }
        if let Some(port) = port("AZURE") {
            let settings = [
                ("credentials", "static"),
                ("azure.account", "tidelog"),
                ("azure.account.key", "dGVzdC1zZWNyZXQ="),
            ];
            return Store::on_server("az", port.parse()?, &settings).await;
        }
        if let Some(port) = port("GCS") {
            let key_file = std::env::var("TIDELOG_TEST_GCS_KEY")?;
            let settings = [("credentials", "file"), ("credentials.file", &key_file)];
            return Store::on_server("gs", port.parse()?, &settings).await;
        }
        Store::in_directory()
    }

    pub fn in_directory() -> Result<Store> {
        let dir = tempfile::tempdir()?;
        let root = dir.path().join("store");
        fs::create_dir(&root)?;
        let url = format!("\"file://{}\"", root.display());
        Ok(Store {
            settings: vec![("remote.storage.url".to_owned(), url)],
            objects: tidelog_remote::open(&StoreConfig::Directory(root)).map_err(|e| anyhow!(e))?,
            is_proxy_down: None,
            dir,
        })
    }

    /// The names in `settings` follow `remote.storage.`.
    async fn on_server(scheme: &str, port: u16, settings: &[(&str, &str)]) -> Result<Store> {
        let dir = TempDir::with_prefix("store-")?;
        let name = dir.path().file_name().unwrap_or_default();
        let url = format!("{scheme}://logs/{}", name.display());
        let value = |name| {
            settings
                .iter()
                .find(|(n, _)| *n == name)
                .map_or("", |(_, value)| *value)
        };
        let endpoint = |port| format!("http://{LOOPBACK}:{port}/{}", value("azure.account"));
        let config = StoreConfig::parse(&Settings {
            url: &url,
            endpoint: &endpoint(port),
            region: value("region"),
            credentials: value("credentials"),
            credentials_file: value("credentials.file"),
            access_key_id: value("access.key.id"),
            secret_access_key: value("secret.access.key"),
            azure_account: value("azure.account"),
            azure_account_key: value("azure.account.key"),
            ..Settings::default()
        });
        let config = config.map_err(|(name, reason)| anyhow!("{name}: {reason}"))?;
        let listener = TcpListener::bind((LOOPBACK, 0)).await?;
        let addresses = [
            ("url", &*url),
            ("endpoint", &endpoint(listener.local_addr()?.port())),
        ];
        let setting = |(name, value)| (format!("remote.storage.{name}"), format!("{value:?}"));
        let (is_proxy_down, is_down) = watch::channel(false);
        let settings = addresses
            .iter()
            .chain(settings)
            .copied()
            .map(setting)
            .collect();
        tokio::spawn(proxy(listener, port, is_down));
        Ok(Store {
            dir,
            settings,
            objects: tidelog_remote::open(&config).map_err(|e| anyhow!(e))?,
            is_proxy_down: Some(is_proxy_down),
        })
    }

    /// The directory of a store from [`Store::in_directory`].
    pub fn root(&self) -> PathBuf {
        self.dir.path().join("store")
    }

    /// Makes every request of the brokers fail, or succeed again.
    pub fn set_down(&self, is_down: bool) -> Result<()> {
        if let Some(proxy) = &self.is_proxy_down {
            return Ok(proxy.send(is_down)?);
        }
        let (up, down) = (self.root(), self.dir.path().join("down"));
        let (from, to) = if is_down { (up, down) } else { (down, up) };
        Ok(fs::rename(from, to)?)
    }

    /// The key, size and modification time of every object, sorted.
    pub async fn contents(&self) -> Result<Vec<(String, u64, i64)>> {
        let (mut found, mut prefixes) = (Vec::new(), vec![String::new()]);
        while let Some(prefix) = prefixes.pop() {
            let listing = self.objects.list(prefix.trim_end_matches('/')).await?;
            let objects = listing.objects.iter();
            found.extend(objects.map(|o| (format!("{prefix}{}", o.name), o.bytes, o.modified_ms)));
            prefixes.extend(
                listing
                    .prefixes
                    .iter()
                    .map(|name| format!("{prefix}{name}/")),
            );
        }
        found.sort();
        Ok(found)
    }

    pub async fn keys(&self) -> Result<Vec<String>> {
        let contents = self.contents().await?.into_iter();
        Ok(contents.map(|(key, ..)| key).collect())
    }

    pub async fn read(&self, key: &str) -> Result<Bytes> {
        Ok(self.objects.get(key, None).await?)
    }

    pub async fn write(&self, key: &str, content: impl Into<Bytes>) -> Result<()> {
        Ok(self.objects.put(key, vec![content.into()]).await?)
    }

    pub async fn remove(&self, key: &str) -> Result<()> {
        Ok(self.objects.delete(key).await?)
    }
}

/// Passes connections on to the server, until the test's runtime stops.
async fn proxy(listener: TcpListener, port: u16, is_down: watch::Receiver<bool>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let mut is_down = is_down.clone();
        tokio::spawn(async move {
            let copy = async {
                let mut server = TcpStream::connect((LOOPBACK, port)).await?;
                client.set_nodelay(true)?;
                server.set_nodelay(true)?;
                tokio::io::copy_bidirectional(&mut client, &mut server).await
            };
            tokio::select! {
                biased;
                _ = is_down.wait_for(|is_down| *is_down) => {}
                _ = copy => {}
            }
        });
    }
}
