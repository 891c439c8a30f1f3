//! The issuers of temporary credentials for S3: a container's service, EC2's metadata service and STS.

use crate::cloud::renewal::{
    Issued, Issuer, IssuerResponse, form, invalid_field, read_token, send,
};
use crate::cloud::transport::Transport;
use crate::config::{ContainerEndpoint, ContainerToken};
use async_trait::async_trait;
use hyper::Request;
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, HeaderValue};
use object_store::aws::AwsCredential;
use serde::Deserialize;
use std::path::PathBuf;
use std::sync::Arc;
use tidelog_values::date_time::parse_ms;
use url::Url;

/// The service of an ECS task, or the agent of EKS Pod Identity.
pub struct ContainerService(pub ContainerEndpoint);

#[async_trait]
impl Issuer for ContainerService {
    type Credential = AwsCredential;
    const NAME: &'static str = "the container's service";

    async fn fetch(&self, transport: &Transport) -> Result<Issued<AwsCredential>, String> {
        // The transport compares normalized origins.
        let url = Url::parse(&self.0.url).map_err(|_| "the URL is invalid")?;
        let token = match &self.0.token {
            None => None,
            Some(ContainerToken::Text(token)) => Some(token.clone()),
            Some(ContainerToken::File(path)) => Some(read_token(path).await?),
        };
        let mut request = Request::get(url.as_str());
        if let Some(token) = token {
            let token = HeaderValue::from_str(token.trim());
            let token = token.map_err(|_| "the token contains control characters")?;
            request = request.header(AUTHORIZATION, token);
        }
        parse(&IssuerResponse::to(request, transport).await?)
    }
}

/// Version 2 of EC2's metadata service, in which every request needs the token of a session.
pub struct MetadataService {
    pub origin: String,
}

#[async_trait]
impl Issuer for MetadataService {
    type Credential = AwsCredential;
    const NAME: &'static str = "the metadata service";

    async fn fetch(&self, transport: &Transport) -> Result<Issued<AwsCredential>, String> {
        const SESSION: &str = "x-aws-ec2-metadata-token";
        let origin = &self.origin;
        let request = Request::put(format!("{origin}/latest/api/token"))
            .header("x-aws-ec2-metadata-token-ttl-seconds", "600")
            .header(CONTENT_LENGTH, "0");
        let session = send(request, String::new(), transport).await?;
        let roles = format!("{origin}/latest/meta-data/iam/security-credentials/");
        let request = Request::get(&roles).header(SESSION, session.trim_ascii());
        let role = send(request, String::new(), transport).await?;
        let url = format!("{roles}{}", String::from_utf8_lossy(role.trim_ascii()));
        let request = Request::get(url).header(SESSION, session.trim_ascii());
        parse(&IssuerResponse::to(request, transport).await?)
    }
}

/// Exchanges a web identity's token for the credentials of a role.
pub struct Sts {
    pub origin: String,
    pub role_arn: String,
    pub token_file: PathBuf,
}

#[derive(Deserialize)]
struct StsResponse {
    #[serde(rename = "AssumeRoleWithWebIdentityResult")]
    result: StsResult,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsResult {
    credentials: StsCredentials,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct StsCredentials {
    access_key_id: String,
    secret_access_key: String,
    session_token: String,
    expiration: String,
}

#[async_trait]
impl Issuer for Sts {
    type Credential = AwsCredential;
    const NAME: &'static str = "STS";

    async fn fetch(&self, transport: &Transport) -> Result<Issued<AwsCredential>, String> {
        let token = read_token(&self.token_file).await?;
        let query = form(&[
            ("Action", "AssumeRoleWithWebIdentity"),
            ("Version", "2011-06-15"),
            ("RoleArn", self.role_arn.as_str()),
            ("RoleSessionName", "tidelog"),
            ("DurationSeconds", "3600"),
            ("WebIdentityToken", token.as_str()),
        ]);
        let request =
            Request::post(format!("{}/?{query}", self.origin)).header(CONTENT_LENGTH, "0");
        let body = send(request, String::new(), transport).await?;
        let response: StsResponse =
            quick_xml::de::from_reader(&body[..]).map_err(|_| invalid_field("Credentials"))?;
        let issued = response.result.credentials;
        parse(&IssuerResponse(serde_json::json!({
            "AccessKeyId": issued.access_key_id.trim(),
            "SecretAccessKey": issued.secret_access_key.trim(),
            "Token": issued.session_token.trim(),
            "Expiration": issued.expiration.trim(),
        })))
    }
}

fn parse(response: &IssuerResponse) -> Result<Issued<AwsCredential>, String> {
    Ok(Issued {
        credential: Arc::new(AwsCredential {
            key_id: response.text("AccessKeyId")?,
            secret_key: response.text("SecretAccessKey")?,
            token: response.text("Token").ok(),
        }),
        expires_ms: parse_ms(&response.text("Expiration")?)
            .ok_or_else(|| invalid_field("Expiration"))?,
    })
}
