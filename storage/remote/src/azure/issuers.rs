//! The issuers of tokens for Azure Storage: Entra ID, and the metadata service of a virtual machine.

use crate::cloud::renewal::{Issued, Issuer, IssuerResponse, form, read_token, send};
use crate::cloud::transport::Transport;
use async_trait::async_trait;
use hyper::Request;
use hyper::header::{ACCEPT, CONTENT_TYPE};
use object_store::azure::AzureCredential;
use std::path::PathBuf;
use std::sync::Arc;
use tidelog_values::clock::now_ms;

const ASSERTION_TYPE: &str = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer";

/// Exchanges the token of a workload (RFC 7523, section 2.2).
pub struct EntraId {
    pub url: String,
    pub client_id: String,
    pub token_file: PathBuf,
}

#[async_trait]
impl Issuer for EntraId {
    type Credential = AzureCredential;
    const NAME: &'static str = "Entra ID";

    async fn fetch(&self, transport: &Transport) -> Result<Issued<AzureCredential>, String> {
        let token = read_token(&self.token_file).await?;
        let body = form(&[
            ("grant_type", "client_credentials"),
            ("scope", "https://storage.azure.com/.default"),
            ("client_id", self.client_id.as_str()),
            ("client_assertion_type", ASSERTION_TYPE),
            ("client_assertion", token.as_str()),
        ]);
        let request = Request::post(&self.url)
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let response = IssuerResponse::parse(&send(request, body, transport).await?)?;
        let lifetime_ms = response.seconds_as_ms("expires_in")?;
        bearer(&response, now_ms().saturating_add(lifetime_ms))
    }
}

pub struct MetadataService {
    pub origin: String,
    pub client_id: Option<String>,
}

#[async_trait]
impl Issuer for MetadataService {
    type Credential = AzureCredential;
    const NAME: &'static str = "the metadata service";

    async fn fetch(&self, transport: &Transport) -> Result<Issued<AzureCredential>, String> {
        let mut pairs = vec![
            ("api-version", "2019-08-01"),
            ("resource", "https://storage.azure.com"),
        ];
        if let Some(client_id) = &self.client_id {
            pairs.push(("client_id", client_id.as_str()));
        }
        let (origin, query) = (&self.origin, form(&pairs));
        let request = Request::get(format!("{origin}/metadata/identity/oauth2/token?{query}"));
        let response = IssuerResponse::to(request.header("metadata", "true"), transport).await?;
        bearer(&response, response.seconds_as_ms("expires_on")?)
    }
}

fn bearer(response: &IssuerResponse, expires_ms: i64) -> Result<Issued<AzureCredential>, String> {
    Ok(Issued {
        credential: Arc::new(AzureCredential::BearerToken(response.text("access_token")?)),
        expires_ms,
    })
}
