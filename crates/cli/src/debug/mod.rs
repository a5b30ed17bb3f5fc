//! `chronik debug bundle`: writes the state of a cluster to one archive, without secrets and without record contents.
//!
//! The command is meant for broken clusters. It queries all nodes concurrently, limits the time of every request, and
//! lists in the archive what it could not collect.

mod bundle;
mod cluster;
mod http;
mod node;
mod redact;

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use chronik_client::{ClientOptions, parse_bootstrap_server};
use chronik_config::HostPort;
use chronik_env::clock::Clock;
use chronik_env::fs::{Disk, OpenMode, read_exact_at};
use chronik_env::real::{self, RealClock, RealDisk};
use clap::{Args as ClapArgs, Subcommand};
use futures_util::future::join_all;
use jiff::Timestamp;
use serde_json::json;

use self::bundle::Bundle;
use self::redact::Redactor;
use crate::common::{CommonArgs, parse_duration};
use crate::error::CliError;
use crate::report::{Output, print_json, print_line};
use crate::timestamp;

/// The number of bytes to keep from the end of each log file.
const MAX_LOG_BYTES: u64 = 16 << 20;
/// The maximum number of bytes to read from a pipe, whose end cannot be read without its start.
const MAX_PIPE_BYTES: u64 = 512 << 20;

#[derive(Debug, ClapArgs)]
pub struct Args {
    #[command(flatten)]
    pub common: CommonArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Write the cluster's status, configs, metrics and recent metadata changes to an archive, without secrets and
    /// without record contents. Also works if nodes are down or the cluster has no controller
    Bundle(BundleArgs),
}

#[derive(Debug, ClapArgs)]
struct BundleArgs {
    /// Write the archive to this new file, or to standard output with - [default: chronik-debug-TIME.tar.gz]
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// Include the last 16 MiB of these log files on this machine
    #[arg(long = "log", value_name = "FILE", num_args = 1..)]
    logs: Vec<PathBuf>,
    /// Collect metrics and health from these HTTP addresses [default: each node's host and the port of its
    /// http.listener]
    #[arg(long, value_name = "HOST:PORT,..", value_delimiter = ',', value_parser = parse_bootstrap_server)]
    http: Vec<HostPort>,
    /// Wait up to this duration for each connection and each request
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "5s")]
    timeout: Duration,
}

pub async fn run(args: Args) -> Result<(), CliError> {
    let Command::Bundle(command) = args.command;
    let now_ms = RealClock::default().wall_ms();
    let name =
        format!("chronik-debug-{}", Timestamp::from_millisecond(now_ms).unwrap_or_default().strftime("%Y%m%dT%H%M%SZ"));
    let path = command.file.clone().unwrap_or_else(|| format!("{name}.tar.gz").into());
    let is_stdout = path == Path::new("-");
    let write_error = |e: io::Error| CliError::Failed(format!("cannot write {}: {e}", path.display()));
    if !is_stdout && RealDisk.exists(&path).map_err(write_error)? {
        return Err(CliError::Failed(format!("{} already exists; pass another name to --file", path.display())));
    }
    let bundle = collect(&args.common, &command).await?;
    let missing = bundle.missing();
    let manifest = json!({
        "chronik_version": env!("CARGO_PKG_VERSION"), "created": timestamp::format_utc(now_ms), "missing": missing,
    });
    bundle.add_json("manifest.json", manifest);
    let archive = bundle.into_archive(&name, now_ms)?;
    for (file, reason) in &missing {
        eprintln!("chronik: warning: {file} is missing or incomplete: {}", reason.as_str().unwrap_or_default());
    }
    if is_stdout {
        return Ok(io::stdout().lock().write_all(&archive).and_then(|()| io::stdout().flush())?);
    }
    RealDisk
        .open(&path, OpenMode::CreateNew)
        .and_then(|file| file.write_all_at(&[&archive], 0))
        .map_err(write_error)?;
    match args.common.output {
        Output::Json => print_json(&json!({ "file": path.display().to_string(), "missing": missing, "error": null })),
        Output::Table => print_line(&format!("wrote {}", path.display())),
    }
}

async fn collect(common: &CommonArgs, args: &BundleArgs) -> Result<Bundle, CliError> {
    let client = common.client()?;
    let options =
        ClientOptions { connect_timeout: args.timeout, request_timeout: args.timeout, ..client.options().clone() };
    let password = options.sasl.as_ref().map(|sasl| sasl.password.reveal());
    let bundle = Bundle::new(Redactor::new(password), args.timeout);
    let mut client = client.reconfigured(options);
    let nodes = cluster::collect_nodes(&bundle, &mut client).await;
    let from_nodes = nodes.iter().map(|node| node::collect(&bundle, client.for_broker(node.id, &node.address), node));
    let from_nodes = join_all(from_nodes.collect::<Vec<_>>());
    let from_cluster = async { if nodes.is_empty() { None } else { cluster::collect(&bundle, &mut client).await } };
    let (http_listeners, quorum) = tokio::join!(from_nodes, from_cluster);
    let mut hosts: Vec<_> = nodes.iter().map(|node| &*node.address.host).zip(http_listeners).collect();
    // Only the quorum lists the dedicated controllers.
    let members = quorum.iter().flat_map(|quorum| &quorum.listeners);
    let controllers = members.filter(|(id, _)| nodes.iter().all(|node| node.id != **id));
    hosts.extend(controllers.filter_map(|(_, listeners)| Some((&*listeners.first()?.1.host, None))));
    if hosts.is_empty() {
        hosts.extend(client.bootstrap_servers().iter().map(|address| (&*address.host, None)));
    }
    let addresses = match args.http.is_empty() {
        true => http::find_addresses(&hosts),
        false => args.http.iter().cloned().collect(),
    };
    join_all(addresses.iter().map(|address| http::collect(&bundle, &client, address))).await;
    for (number, path) in (1..).zip(&args.logs) {
        // The number keeps files with the same name apart.
        let name = format!("logs/{number}-{}", path.file_name().unwrap_or_default().to_string_lossy());
        match read_log(path) {
            Ok(text) => bundle.add_text(&name, &text),
            Err(e) => bundle.add_missing(&name, format!("cannot read {}: {e}", path.display())),
        }
    }
    Ok(bundle)
}

/// Returns the last complete lines of a log file or a pipe.
fn read_log(path: &Path) -> io::Result<String> {
    let metadata = path.metadata()?;
    // One more byte is kept to determine whether the first line is complete.
    let start_of = |len: u64| len.saturating_sub(MAX_LOG_BYTES + 1);
    let bytes = if metadata.is_file() {
        let start = start_of(metadata.len());
        let mut bytes = vec![0; (metadata.len() - start) as usize];
        read_exact_at(&*RealDisk.open(path, OpenMode::Read)?, &mut bytes, start)?;
        bytes
    } else {
        let mut bytes = real::read_to_end(path, MAX_PIPE_BYTES)?;
        bytes.split_off(start_of(bytes.len() as u64) as usize)
    };
    // A pattern such as `*.log` also matches the segments of a partition, which contain records.
    if bytes.contains(&0) {
        return Err(io::Error::other("it is not a text file"));
    }
    // The first line may lack the name that identifies the rest of it as a secret.
    let is_truncated = bytes.len() as u64 > MAX_LOG_BYTES;
    let start = if is_truncated { memchr::memchr(b'\n', &bytes).map_or(bytes.len(), |end| end + 1) } else { 0 };
    Ok(String::from_utf8_lossy(&bytes[start..]).into_owned())
}
