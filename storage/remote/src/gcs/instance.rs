//! Fetches tokens from the metadata server of Compute Engine, which GKE's workload identity imitates.
//! The provider of `object_store` would take that server's address from the environment.

use crate::cloud::error::Failure;
use crate::cloud::renewal::{Issued, IssuerResponse, Renewal, invalid_field};
use crate::cloud::transport::Transport;
use async_trait::async_trait;
use hyper::Request;
use object_store::CredentialProvider;
use object_store::client::HttpRequestBody;
use object_store::gcp::GcpCredential;
use std::sync::Arc;
use tidelog_values::clock::now_ms;

#[derive(Debug)]
pub struct InstanceCredentials {
    url: String,
    transport: Transport,
    renewal: Renewal<GcpCredential>,
}

impl InstanceCredentials {
    pub fn new(origin: &str, transport: Transport) -> InstanceCredentials {
        InstanceCredentials {
            url: format!("{origin}/computeMetadata/v1/instance/service-accounts/default/token"),
            transport,
            renewal: Renewal::default(),
        }
    }

    async fn fetch(&self, requested_ms: i64) -> Result<Issued<GcpCredential>, String> {
        let request = Request::get(&self.url).header("metadata-flavor", "Google");
        let request = request.body(HttpRequestBody::empty());
        let request = request.map_err(|error| error.to_string())?;
        let response = IssuerResponse::to(request, &self.transport).await?;
        let seconds = response.0["expires_in"].as_i64();
        let seconds = seconds.ok_or_else(|| invalid_field("expires_in"))?;
        let bearer = response.text("access_token")?;
        Ok(Issued {
            credential: Arc::new(GcpCredential { bearer }),
            expires_ms: requested_ms.saturating_add(seconds.max(0).saturating_mul(1000)),
            requested_ms,
        })
    }
}

#[async_trait]
impl CredentialProvider for InstanceCredentials {
    type Credential = GcpCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<GcpCredential>> {
        let now_ms = now_ms();
        let failed = |reason| Failure::Credentials(format!("the metadata server: {reason}"));
        Ok(self
            .renewal
            .at(now_ms, self.fetch(now_ms))
            .await
            .map_err(failed)?)
    }
}
