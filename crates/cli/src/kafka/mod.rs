//! Drop-in replacements for Apache Kafka's command-line tools, selected by the name under which the binary is invoked.
//!
//! They accept the same flags and print the same output, so existing scripts keep working. One difference is
//! deliberate: every failure exits with 1, even if Kafka's tool exits with 0. An unsupported flag is accepted and
//! ignored only if that does not change the result.

mod acls;
mod broker_api_versions;
mod configs;
mod consumer;
mod delete_records;
mod errors;
mod get_offsets;
mod groups;
mod leader_election;
mod log_dirs;
mod metadata_quorum;
mod producer;
mod reassign_partitions;
mod topics;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use chronik_client::{Client, parse_bootstrap_server};
use chronik_config::HostPort;
use clap::Args as ClapArgs;
use regex::Regex;

use crate::error::CliError;
use crate::settings::{self, Settings};

// The connection flags of every tool. This is not a doc comment because clap would show it as each tool's description.
#[derive(Debug, ClapArgs)]
struct ConnectionArgs {
    /// Connect to these bootstrap servers
    #[arg(long = "bootstrap-server", value_name = "HOST:PORT,..", required = true, value_delimiter = ',', value_parser = parse_bootstrap_server)]
    bootstrap: Vec<HostPort>,
    /// Read client settings from this properties file
    #[arg(long = "command-config", value_name = "FILE", aliases = ["producer.config", "consumer.config"])]
    command_config: Option<PathBuf>,
}

impl ConnectionArgs {
    /// Returns the client settings from `--command-config`, overridden by the properties in `flags`.
    fn settings(&self, flags: &[(String, String)]) -> Result<Settings, CliError> {
        let mut settings = self.command_config.as_deref().map(settings::load_file).transpose()?.unwrap_or_default();
        settings.extend(flags.iter().cloned());
        Ok(settings)
    }

    fn client_with(&self, settings: &Settings) -> Result<Client, CliError> {
        settings::build_client(&self.bootstrap, settings)
    }

    fn client(&self) -> Result<Client, CliError> {
        self.client_with(&self.settings(&[])?)
    }
}

/// Fails if any of the unsupported `keys` has a non-empty value. Unlike tuning settings, these change the client's
/// behavior and cannot safely be ignored.
fn reject_unsupported(settings: &Settings, keys: &[&str]) -> Result<(), CliError> {
    match keys.iter().find(|key| settings.get(**key).is_some_and(|value| !value.is_empty())) {
        Some(key) => {
            Err(CliError::Failed(format!("The setting {key} is not supported by Chronik's version of this tool")))
        }
        None => Ok(()),
    }
}

/// Returns the Kafka tool name in a program path, without any `.sh` suffix, or `None` if the file name does not start
/// with `kafka-`.
fn tool_name(program: &Path) -> Option<&str> {
    let name = program.file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    name.starts_with("kafka-").then_some(name)
}

/// Runs the Kafka tool named by `args[0]` and returns its exit code. Returns `None` if the program name does not start
/// with `kafka-`.
pub fn run(args: &[OsString]) -> Option<u8> {
    let tool = tool_name(Path::new(args.first()?))?;
    Some(match tool {
        "kafka-topics" => run_tool(args, topics::run),
        "kafka-console-producer" => run_tool(args, producer::run),
        "kafka-console-consumer" => run_tool(args, consumer::run),
        "kafka-consumer-groups" => run_tool(args, groups::run),
        "kafka-broker-api-versions" => run_tool(args, broker_api_versions::run),
        "kafka-reassign-partitions" => run_tool(args, reassign_partitions::run),
        "kafka-configs" => run_tool(args, configs::run),
        "kafka-leader-election" => run_tool(args, leader_election::run),
        "kafka-log-dirs" => run_tool(args, log_dirs::run),
        "kafka-metadata-quorum" => run_tool(args, metadata_quorum::run),
        "kafka-acls" => run_tool(args, acls::run),
        "kafka-get-offsets" => run_tool(args, get_offsets::run),
        "kafka-delete-records" => run_tool(args, delete_records::run),
        other => {
            eprintln!("chronik: {other} is not one of the Kafka tools that Chronik implements");
            2
        }
    })
}

/// Parses a tool's arguments. Like Kafka's parser, accepts any unambiguous prefix of a flag.
fn parse<A: ClapArgs>(args: &[OsString]) -> Result<A, clap::Error> {
    let name = args.first().and_then(|program| tool_name(Path::new(program))).unwrap_or("kafka").to_owned();
    let version = env!("CARGO_PKG_VERSION");
    let command = clap::Command::new("kafka").bin_name(name).infer_long_args(true).version(version);
    A::augment_args(command).try_get_matches_from(args).and_then(|matches| A::from_arg_matches(&matches))
}

fn run_tool<A: ClapArgs, F: Future<Output = Result<(), CliError>>>(args: &[OsString], tool: fn(A) -> F) -> u8 {
    let parsed = match parse::<A>(args) {
        Ok(parsed) => parsed,
        Err(e) => {
            // Printing fails if the output pipe is closed, which is ignored. As with Kafka's tools, a usage error exits
            // with 1.
            let _ = e.print();
            return u8::from(e.use_stderr());
        }
    };
    match crate::block_on(tool(parsed)) {
        Ok(()) => 0,
        Err(failure) if failure.is_closed_pipe() => 0,
        Err(CliError::ItemsFailed(_)) => 1,
        Err(failure) => {
            eprintln!("{failure}");
            1
        }
    }
}

/// Compiles a comma-separated list of regular expressions into a filter that matches whole topic names.
fn topic_filter(text: &str) -> Result<Regex, CliError> {
    let alternatives = text.trim().trim_matches(['"', '\'']).replace(',', "|").replace(' ', "");
    Regex::new(&format!("^(?:{alternatives})$"))
        .map_err(|e| CliError::Failed(format!("{text} is an invalid regex: {e}")))
}

/// Parses `KEY=VALUE`. A bare `KEY` has an empty value.
fn parse_property(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').unwrap_or((text, ""));
    if key.is_empty() {
        Err(format!("the key is empty in {text:?}: expected KEY=VALUE"))
    } else {
        Ok((key.to_owned(), value.to_owned()))
    }
}

fn is_true(text: &str) -> bool {
    text.trim().eq_ignore_ascii_case("true")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tool_is_selected_by_program_name() {
        assert_eq!(tool_name(Path::new("/usr/bin/kafka-topics.sh")), Some("kafka-topics"));
        assert_eq!(tool_name(Path::new("kafka-configs")), Some("kafka-configs"));
        assert_eq!(tool_name(Path::new("/usr/bin/chronik")), None);
        assert_eq!(run(&["/x/chronik".into()]), None);
        assert_eq!(run(&["/x/kafka-streams-groups.sh".into()]), Some(2));
    }

    #[test]
    fn topic_filter_matches_whole_names() {
        let filter = topic_filter("a.*,b").expect("the regex should compile");
        assert!(filter.is_match("abc") && filter.is_match("b") && !filter.is_match("xa") && !filter.is_match("bb"));
        assert!(topic_filter("(").is_err());
    }
}
