//! The host names that the HTTP server accepts in the `Host` header.
//!
//! In a DNS rebinding attack, a web page points its own domain name at a node, so that the browser lets it read the
//! responses. Such requests carry the attacker's name. The server therefore accepts only names that the operator has
//! configured or that cannot be registered in the public DNS.

use std::net::IpAddr;

use crate::broker_config::BrokerConfig;

/// The private domains in which container platforms and clouds name their hosts and services.
const PRIVATE_DOMAINS: [&str; 4] = ["*.localhost", "*.internal", "*.svc", "*.cluster.local"];

impl BrokerConfig {
    /// Returns whether the HTTP server accepts a request with this `Host` header. `own_name` is the machine's name.
    pub fn accepts_http_host(&self, header: &str, own_name: &str) -> bool {
        let is_port = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let host = header.rsplit_once(':').filter(|(_, port)| is_port(port)).map_or(header, |(host, _)| host);
        if !host.contains('.') || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
            return true;
        }
        let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        let listeners =
            self.listeners.iter().flat_map(|listener| listener.advertised.iter().chain([&listener.address]));
        let addresses = listeners.chain(&self.http_listener).chain(&self.quorum.own_address).chain(&self.quorum.peers);
        let configured = addresses.map(|address| &address.host).chain(&self.http_allowed_hosts).map(String::as_str);
        configured.chain(PRIVATE_DOMAINS).chain(["localhost", own_name]).any(|pattern| {
            let pattern = pattern.trim_end_matches('.').to_ascii_lowercase();
            pattern.strip_prefix('*').map_or(host == pattern, |suffix| host.ends_with(suffix))
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{BrokerConfig, Settings, from_env};

    fn config(allowed_hosts: &str) -> BrokerConfig {
        let variables = [
            ("KAFKA_LISTENERS", "PLAINTEXT://127.0.0.1:9092"),
            ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://kafka.example.com:9092"),
            ("KAFKA_HTTP_ALLOWED_HOSTS", allowed_hosts),
        ];
        let variables = variables.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned()));
        let (settings, _) = Settings::parse(&[from_env(variables).layer]).expect("the settings should parse");
        BrokerConfig::resolve(&settings).expect("the settings should be valid")
    }

    #[test]
    fn only_private_and_configured_host_names_are_accepted() {
        let accepted = "10.1.2.3:9644 [::1]:9644 [::ffff:10.0.0.1] localhost. broker-1:9644 chronik.prod.svc \
            chronik-0.chronik.prod.svc.cluster.local.:9644 host.docker.internal KAFKA.example.com own.example.com \
            chronik.prod a.b.metrics.example.org:80";
        let refused = "evil.example.com evil.example.com:9644 127.0.0.1.evil.com localhost.evil.com evilsvc. evil. \
            kafka.example.com.evil.com evil-kafka.example.com evilmetrics.example.org printer.local";
        let (listed, open) = (config("chronik.prod,*.Metrics.example.org"), config("*"));
        for (hosts, expected) in [(accepted, true), (refused, false)] {
            for host in hosts.split_whitespace() {
                assert_eq!(listed.accepts_http_host(host, "own.example.com"), expected, "{host}");
                assert!(open.accepts_http_host(host, "own.example.com"), "{host}");
            }
        }
    }
}
