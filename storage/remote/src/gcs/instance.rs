//! Fetches tokens from the metadata server of Compute Engine, which GKE's workload identity imitates.
//! The provider of `object_store` would take that server's address from the environment.

use crate::cloud::renewal::{Issued, Issuer, IssuerResponse};
use crate::cloud::transport::Transport;
use async_trait::async_trait;
use hyper::Request;
use object_store::gcp::GcpCredential;
use std::sync::Arc;
use tidelog_values::clock::now_ms;

const PATH: &str = "computeMetadata/v1/instance/service-accounts/default/token";

pub struct MetadataServer {
    pub origin: String,
}

#[async_trait]
impl Issuer for MetadataServer {
    type Credential = GcpCredential;
    const NAME: &'static str = "the metadata server";

    async fn fetch(&self, transport: &Transport) -> Result<Issued<GcpCredential>, String> {
        let request = Request::get(format!("{}/{PATH}", self.origin));
        let request = request.header("metadata-flavor", "Google");
        let response = IssuerResponse::to(request, transport).await?;
        let expires_ms = now_ms().saturating_add(response.seconds_as_ms("expires_in")?);
        let bearer = response.text("access_token")?;
        Ok(Issued {
            credential: Arc::new(GcpCredential { bearer }),
            expires_ms,
        })
    }
}
