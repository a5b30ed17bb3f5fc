//! Fatal errors of the process, each with a message for the operator and an exit code. Codes 70, 74 and 78 follow
//! `sysexits.h`.

use std::fmt;

/// The exit code of a node after a panic, such as a failed assertion.
pub const INTERNAL_ERROR_CODE: i32 = 70;

/// An error that makes the process exit with a nonzero code.
#[derive(Debug)]
pub enum Failure {
    /// The command line is invalid (exit code 2).
    Usage(String),
    /// The configuration is invalid (exit code 78).
    Config(String),
    /// The data directory is locked, corrupt, full or in a newer format (exit code 74).
    Storage(String),
    /// Any other error (exit code 1).
    Fatal(String),
}

impl Failure {
    pub fn code(&self) -> u8 {
        match self {
            Failure::Fatal(_) => 1,
            Failure::Usage(_) => 2,
            Failure::Storage(_) => 74,
            Failure::Config(_) => 78,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Usage(text) | Failure::Config(text) | Failure::Storage(text) | Failure::Fatal(text) => {
                f.write_str(text)
            }
        }
    }
}
