//! The connection and output flags shared by the cluster commands, and parsers for common argument types.

use std::path::PathBuf;
use std::time::Duration;

use chronik_client::Client;
use chronik_config::HostPort;
use clap::{Args, Subcommand};

use crate::error::CliError;
use crate::input::BootstrapServers;
use crate::report::Output;
use crate::{profile, settings};

/// The connection and output flags shared by all commands that connect to a cluster.
#[derive(Clone, Debug, Default, Args)]
pub struct CommonArgs {
    /// Connect to these bootstrap servers [default: 127.0.0.1:9092]
    #[arg(short, long, global = true, env = "CHRONIK_BOOTSTRAP", value_name = "HOST:PORT,..")]
    pub bootstrap: Vec<BootstrapServers>,
    /// Read client settings from this Kafka properties file
    #[arg(long, global = true, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
    /// Read client settings from a profile: a path, or NAME for ~/.config/chronik/NAME.properties. Only its owner may
    /// have access to the file
    #[arg(long, global = true, env = "CHRONIK_PROFILE", value_name = "NAME")]
    pub profile: Option<String>,
    /// Print results in this format
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    pub output: Output,
}

// The arguments of a command with subcommands. A doc comment would replace the command's description.
#[derive(Debug, Args)]
pub struct Subcommands<C: Subcommand> {
    #[command(flatten)]
    pub common: CommonArgs,
    #[command(subcommand)]
    pub command: C,
}

impl CommonArgs {
    /// Creates a client from the flags without connecting. `--command-config` takes precedence over `--profile`.
    ///
    /// # Errors
    ///
    /// Returns [`CliError::Usage`] if the properties file or profile cannot be read or contains invalid settings, or if
    /// other users have access to the profile.
    pub fn client(&self) -> Result<Client, CliError> {
        let settings = match (&self.command_config, self.profile.as_deref().filter(|name| !name.is_empty())) {
            (Some(path), _) => settings::load_file(path)?,
            (None, Some(name)) => profile::load(name)?,
            (None, None) => Default::default(),
        };
        let bootstrap: Vec<HostPort> = self.bootstrap.iter().flat_map(|servers| servers.0.clone()).collect();
        settings::build_client(&bootstrap, &settings)
    }
}

/// Parses a `KEY=VALUE` argument.
pub fn parse_key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or_else(|| format!("expected KEY=VALUE, found {text:?}"))?;
    match key.trim() {
        "" => Err(format!("the key is empty in {text:?}: expected KEY=VALUE")),
        key => Ok((key.to_owned(), value.to_owned())),
    }
}

/// Parses a duration such as `500ms`, `10s`, `2m` or `1h`. A number without a unit means seconds.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let invalid = || format!("invalid duration {text:?}: expected a value such as 500ms, 10s or 2m");
    let number: u64 = digits.parse().map_err(|_| invalid())?;
    let ms = match &text[digits.len()..] {
        "ms" => number,
        "" | "s" => number.saturating_mul(1_000),
        "m" => number.saturating_mul(60_000),
        "h" => number.saturating_mul(3_600_000),
        _ => return Err(invalid()),
    };
    Ok(Duration::from_millis(ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations_with_units() {
        for (text, ms) in [("500ms", 500), ("10s", 10_000), ("3", 3_000), ("2m", 120_000), ("1h", 3_600_000)] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)));
        }
        for bad in ["", "s", "1d", "-1s", "1.5s"] {
            assert!(parse_duration(bad).is_err(), "{bad}");
        }
    }
}
