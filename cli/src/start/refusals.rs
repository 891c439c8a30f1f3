//! The valid settings with which a broker refuses to start, because they are unsafe and the user has
//! not named that choice.
//!
//! `tidelog start` consults [`refusals`] before it opens a port or the data directory, and
//! `tidelog config check` consults it too. A rule therefore depends on nothing but the settings. To
//! add one, write a function and list it in [`RULES`].

use tidelog_broker::config::ports::PeerTls;
use tidelog_broker::config::{Address, BrokerConfig, Service};
use tidelog_values::mqtt_routes;

/// Returns one message for each violation. A message names the setting and the remedy.
type Rule = fn(&BrokerConfig) -> Vec<String>;

const RULES: &[Rule] = &[
    open_peer_port,
    unnamed_open_listeners,
    unverified_issuers,
    unencrypted_keys,
    unenforced_client_ids,
    unenforced_subtrees,
];

const AUTHORIZER_REMEDY: &str = "set authorizer.class.name and super.users (docs/guides/acls.md)";

/// Returns every reason for which a broker with these settings refuses to start.
pub fn refusals(config: &BrokerConfig) -> Vec<String> {
    RULES.iter().flat_map(|rule| rule(config)).collect()
}

fn is_exposed(address: &str) -> bool {
    address.parse().is_ok_and(|it: Address| !it.is_loopback())
}

fn open_peer_port(config: &BrokerConfig) -> Vec<String> {
    let address = &config.fixed.peer_listener;
    let is_open = config.peer_tls() == PeerTls::Off && config.configured("peer.tls").is_none();
    Vec::from_iter((is_open && is_exposed(address) && config.authenticates()).then(|| {
        format!(
            "clients must authenticate, but any host that reaches peer.listener ({address}) could \
             join as a broker and act as any user: set peer.tls = \"require\" (docs/guides/tls.md), \
             or peer.tls = \"off\" if only brokers can reach that port; a single broker can \
             instead bind it to 127.0.0.1"
        )
    }))
}

fn unnamed_open_listeners(config: &BrokerConfig) -> Vec<String> {
    let mut open = config.listeners_by_setting();
    open.retain(|(setting, listener)| {
        config.authenticates()
            && config.allows_anonymous(listener)
            && !listener.address.is_loopback()
            && config.is_unnamed(setting, &listener.address)
    });
    let messages = open.into_iter().map(|(setting, listener)| {
        let address = listener.address;
        format!(
            "clients of another listener must authenticate, but {address} in {setting} would admit \
             anonymous clients: write SASL_SSL://{address}, or PLAINTEXT://{address} to leave it open"
        )
    });
    messages.collect()
}

/// A provider such as Entra ID signs the tokens of all its tenants with the same keys.
fn unverified_issuers(config: &BrokerConfig) -> Vec<String> {
    let names = config.oauth_listeners().into_keys();
    let messages = names.filter(|name| config.lacks_expected_issuer(name)).map(|name| {
        format!(
            "the listener {name} would accept the tokens of every issuer that has the same keys: set \
             sasl.oauthbearer.expected.issuer to the `iss` claim of your tokens, or \
             sasl.oauthbearer.allow.unverified.issuer = true if no other issuer has those keys"
        )
    });
    messages.collect()
}

fn unencrypted_keys(config: &BrokerConfig) -> Vec<String> {
    let mut listeners = config.oauth_listeners();
    let is_allowed = config.fixed.sasl_oauthbearer_allow_unencrypted_keys;
    listeners.retain(|_, oauth| !is_allowed && oauth.keys.source.is_unprotected());
    let messages = listeners.into_iter().map(|(name, oauth)| {
        format!(
            "the listener {name} would fetch its signing keys without TLS, so a host on the network \
             could forge tokens: use https:// in {}, or set \
             sasl.oauthbearer.allow.unencrypted.keys = true",
            oauth.keys.setting
        )
    });
    messages.collect()
}

fn unenforced_client_ids(config: &BrokerConfig) -> Vec<String> {
    let fixed = &config.fixed;
    Vec::from_iter(
        (fixed.mqtt_client_id_acls && fixed.authorizer_class_name.is_empty()).then(|| {
            format!(
                "mqtt.client.id.acls would have no effect, because ACLs are not enforced: \
             {AUTHORIZER_REMEDY}, or remove that setting"
            )
        }),
    )
}

/// Without ACLs, a device could use its credentials in another protocol, which has no subtrees.
fn unenforced_subtrees(config: &BrokerConfig) -> Vec<String> {
    let fixed = &config.fixed;
    let of_mqtt = [Service::Mqtt, Service::MqttWebSocket].map(Service::setting);
    let mut authenticating = config.listeners_by_setting();
    authenticating.retain(|(_, listener)| !config.allows_anonymous(listener));
    let settings = authenticating.into_iter().map(|(setting, _)| setting);
    let (mqtt, mut others): (Vec<_>, Vec<_>) = settings.partition(|it| of_mqtt.contains(it));
    if (fixed.console_enable || fixed.rest_enable) && is_exposed(&fixed.http_listener) {
        others.push("http.listener");
    }
    let confined = mqtt_routes::targets(&fixed.mqtt_routes).find(|target| target.has_subtrees);
    let applies = !mqtt.is_empty() && fixed.authorizer_class_name.is_empty();
    let bypass = confined.zip(others.first()).filter(|_| applies);
    Vec::from_iter(bypass.map(|(target, setting)| {
        format!(
            "mqtt.routes confines each user to its subtree of the topic {}, but every user could \
             read and write all of it through {setting}, because ACLs are not enforced: \
             {AUTHORIZER_REMEDY}, or write + instead of {{user}}",
            target.topic
        )
    }))
}
