//! The startup banner, at most eight lines that are printed when the broker is ready.

use std::io::{self, Write};

use chronik_config::{BrokerConfig, FlushMode, Roles, SecurityProtocol};

use crate::ready::Ready;

/// Prints the banner to standard output. Fails if standard output is closed.
pub fn print(ready: &Ready, config: &BrokerConfig, startup_ms: u64) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let client_listener = config.listeners.iter().find(|listener| !listener.controller);
    let is_secured = client_listener.is_some_and(|listener| listener.security_protocol != SecurityProtocol::Plaintext);
    let bootstrap = &ready.bootstrap_servers;
    let durability = match config.flush_mode {
        FlushMode::Sync => "writes are fsynced before they are acknowledged",
        FlushMode::Async => "flush.mode=async: acknowledged writes can be lost on power failure",
    };
    writeln!(out, "Chronik {} is ready after {startup_ms} ms", env!("CARGO_PKG_VERSION"))?;
    match config.roles {
        Roles::ControllerOnly => writeln!(out, "  controller         {bootstrap}")?,
        Roles::Combined | Roles::BrokerOnly => writeln!(out, "  bootstrap.servers  {bootstrap}")?,
    }
    for url in ready.nodes.iter().filter_map(|node| node.http_url.as_ref()) {
        writeln!(out, "  web console        {url}")?;
        writeln!(out, "  health, metrics    {url}readyz  {url}metrics")?;
    }
    writeln!(out, "  data               {}  ({durability})", config.data_dir.display())?;
    for node in &ready.nodes {
        writeln!(out, "  cluster            {}  node {}", ready.cluster_id, node.node_id)?;
    }
    if config.roles == Roles::ControllerOnly {
        writeln!(out, "This node is a dedicated controller. Clients connect to the brokers.")?;
        return out.flush();
    }
    if is_secured {
        writeln!(
            out,
            "Try: chronik cluster status -b {bootstrap} --profile FILE (FILE: client credentials, such as \
             admin.properties from `chronik secure init`)"
        )?;
        return out.flush();
    }
    writeln!(out, "Try: echo hello | kcat -b {bootstrap} -t greetings -P && kcat -b {bootstrap} -t greetings -C -e")?;
    out.flush()
}
