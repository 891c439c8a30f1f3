//! Removes the bindings of subscribers who have lost Read on their exchange. A durable subscription
//! would otherwise keep collecting its messages.

use super::Core;
use super::access::Subject;
use futures_util::future::join_all;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tidelog_broker_cluster::controller::catalog::change;
use tidelog_broker_metadata::acl::Operation;
use tidelog_broker_metadata::blocking::blocking;
use tidelog_broker_metadata::metadata::MetadataImage;
use tidelog_broker_metadata::metadata::catalog::commands::CatalogChange;
use tidelog_broker_metadata::metadata::catalog::records::BindingRecord;
use tidelog_messaging::User;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CONCURRENT_CHANGES_MAX: usize = 256;

impl Core {
    /// Checks all bindings of subscribers after each change of the ACLs, while this broker is the
    /// controller.
    pub fn follow_subscribers(&self) {
        if self.broker.access.is_enabled() {
            self.spawn(run(self.clone()));
        }
    }
}

async fn run(core: Core) {
    let (cluster, mut checked) = (&core.broker.cluster, None);
    loop {
        sleep(CHECK_INTERVAL).await;
        let image = cluster.metadata.load_full();
        let is_controller = cluster.node.metadata_leader() == Some(cluster.id)
            && cluster.node.metadata_is_current()
            && core.broker.has_caught_up();
        let acls = &image.access.acls;
        if !is_controller || checked.as_ref().is_some_and(|last| Arc::ptr_eq(last, acls)) {
            continue;
        }
        let bindings = image.catalog.subscriber_bindings();
        let denied = blocking(|| Vec::from_iter(bindings.filter(|b| is_denied(&core, &image, b))));
        let mut is_done = true;
        for chunk in denied.chunks(CONCURRENT_CHANGES_MAX) {
            let unbind =
                |b: &BindingRecord| change(cluster, CatalogChange::Unbind(b.clone()), None);
            let results = join_all(chunk.iter().map(unbind)).await;
            is_done &= results.iter().all(Result::is_ok);
        }
        if !denied.is_empty() {
            let count = denied.len();
            tracing::info!(
                "removing {count} bindings whose subscribers may no longer read the exchange"
            );
        }
        checked = is_done.then(|| acls.clone());
    }
}

fn is_denied(core: &Core, image: &MetadataImage, binding: &BindingRecord) -> bool {
    let address = binding
        .subscriber_address
        .as_ref()
        .and_then(|text| text.parse().ok());
    address.is_some_and(|ip| {
        let address = SocketAddr::new(ip, 0);
        let name = binding.creator.clone();
        let source = Subject::exchange(&image.catalog, &binding.namespace, &binding.source);
        !core.may(&User { name, address }, Operation::Read, &source)
    })
}
