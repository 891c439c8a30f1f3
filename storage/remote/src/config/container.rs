//! Finds the service that issues a container's credentials. ECS and EKS name it in the environment,
//! and the rules are those of the "container credential provider" of AWS's SDKs.

use std::net::IpAddr;
use std::path::PathBuf;

const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";
const TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";

const ECS_HOST: &str = "169.254.170.2";
const EKS_HOSTS: [&str; 2] = ["169.254.170.23", "[fd00:ec2::23]"];

#[derive(Clone, PartialEq, Eq)]
pub struct ContainerEndpoint {
    pub url: String,
    /// The source of the `Authorization` header.
    pub token: Option<ContainerToken>,
}

#[derive(Clone, PartialEq, Eq)]
pub enum ContainerToken {
    /// Kubernetes replaces the content before it expires.
    File(PathBuf),
    Text(String),
}

impl ContainerEndpoint {
    /// # Errors
    /// Returns the reason if the variables name no service, or one that must not get the token.
    pub fn from_environment(
        read: impl Fn(&str) -> Option<String>,
    ) -> Result<ContainerEndpoint, String> {
        let variable = |name| read(name).filter(|value| !value.is_empty());
        let url = match (variable(RELATIVE_URI), variable(FULL_URI)) {
            (Some(path), _) if path.starts_with('/') => format!("http://{ECS_HOST}{path}"),
            (Some(_), _) => return Err(format!("{RELATIVE_URI} must begin with '/'")),
            (None, Some(url)) if is_trusted(&url) => url,
            (None, Some(_)) => {
                return Err(format!(
                    "{FULL_URI} must be an https:// URL, or an http:// URL with a loopback address \
                     or the address of the ECS or EKS agent"
                ));
            }
            (None, None) => {
                return Err(format!(
                    "container credentials need {RELATIVE_URI} or {FULL_URI} in the environment: \
                     give the ECS task a role, or the pod an EKS Pod Identity association"
                ));
            }
        };
        let file = variable(TOKEN_FILE).map(|path| ContainerToken::File(path.into()));
        let token = file.or_else(|| variable(TOKEN).map(ContainerToken::Text));
        Ok(ContainerEndpoint { url, token })
    }
}

/// Whether the token and the credentials are encrypted, or stay on this machine.
fn is_trusted(url: &str) -> bool {
    let Some((scheme, rest)) = url.split_once("://") else {
        return false;
    };
    let authority = rest.split(['/', '?']).next().unwrap_or_default();
    let host = match authority.rsplit_once(':') {
        Some((host, _)) if !authority.ends_with(']') => host,
        _ => authority,
    };
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_local = address.is_ok_and(|address| address.is_loopback())
        || ["localhost", ECS_HOST].contains(&host)
        || EKS_HOSTS.contains(&host);
    let is_valid = super::network::endpoint(&format!("{scheme}://{authority}")).is_ok();
    is_valid && (scheme == "https" || is_local)
}

/// These tests only parse text.
#[cfg(test)]
mod tests {
    use super::*;

    fn parse(variables: &[(&str, &str)]) -> Result<ContainerEndpoint, String> {
        ContainerEndpoint::from_environment(|name| {
            let found = variables.iter().find(|(known, _)| *known == name);
            found.map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn the_relative_uri_and_the_token_file_take_precedence() {
        let all = [
            (RELATIVE_URI, "/v2/credentials/1"),
            (TOKEN_FILE, "/token"),
            (FULL_URI, "http://127.0.0.1:1/v1"),
            (TOKEN, "text"),
        ];
        let first = parse(&all).unwrap();
        assert_eq!(first.url, format!("http://{ECS_HOST}/v2/credentials/1"));
        assert!(first.token == Some(ContainerToken::File("/token".into())));
        let second = parse(&all[2..]).unwrap();
        assert_eq!(second.url, "http://127.0.0.1:1/v1");
        assert!(second.token == Some(ContainerToken::Text("text".to_owned())));
        assert!(parse(&[(RELATIVE_URI, ".example/v2")]).is_err());
        assert!(parse(&[(FULL_URI, "")]).is_err());
    }

    #[test]
    fn only_a_local_service_may_be_unencrypted() {
        for host in EKS_HOSTS.into_iter().chain(["localhost:80", "[::1]:80"]) {
            assert!(is_trusted(&format!("http://{host}/v1")), "{host}");
        }
        assert!(is_trusted("https://issuer.example/v1"));
        for url in [
            "http://issuer.example/v1",
            "http://127.0.0.1.example/v1",
            "http://127.0.0.1:80@issuer.example/v1",
            "ftp://127.0.0.1/v1",
            "127.0.0.1",
        ] {
            assert!(!is_trusted(url), "{url}");
        }
    }
}
