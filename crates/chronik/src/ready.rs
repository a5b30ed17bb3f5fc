//! `--ready-file`: tells the program that started Chronik that clients can connect, and at which addresses.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};

use chronik_broker::Broker;
use chronik_config::{BrokerConfig, HostPort, Listener};
use serde::{Deserialize, Serialize};

use crate::exit::Failure;

/// The addresses of a running broker or local cluster. `docs/reference/command-line.md` documents its JSON form.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Ready {
    /// The value of `bootstrap.servers` for clients.
    pub bootstrap_servers: String,
    pub cluster_id: String,
    pub nodes: Vec<ReadyNode>,
}

/// The addresses of one node, each as `HOST:PORT` unless it is a URL.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReadyNode {
    pub node_id: i32,
    pub pid: u32,
    /// The address of the first listener that is not a controller listener, or of a dedicated controller's first one.
    pub bootstrap_server: String,
    /// The address of each listener, by listener name.
    pub listeners: BTreeMap<String, String>,
    /// The address of the health and metrics endpoints, or `None` if they are disabled.
    pub http: Option<String>,
    /// The URL of the HTTP server's root, which is the web console. It ends with a slash.
    pub http_url: Option<String>,
}

impl Ready {
    /// Describes the broker that runs in this process.
    pub fn of_broker(broker: &Broker, config: &BrokerConfig) -> Ready {
        let listeners = config.listeners.iter().zip(broker.addresses().iter().copied());
        let client_listener = listeners.clone().min_by_key(|(listener, _)| listener.controller);
        let bootstrap = client_listener.map(|(listener, bound)| client_address(listener, bound)).unwrap_or_default();
        let node = ReadyNode {
            node_id: broker.identity().node_id.0,
            pid: std::process::id(),
            bootstrap_server: bootstrap.clone(),
            listeners: listeners.map(|(listener, bound)| (listener.name.clone(), local_address(bound))).collect(),
            http: broker.http_address().map(local_address),
            http_url: broker.http_address().map(|bound| http_url(config, bound)),
        };
        Ready { bootstrap_servers: bootstrap, cluster_id: broker.identity().cluster_id.to_string(), nodes: vec![node] }
    }

    /// Combines the descriptions of the nodes of one cluster.
    pub fn of_cluster(members: Vec<Ready>) -> Ready {
        let servers: Vec<_> = members.iter().map(|member| member.bootstrap_servers.as_str()).collect();
        let cluster_id = members.first().map(|member| member.cluster_id.clone()).unwrap_or_default();
        let bootstrap_servers = servers.join(",");
        Ready { bootstrap_servers, cluster_id, nodes: members.into_iter().flat_map(|member| member.nodes).collect() }
    }
}

/// Returns the address that a client should use for a listener. With TLS, that is the advertised or configured host
/// name, because the certificate may be valid only for that name.
fn client_address(listener: &Listener, bound: SocketAddr) -> String {
    match listener {
        Listener { advertised: Some(advertised), tls: Some(_), .. } => advertised.to_string(),
        Listener { address, tls: Some(_), .. } if !address.is_unspecified() => {
            HostPort { port: bound.port(), ..address.clone() }.to_string()
        }
        _ => local_address(bound),
    }
}

/// Returns the URL of the HTTP server. With TLS, the server has the certificate of a Kafka listener, so the URL has
/// that listener's host name if the server listens on all interfaces.
fn http_url(config: &BrokerConfig, bound: SocketAddr) -> String {
    let security = config.http_security_listener.map(|index| &config.listeners[index]);
    let Some(listener) = security.filter(|listener| listener.tls.is_some()) else {
        return format!("http://{}/", local_address(bound));
    };
    let of_listener = listener.advertised.as_ref().unwrap_or(&listener.address);
    match config.http_listener.iter().chain([of_listener]).find(|address| !address.is_unspecified()) {
        Some(address) => format!("https://{}/", HostPort { port: bound.port(), ..address.clone() }),
        None => format!("https://{}/", local_address(bound)),
    }
}

/// Returns an address that a local client can connect to, replacing a wildcard IP address with loopback.
fn local_address(mut address: SocketAddr) -> String {
    if address.ip().is_unspecified() {
        address.set_ip(if address.is_ipv4() { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    address.to_string()
}

/// The destination of `--ready-file`. Dropping it deletes the file.
pub enum ReadyFile {
    /// The flag was not given.
    None,
    Stdout,
    /// Once the file is written, this process keeps it open and locked to show that it is not stale.
    Path(PathBuf, Option<File>),
}

impl ReadyFile {
    /// Checks that the file can be written and does not belong to a running process. Deletes a file that a killed
    /// process left behind, so that no client reads old addresses.
    pub fn prepare(path: Option<&Path>) -> Result<ReadyFile, Failure> {
        let Some(path) = path else { return Ok(ReadyFile::None) };
        if path == "-" {
            return Ok(ReadyFile::Stdout);
        }
        let failure = |reason: &dyn Display| Failure::Usage(format!("--ready-file {}: {reason}", path.display()));
        if let Ok(existing) = fs::symlink_metadata(path) {
            if !existing.is_file() {
                return Err(failure(&"not a regular file; use - for standard output"));
            }
            if let Ok(Err(TryLockError::WouldBlock)) = File::open(path).map(|file| file.try_lock()) {
                return Err(failure(&"the file is in use by another running process"));
            }
            fs::remove_file(path).map_err(|e| failure(&e))?;
        }
        let temporary = temporary_path(path);
        File::create_new(&temporary).and_then(|_| fs::remove_file(&temporary)).map_err(|e| failure(&e))?;
        Ok(ReadyFile::Path(path.to_owned(), None))
    }

    /// Reports readiness. Calls `print_banner` unless the JSON line goes to standard output. An error on standard
    /// output is ignored, because the broker keeps running if that stream is closed.
    pub fn announce(&mut self, ready: &Ready, print_banner: impl FnOnce() -> io::Result<()>) -> Result<(), Failure> {
        let line = format!("{}\n", serde_json::json!(ready));
        if let ReadyFile::Path(path, file) = self {
            let failure = |e| Failure::Fatal(format!("cannot write the ready file {}: {e}", path.display()));
            *file = Some(write_locked(path, &line).map_err(failure)?);
        }
        let _ = if self.is_stdout() { io::stdout().write_all(line.as_bytes()) } else { print_banner() };
        Ok(())
    }

    /// Returns whether standard output is reserved for the JSON line.
    pub fn is_stdout(&self) -> bool {
        matches!(self, ReadyFile::Stdout)
    }
}

impl Drop for ReadyFile {
    fn drop(&mut self) {
        if let ReadyFile::Path(path, Some(_)) = self {
            // The program that started Chronik may have deleted the file already.
            let _ = fs::remove_file(path);
        }
    }
}

/// Writes a file under a temporary name and renames it, so that a reader never sees a part of `text`.
fn write_locked(path: &Path, text: &str) -> io::Result<File> {
    let temporary = temporary_path(path);
    let mut file = File::create_new(&temporary)?;
    // A file system without locks loses only the protection against a second process.
    let _ = file.try_lock();
    file.write_all(text.as_bytes())?;
    fs::rename(&temporary, path).map(|()| file)
}

fn temporary_path(path: &Path) -> PathBuf {
    path.with_added_extension(format!("{}.tmp", std::process::id()))
}
