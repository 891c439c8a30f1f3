//! Access control for `/metrics`.

use super::accept::Caller;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use tidelog_broker_api::authentication::basic_credentials;
use tidelog_broker_cluster::health::Detail;
use tidelog_broker_cluster::security::sasl::credential::constant_time_eq;
use tidelog_broker_metadata::config::ports::HttpCertificates;
use tidelog_broker_metadata::config::{Address, BrokerConfig, Secret};

/// The credentials that `/metrics` requires.
pub struct Access {
    needs_tls: bool,
    certificates: HttpCertificates,
    user: String,
    /// Empty if no password is required.
    password: Secret,
    /// Whether anonymous callers on other machines get no names of topics, groups and users.
    hides_names: bool,
}

/// The requirement that a request fails.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Denied {
    Encryption,
    Certificate,
    /// Holds the user name if the request carried wrong credentials.
    Password(Option<String>),
}

impl Access {
    pub fn of(config: &BrokerConfig) -> Access {
        let is_secured = config.authenticates() || !config.fixed.authorizer_class_name.is_empty();
        Access {
            hides_names: is_secured && !config.fixed.http_allow_anonymous,
            needs_tls: config.fixed.http_tls,
            certificates: config.http_certificates(),
            user: config.fixed.http_user.clone(),
            password: config.fixed.http_password.clone(),
        }
    }

    /// Returns a warning if the password would cross the network without TLS.
    pub fn warning(&self, listener: &str) -> Option<String> {
        let is_loopback = listener.parse::<Address>().is_ok_and(|a| a.is_loopback());
        (!is_loopback && !self.password.is_empty() && !self.needs_tls).then(|| {
            format!(
                "http.listener is {listener}, and the password for /metrics is sent in plain text: \
                 set http.tls"
            )
        })
    }

    /// Returns how much the caller may see.
    ///
    /// # Errors
    /// Returns the requirement that the request fails.
    pub fn check(&self, caller: &Caller, headers: &HeaderMap) -> Result<Detail, Denied> {
        if self.needs_tls && !caller.has_tls {
            return Err(Denied::Encryption);
        }
        match self.certificates {
            HttpCertificates::Sufficient if caller.has_certificate => return Ok(Detail::Names),
            HttpCertificates::Sufficient if self.password.is_empty() => {
                return Err(Denied::Certificate);
            }
            HttpCertificates::Required if !caller.has_certificate => {
                return Err(Denied::Certificate);
            }
            _ => {}
        }
        if self.password.is_empty() {
            let is_certified = self.certificates == HttpCertificates::Required;
            return Ok(
                match is_certified || caller.is_local() || !self.hides_names {
                    true => Detail::Names,
                    false => Detail::Counts,
                },
            );
        }
        let (user, password) = basic_credentials(headers).ok_or(Denied::Password(None))?;
        if user == self.user
            && constant_time_eq(password.as_bytes(), self.password.reveal().as_bytes())
        {
            Ok(Detail::Names)
        } else {
            Err(Denied::Password(Some(user)))
        }
    }
}

impl IntoResponse for Denied {
    fn into_response(self) -> Response {
        match self {
            Denied::Encryption => {
                (StatusCode::FORBIDDEN, "/metrics requires HTTPS\n").into_response()
            }
            Denied::Certificate => {
                let text = "/metrics requires a client certificate\n";
                (StatusCode::FORBIDDEN, text).into_response()
            }
            Denied::Password(_) => {
                let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"Tidelog\"")];
                let text = "/metrics requires the user and password set in http.user and \
                     http.password\n";
                (StatusCode::UNAUTHORIZED, challenge, text).into_response()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::http::HeaderValue;
    use base64::Engine as _;
    use base64::engine::general_purpose::STANDARD;

    fn access(set: &[&str]) -> Access {
        let stores = ["ssl.keystore.location=/a", "ssl.truststore.location=/b"];
        let set = stores.iter().chain(set).map(|s| (*s).to_owned());
        let set: Vec<String> = set.collect();
        let config = BrokerConfig::load(None, std::iter::empty(), &set);
        Access::of(&config.expect("valid"))
    }

    fn basic_auth_headers(basic_credentials: &str) -> HeaderMap {
        let value = format!("Basic {}", STANDARD.encode(basic_credentials));
        let value = HeaderValue::from_str(&value).expect("a value");
        HeaderMap::from_iter([(header::AUTHORIZATION, value)])
    }

    /// Settings, TLS, client certificate, headers, expected denial.
    type Case<'a> = (&'a [&'a str], bool, bool, &'a HeaderMap, Option<Denied>);

    #[test]
    fn metrics_access_follows_the_settings() {
        const PASSWORD: &str = "http.password=a:b";
        const TLS: &str = "http.tls=true";
        const REQUESTED: &str = "http.ssl.client.auth=requested";
        const REQUIRED: &str = "http.ssl.client.auth=required";
        let nothing = HeaderMap::new();
        let (good, bad) = (
            basic_auth_headers("metrics:a:b"),
            basic_auth_headers("metrics:a"),
        );
        let wrong = Denied::Password(Some("metrics".to_owned()));
        let cases: [Case<'_>; 16] = [
            (&[], false, false, &nothing, None),
            (
                &[PASSWORD],
                false,
                false,
                &nothing,
                Some(Denied::Password(None)),
            ),
            (&[PASSWORD], false, false, &bad, Some(wrong.clone())),
            (&[PASSWORD], false, false, &good, None),
            (
                &[PASSWORD, "http.user=ann"],
                false,
                false,
                &good,
                Some(wrong),
            ),
            (&[TLS], false, false, &nothing, Some(Denied::Encryption)),
            (&[TLS], true, false, &nothing, None),
            (
                &[TLS, PASSWORD],
                false,
                false,
                &good,
                Some(Denied::Encryption),
            ),
            (
                &[TLS, REQUESTED],
                true,
                false,
                &good,
                Some(Denied::Certificate),
            ),
            (&[TLS, REQUESTED], true, true, &nothing, None),
            (&[TLS, REQUESTED, PASSWORD], true, true, &nothing, None),
            (&[TLS, REQUESTED, PASSWORD], true, false, &good, None),
            (
                &[TLS, REQUIRED],
                true,
                false,
                &nothing,
                Some(Denied::Certificate),
            ),
            (&[TLS, REQUIRED], true, true, &nothing, None),
            (
                &[TLS, REQUIRED, PASSWORD],
                true,
                false,
                &good,
                Some(Denied::Certificate),
            ),
            (
                &[TLS, REQUIRED, PASSWORD],
                true,
                true,
                &nothing,
                Some(Denied::Password(None)),
            ),
        ];
        for (set, has_tls, has_certificate, headers, missing) in cases {
            let caller = Caller {
                address: ([127, 0, 0, 1], 1).into(),
                has_tls,
                has_certificate,
            };
            let checked = access(set).check(&caller, headers);
            assert_eq!(checked.err(), missing, "{set:?} {caller:?}");
        }
    }

    #[test]
    fn a_password_in_plain_text_causes_a_warning() {
        let warning = |set: &[&str], listener| access(set).warning(listener).unwrap_or_default();
        let password = "http.password=x";
        assert_eq!(warning(&[], "127.0.0.1:9292"), "");
        assert_eq!(warning(&[], "0.0.0.0:9292"), "");
        assert!(warning(&[password], "10.0.0.1:1").contains("set http.tls"));
        assert_eq!(warning(&[password, "http.tls=true"], "10.0.0.1:1"), "");
    }
}
