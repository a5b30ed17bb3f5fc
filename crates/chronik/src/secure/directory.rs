//! The directory that `chronik secure` manages. It contains the certificate authority (CA), the admin credentials, and
//! one subdirectory per node with its keystore, truststore and settings.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use chronik_config::{Entry, HostPort, parse_properties};
use chronik_env::net::Net;
use chronik_env::random::Random;
use chronik_env::real::{self, RealNet};
use chronik_tls::{CertificateAuthority, IssuedCertificate, certificate_hosts};

use super::files;
use crate::exit::Failure;
use crate::host::DEFAULT_PORT;

/// The name of the admin client configuration file for `chronik` commands and Apache Kafka's tools.
pub const ADMIN_FILE: &str = "admin.properties";
/// The name of the admin client configuration file for kcat and other librdkafka clients.
pub const KCAT_FILE: &str = "kcat.conf";
pub const SETTINGS: &str = "server.properties";
pub const KEYSTORE: &str = "keystore.pem";
pub const TRUSTSTORE: &str = "truststore.pem";
const CA_KEY: &str = "ca.key";
const CA_CERT: &str = "ca.crt";

pub const ADMIN_USER: &str = "admin";
/// The common name in every node certificate. All nodes share one principal, so adding a node needs no change on the
/// running ones.
const NODE_COMMON_NAME: &str = "node";
const JAAS: &str = "sasl.jaas.config";

pub struct SecureDir(PathBuf);

/// A node that has a certificate and settings in the directory.
pub struct Node {
    /// The name of the node's subdirectory.
    pub name: String,
    /// The address that clients use to reach the node.
    pub address: HostPort,
    /// Whether the node's host is this machine.
    pub is_local: bool,
}

/// Returns the address of `host` with the default client port.
pub fn with_default_port(host: String) -> HostPort {
    HostPort { host, port: DEFAULT_PORT }
}

/// Returns the name of the subdirectory for the node at `address`.
pub fn node_dir_name(address: &HostPort) -> String {
    let host = address.host.replace(':', "_");
    if address.port == DEFAULT_PORT { host } else { format!("{host}-{}", address.port) }
}

impl SecureDir {
    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn exists(path: &Path) -> bool {
        path.join(CA_KEY).exists()
    }

    pub fn open(path: &Path) -> Result<Self, Failure> {
        if SecureDir::exists(path) {
            return Ok(SecureDir(path.to_owned()));
        }
        let dir = path.display();
        Err(Failure::Config(format!(
            "no certificate authority found in {dir}; create one with `chronik secure init --dir {dir}`"
        )))
    }

    /// Opens the directory, or creates it with a new CA and admin client configurations that use `addresses` as
    /// bootstrap servers.
    pub fn open_or_create(path: &Path, addresses: &[HostPort]) -> Result<Self, Failure> {
        if SecureDir::exists(path) {
            return Ok(SecureDir(path.to_owned()));
        }
        let random = Random::from_os();
        let name = format!("Chronik {}", random.uuid().simple());
        let authority =
            CertificateAuthority::create(&name, SystemTime::now()).map_err(|e| Failure::Fatal(e.to_string()))?;
        let password = random.uuid().simple().to_string();
        let absolute = std::path::absolute(path).map_err(|e| files::io_failure(path, &e))?;
        let bootstrap = comma_separated(addresses);
        let admin = format!(
            "# Administrator credentials for `chronik --profile`, and for `--command-config` of Apache Kafka's tools.\n\
             bootstrap.servers={bootstrap}\n\
             security.protocol=SASL_SSL\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             {JAAS}=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{ADMIN_USER}\" password=\"{password}\";\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.certificates={}\n",
            authority.certificate.trim_end().replace('\n', "\\n")
        );
        let kcat = format!(
            "# Administrator credentials for `kcat -F`.\n\
             bootstrap.servers={bootstrap}\n\
             security.protocol=SASL_SSL\n\
             sasl.mechanisms=SCRAM-SHA-512\n\
             sasl.username={ADMIN_USER}\n\
             sasl.password={password}\n\
             ssl.ca.location={}\n",
            absolute.join(CA_CERT).display()
        );
        let files =
            [(CA_KEY, &*authority.key), (CA_CERT, &*authority.certificate), (ADMIN_FILE, &*admin), (KCAT_FILE, &*kcat)];
        files::create_dir_with(path, &files)?;
        Ok(SecureDir(path.to_owned()))
    }

    /// Creates a keystore, truststore and settings for each address that does not have them yet. Returns only the newly
    /// added nodes.
    pub fn add(&self, addresses: &[HostPort]) -> Result<Vec<Node>, Failure> {
        let mut nodes = self.nodes()?;
        let existing: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
        nodes.extend(addresses.iter().map(|address| Node {
            name: node_dir_name(address),
            address: address.clone(),
            is_local: is_local(&address.host),
        }));
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes.dedup_by(|a, b| a.name == b.name);
        let inter_node_addresses: Vec<HostPort> = nodes.iter().map(|node| inter_node_address(&node.address)).collect();
        if let Some(node) = nodes.iter().find(|node| inter_node_addresses.contains(&node.address)) {
            let address = &node.address;
            return Err(Failure::Usage(format!(
                "{address} conflicts with the inter-node port of another node; each node also uses its port plus \
                 one, so choose ports at least two apart"
            )));
        }
        nodes.retain(|node| !existing.contains(&node.name));
        if nodes.is_empty() {
            return Ok(nodes);
        }
        let authority = self.load_ca()?;
        let jaas_config = self.admin_jaas_config()?;
        for node in &nodes {
            let host = node.address.host.clone();
            let local = ["localhost", "127.0.0.1", "::1"].into_iter().filter(|name| node.is_local && *name != host);
            let hosts: Vec<String> = std::iter::once(host.clone()).chain(local.map(str::to_owned)).collect();
            let keystore = issue_keystore(&authority, &hosts)?;
            let settings = server_properties(&node.address, &inter_node_addresses, jaas_config.as_deref());
            let truststore = files::read(&self.0.join(CA_CERT))?;
            let files = [(SETTINGS, &*settings), (KEYSTORE, &*keystore), (TRUSTSTORE, &*truststore)];
            files::create_dir_with(&self.0.join(&node.name), &files)?;
        }
        Ok(nodes)
    }

    /// Issues a new key and certificate for every node, with the same host names as before.
    pub fn renew(&self) -> Result<Vec<Node>, Failure> {
        let authority = self.load_ca()?;
        let nodes = self.nodes()?;
        for node in &nodes {
            let path = self.0.join(&node.name).join(KEYSTORE);
            let hosts = certificate_hosts(&files::read(&path)?).ok_or_else(|| {
                Failure::Config(format!(
                    "cannot renew {}: it contains no readable certificate with host names",
                    path.display()
                ))
            })?;
            files::replace(&path, &issue_keystore(&authority, &hosts)?)?;
        }
        Ok(nodes)
    }

    /// Lists the nodes, sorted by name, by reading the `server.properties` in each subdirectory.
    fn nodes(&self) -> Result<Vec<Node>, Failure> {
        let entries = std::fs::read_dir(&self.0).map_err(|e| files::io_failure(&self.0, &e))?;
        let mut nodes = Vec::new();
        for name in entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()) {
            let path = self.0.join(&name).join(SETTINGS);
            if name.ends_with(".tmp") || !path.exists() {
                continue;
            }
            let advertised = read_property(&path, "advertised.listeners")?.unwrap_or_default();
            let client_listener =
                advertised.split(',').find_map(|listener| listener.trim().strip_prefix("SASL_SSL://"));
            let address = client_listener.and_then(HostPort::parse_verbatim).ok_or_else(|| {
                Failure::Config(format!(
                    "{}: advertised.listeners must contain a SASL_SSL://HOST:PORT entry",
                    path.display()
                ))
            })?;
            nodes.push(Node { name, is_local: is_local(&address.host), address });
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(nodes)
    }

    fn load_ca(&self) -> Result<CertificateAuthority, Failure> {
        let [key, certificate] = [CA_KEY, CA_CERT].map(|name| files::read(&self.0.join(name)));
        let issued = IssuedCertificate { key: key?, certificate: certificate? };
        CertificateAuthority::load(&issued).map_err(|e| Failure::Config(format!("{}: {e}", self.0.display())))
    }

    /// Returns the admin's `sasl.jaas.config`. Returns `None` if `admin.properties` is missing, because operators may
    /// move it elsewhere once the cluster exists.
    fn admin_jaas_config(&self) -> Result<Option<String>, Failure> {
        let path = self.0.join(ADMIN_FILE);
        if path.exists() { read_property(&path, JAAS) } else { Ok(None) }
    }
}

fn issue_keystore(authority: &CertificateAuthority, hosts: &[String]) -> Result<String, Failure> {
    let issued =
        authority.issue(NODE_COMMON_NAME, hosts, SystemTime::now()).map_err(|e| Failure::Config(e.to_string()))?;
    Ok(format!("{}{}", issued.key, issued.certificate))
}

/// Returns the value of `key` in a properties file. If the key is repeated, the last value applies.
fn read_property(path: &Path, key: &str) -> Result<Option<String>, Failure> {
    let entries = parse_properties(&files::read(path)?);
    let entries = entries.map_err(|e| Failure::Config(format!("{}: {e}", path.display())))?;
    Ok(entries.into_iter().rev().find(|entry: &Entry| entry.key == key).map(|entry| entry.value))
}

fn inter_node_address(address: &HostPort) -> HostPort {
    HostPort { host: address.host.clone(), port: address.port + 1 }
}

fn comma_separated(addresses: &[HostPort]) -> String {
    addresses.iter().map(HostPort::to_string).collect::<Vec<_>>().join(",")
}

/// Returns the contents of a node's `server.properties`, for `chronik start --config`.
fn server_properties(address: &HostPort, quorum_addresses: &[HostPort], jaas_config: Option<&str>) -> String {
    let inter_node = inter_node_address(address);
    let interface = match (address.host.contains(':'), address.is_loopback()) {
        (false, true) if address.host.parse::<IpAddr>().is_ok() => address.host.as_str(),
        (false, true) => "127.0.0.1",
        (false, false) => "0.0.0.0",
        (true, true) => "[::1]",
        (true, false) => "[::]",
    };
    let quorum_line = match quorum_addresses {
        [_] => String::new(),
        all => format!("controller.quorum.bootstrap.servers={}\n", comma_separated(all)),
    };
    let jaas_line = jaas_config.map(|value| format!("{JAAS}={}\n", value.replace('\\', "\\\\"))).unwrap_or_default();
    format!(
        "# Clients connect to the SASL_SSL listener. Nodes connect to each other on the SSL listener.\n\
         listeners=SASL_SSL://{interface}:{},SSL://{interface}:{}\n\
         advertised.listeners=SASL_SSL://{address},SSL://{inter_node}\n\
         inter.broker.listener.name=SSL\n\
         {quorum_line}\
         # Nodes authenticate with certificates (mutual TLS). The paths are relative to this file.\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={KEYSTORE}\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={TRUSTSTORE}\n\
         ssl.client.auth=required\n\
         # Clients authenticate with SCRAM. If sasl.jaas.config is set, a new cluster creates that user.\n\
         sasl.enabled.mechanisms=SCRAM-SHA-512\n\
         {jaas_line}\
         # Principals other than the super users are denied unless an ACL allows the operation.\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:{ADMIN_USER};User:CN={NODE_COMMON_NAME}\n",
        address.port, inter_node.port
    )
}

/// Returns whether `host` refers to this machine. It does not use DNS, because the other hosts may not exist yet.
fn is_local(host: &str) -> bool {
    let first = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    match host.parse::<IpAddr>() {
        Ok(ip) => real::can_bind(SocketAddr::from((ip, 0))),
        Err(_) => host.eq_ignore_ascii_case("localhost") || first(host) == first(&RealNet.host_name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::parse_host;

    #[test]
    fn node_listens_on_its_advertised_loopback_address() {
        let address = HostPort { host: "127.0.0.2".to_owned(), port: 9092 };
        assert!(
            server_properties(&address, &[], None)
                .contains("\nlisteners=SASL_SSL://127.0.0.2:9092,SSL://127.0.0.2:9093\n")
        );
    }

    #[test]
    fn only_reachable_host_names_are_accepted() {
        let parse = |text| parse_host(text).map(|address| (node_dir_name(&address), address.to_string())).ok();
        let expected = |name: &str, address: &str| Some((name.to_owned(), address.to_owned()));
        assert_eq!(parse("a"), expected("a", "a:9092"));
        assert_eq!(parse("a.example.com:19092"), expected("a.example.com-19092", "a.example.com:19092"));
        assert_eq!(parse("[::1]"), expected("__1", "[::1]:9092"));
        for bad in ["", "..", "../a", "-a", "a,b", "a b", "0.0.0.0", "a:0", "a:65535", "a:b", ":9092"] {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }
}
