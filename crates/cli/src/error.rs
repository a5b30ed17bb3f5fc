//! The error type of the commands and its mapping to exit codes.

use std::io;

use chronik_client::{ApiError, ClientError};

/// An error that ends a command. Its message is printed as one line on standard error.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The arguments or client settings are invalid (exit code 2).
    #[error("{0}")]
    Usage(String),
    /// The command failed for the given reason (exit code 1).
    #[error("{0}")]
    Failed(String),
    /// This many items, such as topics or partitions, failed and have already been reported individually (exit code 1).
    #[error("{0} items failed")]
    ItemsFailed(usize),
    /// A request to the cluster failed (exit code 1).
    #[error(transparent)]
    Client(#[from] ClientError),
    /// Reading input or writing output failed (exit code 1).
    #[error("I/O error: {0}")]
    Io(#[from] io::Error),
}

impl From<ApiError> for CliError {
    fn from(error: ApiError) -> Self {
        CliError::Client(error.into())
    }
}

impl CliError {
    /// Returns the process exit code: 2 for a usage error, and 1 otherwise.
    pub fn exit_code(&self) -> u8 {
        match self {
            CliError::Usage(_) => 2,
            _ => 1,
        }
    }

    /// Returns whether the reader of the output pipe has exited, as happens with `| head`.
    pub fn is_closed_pipe(&self) -> bool {
        matches!(self, CliError::Io(e) if e.kind() == io::ErrorKind::BrokenPipe)
    }
}
