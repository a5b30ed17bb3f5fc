//! The directory of `chronik secure`: the authority, the administrator, and within it a directory for each node.

use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use chronik_config::{Entry, HostPort, parse_properties};
use chronik_env::net::Net;
use chronik_env::random::Random;
use chronik_env::real::{self, RealNet};
use chronik_tls::{Authority, Issued, names};

use super::files;
use crate::exit::Failure;

/// How the administrator logs in, for our commands and Apache Kafka's tools.
pub const ADMIN: &str = "admin.properties";
/// The same for kcat, and whoever else is built on librdkafka.
pub const KCAT: &str = "kcat.conf";
pub const SETTINGS: &str = "server.properties";
pub const KEYSTORE: &str = "keystore.pem";
pub const TRUSTSTORE: &str = "truststore.pem";
const AUTHORITY_KEY: &str = "ca.key";
const AUTHORITY: &str = "ca.crt";

/// Where clients reach a node that nothing else is said of. Other nodes have the next port.
const PORT: u16 = 9092;
const USER: &str = "admin";
/// All nodes are one principal: those that run need not hear of a new one.
const NODE: &str = "node";
const JAAS: &str = "sasl.jaas.config";

pub struct Directory(PathBuf);

/// A node that the authority has vouched for.
pub struct Node {
    /// Of its directory.
    pub name: String,
    /// Where clients reach it.
    pub address: HostPort,
    /// Whether that is this machine.
    pub is_here: bool,
}

/// Reads `HOST` or `HOST:PORT`, for clap.
pub fn host(text: &str) -> Result<HostPort, &'static str> {
    let with_port = HostPort::as_written(text).or_else(|| HostPort::as_written(&format!("{text}:{PORT}")));
    // The name of a directory, and a part of lists.
    let is_plain = |host: &str| {
        host.starts_with(|c: char| c.is_ascii_alphanumeric() || c == ':')
            && host.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_:".contains(&b))
    };
    let found = with_port.filter(|address| is_plain(&address.host) && (1..u16::MAX).contains(&address.port));
    found
        .filter(|address| !address.is_unspecified())
        .ok_or("the name is expected by which others reach the host, perhaps with a port, as in a.example.com:9092")
}

/// A node on this host, where nothing is said of its port.
pub fn at(host: String) -> HostPort {
    HostPort { host, port: PORT }
}

/// The name of a node's directory.
pub fn name_of(address: &HostPort) -> String {
    let host = address.host.replace(':', "_");
    if address.port == PORT { host } else { format!("{host}-{}", address.port) }
}

impl Directory {
    pub fn path(&self) -> &Path {
        &self.0
    }

    pub fn is_there(path: &Path) -> bool {
        path.join(AUTHORITY_KEY).exists()
    }

    pub fn open(path: &Path) -> Result<Self, Failure> {
        if Directory::is_there(path) {
            return Ok(Directory(path.to_owned()));
        }
        let dir = path.display();
        Err(Failure::Config(format!("{dir} has no authority: `chronik secure init --dir {dir}` makes one")))
    }

    /// A new one has an authority, and an administrator who finds the cluster at `addresses`.
    pub fn open_or_create(path: &Path, addresses: &[HostPort]) -> Result<Self, Failure> {
        if Directory::is_there(path) {
            return Ok(Directory(path.to_owned()));
        }
        let random = Random::from_os();
        let name = format!("Chronik {}", random.uuid().simple());
        let authority = Authority::create(&name, SystemTime::now()).map_err(|e| Failure::Fatal(e.to_string()))?;
        let password = random.uuid().simple().to_string();
        let absolute = std::path::absolute(path).map_err(|e| files::failure(path, &e))?;
        let bootstrap = joined(addresses);
        let admin = format!(
            "# How the administrator logs in, for `chronik --profile` and `--command-config` of Apache Kafka's tools.\n\
             bootstrap.servers={bootstrap}\n\
             security.protocol=SASL_SSL\n\
             sasl.mechanism=SCRAM-SHA-512\n\
             {JAAS}=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{USER}\" password=\"{password}\";\n\
             ssl.truststore.type=PEM\n\
             ssl.truststore.certificates={}\n",
            authority.certificate.trim_end().replace('\n', "\\n")
        );
        let kcat = format!(
            "# The same for `kcat -F`.\n\
             bootstrap.servers={bootstrap}\n\
             security.protocol=SASL_SSL\n\
             sasl.mechanisms=SCRAM-SHA-512\n\
             sasl.username={USER}\n\
             sasl.password={password}\n\
             ssl.ca.location={}\n",
            absolute.join(AUTHORITY).display()
        );
        let files =
            [(AUTHORITY_KEY, &*authority.key), (AUTHORITY, &*authority.certificate), (ADMIN, &*admin), (KCAT, &*kcat)];
        files::assemble(path, &files)?;
        Ok(Directory(path.to_owned()))
    }

    /// Makes what nodes at these addresses need. Those that are there stay as they are, and are not returned.
    pub fn add(&self, addresses: &[HostPort]) -> Result<Vec<Node>, Failure> {
        let mut nodes = self.nodes()?;
        let known: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
        nodes.extend(addresses.iter().map(|address| Node {
            name: name_of(address),
            address: address.clone(),
            is_here: is_here(&address.host),
        }));
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        nodes.dedup_by(|a, b| a.name == b.name);
        let among_nodes: Vec<HostPort> = nodes.iter().map(|node| among_nodes(&node.address)).collect();
        if let Some(node) = nodes.iter().find(|node| among_nodes.contains(&node.address)) {
            let address = &node.address;
            return Err(Failure::Usage(format!(
                "{address} is where other nodes reach the one with the port before it: leave a port free between them"
            )));
        }
        nodes.retain(|node| !known.contains(&node.name));
        if nodes.is_empty() {
            return Ok(nodes);
        }
        let authority = self.authority()?;
        let login = self.login()?;
        for node in &nodes {
            let host = node.address.host.clone();
            let local = ["localhost", "127.0.0.1", "::1"].into_iter().filter(|name| node.is_here && *name != host);
            let hosts: Vec<String> = std::iter::once(host.clone()).chain(local.map(str::to_owned)).collect();
            let keystore = keystore(&authority, &hosts)?;
            let settings = settings(&node.address, &among_nodes, login.as_deref());
            let truststore = files::read(&self.0.join(AUTHORITY))?;
            let files = [(SETTINGS, &*settings), (KEYSTORE, &*keystore), (TRUSTSTORE, &*truststore)];
            files::assemble(&self.0.join(&node.name), &files)?;
        }
        Ok(nodes)
    }

    /// Gives each node a new key and certificate, for the same hosts.
    pub fn renew(&self) -> Result<Vec<Node>, Failure> {
        let authority = self.authority()?;
        let nodes = self.nodes()?;
        for node in &nodes {
            let path = self.0.join(&node.name).join(KEYSTORE);
            let hosts = names(&files::read(&path)?)
                .ok_or_else(|| Failure::Config(format!("{} has no certificate to renew", path.display())))?;
            files::replace(&path, &keystore(&authority, &hosts)?)?;
        }
        Ok(nodes)
    }

    /// By the settings that they have here.
    fn nodes(&self) -> Result<Vec<Node>, Failure> {
        let entries = std::fs::read_dir(&self.0).map_err(|e| files::failure(&self.0, &e))?;
        let mut nodes = Vec::new();
        for name in entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()) {
            let path = self.0.join(&name).join(SETTINGS);
            if name.ends_with(".tmp") || !path.exists() {
                continue;
            }
            let advertised = entry(&path, "advertised.listeners")?.unwrap_or_default();
            let of_clients = advertised.split(',').find_map(|listener| listener.trim().strip_prefix("SASL_SSL://"));
            let address = of_clients.and_then(HostPort::as_written).ok_or_else(|| {
                Failure::Config(format!("{}: advertised.listeners has no SASL_SSL://HOST:PORT", path.display()))
            })?;
            nodes.push(Node { name, is_here: is_here(&address.host), address });
        }
        nodes.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(nodes)
    }

    fn authority(&self) -> Result<Authority, Failure> {
        let [key, certificate] = [AUTHORITY_KEY, AUTHORITY].map(|name| files::read(&self.0.join(name)));
        let issued = Issued { key: key?, certificate: certificate? };
        Authority::load(&issued).map_err(|e| Failure::Config(format!("{}: {e}", self.0.display())))
    }

    /// Of the administrator. It may have been taken elsewhere once there is a cluster.
    fn login(&self) -> Result<Option<String>, Failure> {
        let path = self.0.join(ADMIN);
        if path.exists() { entry(&path, JAAS) } else { Ok(None) }
    }
}

fn keystore(authority: &Authority, hosts: &[String]) -> Result<String, Failure> {
    let issued = authority.issue(NODE, hosts, SystemTime::now()).map_err(|e| Failure::Config(e.to_string()))?;
    Ok(format!("{}{}", issued.key, issued.certificate))
}

/// The value of a key of a properties file. What is there last counts.
fn entry(path: &Path, key: &str) -> Result<Option<String>, Failure> {
    let entries = parse_properties(&files::read(path)?);
    let entries = entries.map_err(|e| Failure::Config(format!("{}: {e}", path.display())))?;
    Ok(entries.into_iter().rev().find(|entry: &Entry| entry.key == key).map(|entry| entry.value))
}

fn among_nodes(address: &HostPort) -> HostPort {
    HostPort { host: address.host.clone(), port: address.port + 1 }
}

fn joined(addresses: &[HostPort]) -> String {
    addresses.iter().map(HostPort::to_string).collect::<Vec<_>>().join(",")
}

/// What `chronik start --config` takes.
fn settings(address: &HostPort, among_nodes_of_all: &[HostPort], login: Option<&str>) -> String {
    let among_nodes = among_nodes(address);
    let interface = match (address.host.contains(':'), address.is_loopback()) {
        (false, true) if address.host.parse::<IpAddr>().is_ok() => address.host.as_str(),
        (false, true) => "127.0.0.1",
        (false, false) => "0.0.0.0",
        (true, true) => "[::1]",
        (true, false) => "[::]",
    };
    let others = match among_nodes_of_all {
        [_] => String::new(),
        all => format!("controller.quorum.bootstrap.servers={}\n", joined(all)),
    };
    let login = login.map(|login| format!("{JAAS}={}\n", login.replace('\\', "\\\\"))).unwrap_or_default();
    format!(
        "# Clients speak SASL_SSL, and nodes SSL among each other.\n\
         listeners=SASL_SSL://{interface}:{},SSL://{interface}:{}\n\
         advertised.listeners=SASL_SSL://{address},SSL://{among_nodes}\n\
         inter.broker.listener.name=SSL\n\
         {others}\
         # Who a node is its certificate says. The files are beside this one.\n\
         ssl.keystore.type=PEM\n\
         ssl.keystore.location={KEYSTORE}\n\
         ssl.truststore.type=PEM\n\
         ssl.truststore.location={TRUSTSTORE}\n\
         ssl.client.auth=required\n\
         # Who a client is its password says. A new cluster has this user alone.\n\
         sasl.enabled.mechanisms=SCRAM-SHA-512\n\
         {login}\
         # Everybody else may do what ACLs say, and nothing more.\n\
         authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n\
         super.users=User:{USER};User:CN={NODE}\n",
        address.port, among_nodes.port
    )
}

/// Told without asking anybody: other hosts may not be there yet.
fn is_here(host: &str) -> bool {
    let first = |name: &str| name.split('.').next().unwrap_or_default().to_ascii_lowercase();
    match host.parse::<IpAddr>() {
        Ok(ip) => real::is_free(SocketAddr::from((ip, 0))),
        Err(_) => host.eq_ignore_ascii_case("localhost") || first(host) == first(&RealNet.host_name()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_listens_on_the_loopback_address_that_it_advertises() {
        let address = HostPort { host: "127.0.0.2".to_owned(), port: 9092 };
        assert!(settings(&address, &[], None).contains("\nlisteners=SASL_SSL://127.0.0.2:9092,SSL://127.0.0.2:9093\n"));
    }

    #[test]
    fn hosts_are_names_that_others_know() {
        let named = |text| host(text).map(|address| (name_of(&address), address.to_string())).ok();
        let expected = |name: &str, address: &str| Some((name.to_owned(), address.to_owned()));
        assert_eq!(named("a"), expected("a", "a:9092"));
        assert_eq!(named("a.example.com:19092"), expected("a.example.com-19092", "a.example.com:19092"));
        assert_eq!(named("[::1]"), expected("__1", "[::1]:9092"));
        for bad in ["", "..", "../a", "-a", "a,b", "a b", "0.0.0.0", "a:0", "a:65535", "a:b", ":9092"] {
            assert_eq!(named(bad), None, "{bad}");
        }
    }
}
