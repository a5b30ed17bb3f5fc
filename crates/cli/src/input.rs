//! Reads the input that both flags and client settings refer to: small text files and lists of bootstrap servers.

use std::io;
use std::path::Path;
use std::str::FromStr;

use chronik_client::{InvalidHostPort, parse_bootstrap_server};
use chronik_config::HostPort;
use chronik_env::real;

use crate::error::CliError;

/// The maximum size in bytes of an input file, such as a properties file.
const MAX_INPUT_FILE_BYTES: u64 = 1 << 20;

/// A comma-separated list of bootstrap servers. An empty string, such as an empty environment variable, parses as an
/// empty list.
#[derive(Clone, Debug)]
pub struct BootstrapServers(pub Vec<HostPort>);

impl FromStr for BootstrapServers {
    type Err = InvalidHostPort;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let addresses = text.split(',').filter(|address| !address.trim().is_empty());
        addresses.map(parse_bootstrap_server).collect::<Result<_, _>>().map(BootstrapServers)
    }
}

/// Reads up to 1 MiB of UTF-8 text from a file or pipe.
pub fn read_text(path: &Path) -> Result<String, CliError> {
    read_text_up_to(path, MAX_INPUT_FILE_BYTES)
}

/// Reads up to `max_bytes` of UTF-8 text from a file or pipe.
pub fn read_text_up_to(path: &Path, max_bytes: u64) -> Result<String, CliError> {
    let text = real::read_to_end(path, max_bytes).and_then(|b| String::from_utf8(b).map_err(io::Error::other));
    text.map_err(|e| CliError::Usage(format!("cannot read {}: {e}", path.display())))
}
