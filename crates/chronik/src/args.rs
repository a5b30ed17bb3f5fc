//! The command-line arguments and their `--help` text.

use std::path::PathBuf;

use chronik_config::HostPort;
use clap::{Args as ClapArgs, Parser, Subcommand};

use crate::host::parse_host;

/// The version, followed by the commit and its date in parentheses.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("BUILD_REVISION"), ")");

/// A Kafka-compatible streaming broker. Run without a command to start a broker.
#[derive(Debug, Parser)]
#[command(name = "chronik", version = VERSION, args_conflicts_with_subcommands = true)]
pub struct Args {
    #[command(subcommand)]
    pub command: Option<Command>,
    #[command(flatten)]
    pub run: Run,
}

#[derive(Debug, ClapArgs)]
pub struct Run {
    #[command(flatten)]
    pub start: Start,
    #[command(flatten)]
    pub supervision: Supervision,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Start a broker (the default command)
    Start(Run),
    /// Run a multi-node cluster on this machine
    Up(Up),
    /// Show local startup settings, or view and change the configs of a running cluster
    Config(Config),
    /// Inspect and manage a cluster, or recover it after losing a majority of voters
    Cluster(Cluster),
    /// Generate TLS certificates, admin credentials and settings for a secure cluster
    Secure(Secure),
    #[command(flatten)]
    Tool(chronik_cli::Command),
    /// Print a script that makes a shell complete the commands and flags of chronik
    Completions {
        /// The shell that will run the script
        shell: clap_complete::Shell,
    },
    /// Write a man page for each command
    #[command(hide = true)]
    ManPages {
        /// Directory for the pages; created if missing
        dir: PathBuf,
    },
}

// Flags for programs that start Chronik as a child process. This is not a doc comment because clap would show it as the
// description of the command.
#[derive(Debug, ClapArgs)]
pub struct Supervision {
    /// When clients can connect, write the bound addresses to FILE as one line of JSON, and delete FILE on exit. With
    /// -, print the line to standard output instead of the banner
    #[arg(long, value_name = "FILE")]
    pub ready_file: Option<PathBuf>,
    /// Stop when the thread that started this process exits, for example because its process was killed (Linux only)
    #[arg(long)]
    pub stop_with_parent: bool,
}

#[derive(Debug, ClapArgs)]
pub struct Config {
    #[command(flatten)]
    pub common: chronik_cli::CommonArgs,
    #[command(subcommand)]
    pub command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Show the settings that a broker would use from the config file, environment and flags, without starting it
    Show(Show),
    #[command(flatten)]
    Remote(chronik_cli::config::Command),
}

#[derive(Debug, ClapArgs)]
pub struct Show {
    /// Show where each value was set and which values it overrides
    #[arg(long)]
    pub origin: bool,
    /// Include settings that have their default value
    #[arg(short, long)]
    pub all: bool,
    #[command(flatten)]
    pub start: Start,
}

#[derive(Debug, ClapArgs)]
pub struct Cluster {
    #[command(flatten)]
    pub common: chronik_cli::CommonArgs,
    #[command(subcommand)]
    pub command: ClusterCommand,
}

#[derive(Debug, Subcommand)]
pub enum ClusterCommand {
    /// Force a new single-voter quorum from this stopped node after a majority of voters is permanently lost. May lose
    /// committed metadata
    ///
    /// Without --yes, this only reports what would be lost. If several nodes survive, run the report on each and
    /// recover only the one with the highest (epoch, log end offset).
    ///
    /// WARNING: Do not recover if the other voters are only unreachable, for example during a network partition. They
    /// may still form a majority, and you would have two diverging clusters with the same cluster ID.
    Recover(Recover),
    #[command(flatten)]
    Remote(chronik_cli::cluster::Command),
}

#[derive(Debug, ClapArgs)]
pub struct Recover {
    /// Perform the recovery, which cannot be undone. Without this flag, only report its effects and change nothing
    #[arg(long)]
    pub yes: bool,
    #[command(flatten)]
    pub start: Start,
}

#[derive(Debug, ClapArgs)]
pub struct Secure {
    #[command(subcommand)]
    pub command: SecureCommand,
}

#[derive(Debug, Subcommand)]
pub enum SecureCommand {
    /// Create a certificate authority (CA), admin credentials, and a certificate and settings for each node. Existing
    /// files are kept
    Init(Init),
    /// Print a join token for `chronik start --join`. The token is secret: it contains the node's private key and
    /// settings
    Token(Token),
    /// Issue a new private key and certificate for every node
    Renew(Renew),
}

#[derive(Debug, ClapArgs)]
pub struct Init {
    /// Directory for the CA, the admin credentials and the per-node files
    #[arg(long, value_name = "DIR", default_value = "secure")]
    pub dir: PathBuf,
    /// Host name or IP address that clients and other nodes use to reach a node; repeat for each node [default: this
    /// machine]
    #[arg(long, value_name = "NAME[:PORT]", value_parser = parse_host)]
    pub host: Vec<HostPort>,
}

#[derive(Debug, ClapArgs)]
pub struct Token {
    /// Directory created by `chronik secure init`
    #[arg(long, value_name = "DIR", default_value = "secure")]
    pub dir: PathBuf,
    /// Host name or IP address that clients and other nodes use to reach the node; the node is added if it is new
    #[arg(long, value_name = "NAME[:PORT]", value_parser = parse_host)]
    pub host: HostPort,
}

#[derive(Debug, ClapArgs)]
pub struct Renew {
    /// Directory created by `chronik secure init`
    #[arg(long, value_name = "DIR", default_value = "secure")]
    pub dir: PathBuf,
}

#[derive(Debug, ClapArgs)]
pub struct Up {
    /// Number of nodes [default: the number in an existing cluster, otherwise 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=9))]
    pub nodes: Option<u16>,
    /// Directory for the nodes' data and log files; created if missing
    #[arg(long, value_name = "DIR", default_value = "chronik-cluster")]
    pub data_dir: PathBuf,
    /// Kafka port of the first node; the other nodes use the following ports. With 0, the operating system chooses all
    /// ports
    #[arg(long, value_name = "PORT", default_value = "9092")]
    pub port: u16,
    /// Port for the web console, health checks and metrics of the first node; the other nodes use the following ports.
    /// With 0, the operating system chooses them [default: 9644, or 0 if --port is 0]
    #[arg(long, value_name = "PORT")]
    pub http_port: Option<u16>,
    /// Enable TLS and require password authentication. Stays enabled on later starts of this cluster
    #[arg(long)]
    pub secure: bool,
    /// Add sample topics, and run producers and consumer groups, so that the web console has something to show. Needs
    /// a new cluster, or one that was created with this flag
    #[arg(long)]
    pub demo: bool,
    /// Set a server.properties key on every node; can be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Store all data in a temporary directory that is deleted on exit
    #[arg(long, conflicts_with = "data_dir")]
    pub ephemeral: bool,
    #[command(flatten)]
    pub supervision: Supervision,
}

#[derive(Debug, Default, ClapArgs)]
pub struct Start {
    /// Path to a Kafka server.properties file
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Data directory; created if missing [default: ./chronik-data]
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<String>,
    /// Address to listen on for Kafka clients [default: 127.0.0.1:9092]
    #[arg(long, value_name = "HOST:PORT", value_parser = host_port)]
    pub listen: Option<String>,
    /// Address of the web console, health checks and metrics [default: 127.0.0.1:9644, or the next free port]
    #[arg(long, value_name = "HOST:PORT")]
    pub http: Option<String>,
    /// ID of this node [default: assigned by the cluster; 1 for a standalone node]
    #[arg(long, value_name = "ID")]
    pub node_id: Option<u16>,
    /// Comma-separated addresses of a cluster's nodes: join that cluster, or form it if all nodes are new. Also accepts
    /// a token from `chronik secure token`, or - to read the token from standard input
    #[arg(long, value_name = "HOST:PORT,...")]
    pub join: Option<String>,
    /// Set a server.properties key, overriding the config file and environment; can be repeated
    #[arg(long = "set", value_name = "KEY=VALUE")]
    pub set: Vec<String>,
    /// Store all data in a temporary directory that is deleted on exit
    #[arg(long, conflicts_with = "data_dir")]
    pub ephemeral: bool,
    /// Allow listeners without authentication on non-loopback addresses. Any host that can connect gets access to the
    /// broker
    #[arg(long)]
    pub insecure: bool,
}

fn host_port(text: &str) -> Result<String, &'static str> {
    HostPort::parse(text).map(|_| text.to_owned()).ok_or("expected HOST:PORT, for example 127.0.0.1:9092")
}

#[cfg(test)]
mod tests {
    use clap::{Arg, CommandFactory};

    use super::*;

    #[test]
    fn argument_definitions_are_valid() {
        Args::command().debug_assert();
    }

    /// If `WRITE_PAGE` is set, as it is by `cargo xtask docs`, this test regenerates the page's tables.
    #[test]
    fn reference_page_matches_the_definitions() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/command-line.md");
        let on_disk = std::fs::read_to_string(path).expect("the page should be readable");
        let mut root = Args::command();
        root.build();
        let commands = format!("| Command | Description | Flags |\n|---|---|---|\n{}", command_rows(&root, ""));
        let mut page = replace_block(&on_disk, "commands", &commands);
        for name in ["start", "up"] {
            let command = root.find_subcommand(name).expect("the command should exist");
            let rows: String = own_flags(command).map(flag_row).collect();
            page = replace_block(&page, name, &format!("| Flag | Description |\n|---|---|\n{rows}"));
        }
        if std::env::var_os("WRITE_PAGE").is_some() {
            std::fs::write(path, page).expect("the page should be writable");
        } else {
            assert!(page == on_disk, "docs/reference/command-line.md is out of date; run `cargo xtask docs`");
        }
    }

    /// Replaces the text between `<!-- NAME: begin -->` and `<!-- NAME: end -->`.
    fn replace_block(page: &str, name: &str, block: &str) -> String {
        let begin = format!("<!-- {name}: begin -->");
        let end = format!("<!-- {name}: end -->");
        let (before, rest) = page.split_once(&begin).expect("the page should have the begin marker");
        let (_, after) = rest.split_once(&end).expect("the page should have the end marker");
        format!("{before}{begin}\n\n{block}\n{end}{after}")
    }

    fn command_rows(parent: &clap::Command, prefix: &str) -> String {
        let mut rows = String::new();
        for command in parent.get_subcommands().filter(|c| !c.is_hide_set() && c.get_name() != "help") {
            let name = format!("{prefix}{}", command.get_name());
            if command.has_subcommands() {
                rows += &command_rows(command, &format!("{name} "));
                continue;
            }
            let usage = command.get_positionals().fold(name, |usage, arg| format!("{usage} {arg}"));
            let about = command.get_about().expect("every command should have a description");
            let flags: Vec<String> =
                own_flags(command).filter_map(Arg::get_long).map(|long| format!("`--{long}`")).collect();
            rows += &format!("| `{usage}` | {about}. | {} |\n", flags.join(", "));
        }
        rows
    }

    /// Returns the flags of `command`, except `--help` and the connection flags that most commands share.
    fn own_flags(command: &clap::Command) -> impl Iterator<Item = &Arg> {
        let flags = command.get_arguments().filter(|arg| arg.get_long().is_some_and(|long| long != "help"));
        flags.filter(|arg| !arg.is_global_set() && !arg.is_hide_set())
    }

    fn flag_row(flag: &Arg) -> String {
        let help = flag.get_help().expect("every flag should have a description");
        let default = flag.get_default_values().first().filter(|_| flag.get_action().takes_values());
        let default = default.map(|value| format!(" [default: {}]", value.to_string_lossy())).unwrap_or_default();
        format!("| `{flag}` | {help}{default} |\n")
    }
}
