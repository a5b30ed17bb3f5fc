//! `chronik secure`: generates the certificate authority (CA), admin credentials, node certificates and settings for a
//! cluster that uses TLS, SASL and ACLs.

pub mod directory;
pub mod files;
pub mod token;

use std::io::{self, Write};
use std::path::Path;

use chronik_config::HostPort;
use chronik_env::net::Net;
use chronik_env::real::RealNet;

use crate::args::{Init, Renew, SecureCommand, Token};
use crate::exit::Failure;
use directory::{ADMIN_FILE, Node, SecureDir};

pub fn run(command: &SecureCommand) -> Result<(), Failure> {
    match command {
        SecureCommand::Init(args) => init(args),
        SecureCommand::Token(args) => token(args),
        SecureCommand::Renew(args) => renew(args),
    }
}

fn init(args: &Init) -> Result<(), Failure> {
    let is_new = !SecureDir::exists(&args.dir);
    let addresses = match (&args.host[..], is_new) {
        ([], true) => vec![directory::with_default_port(RealNet.host_name())],
        (hosts, _) => hosts.to_vec(),
    };
    let directory = SecureDir::open_or_create(&args.dir, &addresses)?;
    let added = directory.add(&addresses)?;
    // The command has succeeded even if standard output is closed.
    let _ = print_instructions(&directory, &added, is_new);
    Ok(())
}

fn print_instructions(directory: &SecureDir, added: &[Node], is_new: bool) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let dir = directory.path().display();
    if is_new {
        writeln!(
            out,
            "Created the certificate authority (CA) and admin credentials for a new cluster in {dir}. Keep this \
             directory secret."
        )?;
    }
    if added.is_empty() {
        writeln!(out, "No new nodes to add to {dir}")?;
    }
    // Nodes that share this machine each need their own data directory and HTTP port.
    let shares_host = added.iter().filter(|node| node.is_local).count() > 1;
    for node in added {
        let name = &node.name;
        let extra_flags =
            if shares_host { format!(" --data-dir chronik-{name} --http 127.0.0.1:0") } else { String::new() };
        match &node.is_local {
            true => {
                writeln!(
                    out,
                    "Start node {name}:\n  chronik start --config {dir}/{name}/server.properties{extra_flags}"
                )?;
            }
            false => writeln!(
                out,
                "Copy the files for node {name} to its host, then start the node there:\n\
                     \x20 scp -r {dir}/{name} {}:chronik-{name}\n\
                     \x20 chronik start --config chronik-{name}/server.properties",
                node.address.host
            )?,
        }
    }
    writeln!(out, "Then check the cluster from this machine:\n  chronik cluster status --profile {dir}/{ADMIN_FILE}")?;
    out.flush()
}

fn token(args: &Token) -> Result<(), Failure> {
    let directory = SecureDir::open(&args.dir)?;
    directory.add(std::slice::from_ref(&args.host))?;
    let text = token::encode(&directory.path().join(directory::node_dir_name(&args.host)))?;
    let _ = writeln!(io::stdout(), "{text}");
    Ok(())
}

fn renew(args: &Renew) -> Result<(), Failure> {
    let directory = SecureDir::open(&args.dir)?;
    let renewed = directory.renew()?;
    // The command has succeeded even if standard output is closed.
    let _ = print_renewed(&args.dir, &renewed);
    Ok(())
}

fn print_renewed(dir: &Path, renewed: &[Node]) -> io::Result<()> {
    let mut out = io::stdout().lock();
    let dir = dir.display();
    for Node { name, address: HostPort { host, .. }, is_local } in renewed {
        match is_local {
            true => writeln!(
                out,
                "Renewed the certificate of node {name}. The node reloads it automatically from {dir}/{name}"
            )?,
            false => writeln!(
                out,
                "Renewed the certificate of node {name}. Copy it to the node's host, and the node reloads it automatically:\n\
                     \x20 scp {dir}/{name}/keystore.pem {host}:chronik-{name}/"
            )?,
        }
    }
    writeln!(
        out,
        "For a node that was started with a join token, copy its new keystore.pem to `secure/keystore.pem` in its \
         data directory instead"
    )?;
    out.flush()
}
