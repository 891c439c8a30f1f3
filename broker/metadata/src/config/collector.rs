//! Trace export, configured with OpenTelemetry's standard settings.

use super::table::broker_name;
use super::{BrokerConfig, Secret};
use axum::http::{HeaderName, HeaderValue};
use percent_encoding::percent_decode_str;
use tidelog_http_client::TrustRoots;

const ENDPOINT: &str = broker_name("otel.exporter.otlp.endpoint");
const HEADERS: &str = broker_name("otel.exporter.otlp.headers");
/// The OTLP path for traces, appended unless the endpoint already ends with it.
const PATH: &str = "/v1/traces";

/// The settings for exporting traces to a collector.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CollectorSettings {
    pub url: String,
    pub headers: Vec<(String, Secret)>,
    pub trust_roots: TrustRoots,
    /// The service name of this cluster in traces.
    pub service: String,
}

impl BrokerConfig {
    /// The collector settings, or `None` if tracing is disabled.
    ///
    /// # Errors
    /// Returns the invalid setting and the reason.
    pub fn collector(&self) -> Result<Option<CollectorSettings>, (&'static str, String)> {
        let fixed = &self.fixed;
        let endpoint = fixed.otel_exporter_otlp_endpoint.trim_end_matches('/');
        if endpoint.is_empty() {
            return Ok(None);
        }
        tidelog_http_client::check(endpoint).map_err(|error| (ENDPOINT, error.to_string()))?;
        let headers = headers(fixed.otel_exporter_otlp_headers.reveal());
        let base = endpoint.strip_suffix(PATH).unwrap_or(endpoint);
        Ok(Some(CollectorSettings {
            url: format!("{base}{PATH}"),
            headers: headers.map_err(|reason| (HEADERS, reason))?,
            trust_roots: match &*fixed.https_ca_location {
                "" => TrustRoots::System,
                path => TrustRoots::File(path.into()),
            },
            service: fixed.otel_service_name.clone(),
        }))
    }
}

/// Parses comma-separated `NAME=VALUE` pairs. Errors never include a value.
fn headers(text: &str) -> Result<Vec<(String, Secret)>, String> {
    let parts = text.split(',').map(str::trim).filter(|p| !p.is_empty());
    let read = parts.enumerate().map(|(index, part)| {
        let (name, value) = part.split_once('=').unwrap_or_default();
        let value = percent_decode_str(value.trim()).decode_utf8_lossy();
        let (name, value) = (name.trim(), value.into_owned());
        let is_header = HeaderName::try_from(name).is_ok() && HeaderValue::try_from(&value).is_ok();
        match is_header {
            true => Ok((name.to_owned(), value.into())),
            false => Err(format!("header {} is not NAME=VALUE", index + 1)),
        }
    });
    read.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn load(set: &[&str]) -> Result<Option<CollectorSettings>, String> {
        let set: Vec<String> = set.iter().map(|s| (*s).to_owned()).collect();
        let config = BrokerConfig::load(None, std::iter::empty(), &set);
        let config = config.map_err(|error| error.to_string())?;
        Ok(config.collector().expect("checked when it was loaded"))
    }

    #[test]
    fn the_endpoint_follows_opentelemetry_conventions() {
        assert_eq!(load(&[]), Ok(None));
        for endpoint in ["http://a:4318", "http://a:4318/", "http://a:4318/v1/traces"] {
            let settings = load(&[&format!("otel.exporter.otlp.endpoint={endpoint}")]);
            let settings = settings.expect("valid").expect("some");
            assert_eq!(settings.url, "http://a:4318/v1/traces");
        }
    }

    #[test]
    fn headers_are_parsed_and_never_shown() {
        const ENDPOINT: &str = "otel.exporter.otlp.endpoint=https://a";
        let headers = "otel.exporter.otlp.headers=Authorization=Basic%20YWJj=, x-key = 5%";
        let settings = load(&[ENDPOINT, headers]).expect("valid").expect("some");
        let headers = settings.headers.iter();
        let headers: Vec<_> = headers
            .map(|(name, value)| (&**name, value.reveal()))
            .collect();
        assert_eq!(headers, [("Authorization", "Basic YWJj="), ("x-key", "5%")]);
        let error = load(&[ENDPOINT, "otel.exporter.otlp.headers=a=b,my secret"]);
        let error = error.expect_err("rejected");
        assert!(error.contains("header 2 is not NAME=VALUE"), "{error}");
        assert!(!error.contains("my secret"), "{error}");
    }

    #[test]
    fn an_invalid_endpoint_is_rejected_at_startup() {
        let error = load(&["otel.exporter.otlp.endpoint=127.0.0.1:4318"]);
        let error = error.expect_err("rejected");
        assert!(error.contains("http://"), "{error}");
    }
}
