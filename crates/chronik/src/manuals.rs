//! Generates shell completions and man pages from the definition of the command line.

use std::io::{self, ErrorKind, Write};
use std::path::Path;

use clap::CommandFactory;
use clap_complete::Shell;

use crate::args::Args;
use crate::exit::Failure;

/// Prints the completion script for `shell`.
pub fn print_completions(shell: Shell) -> Result<(), Failure> {
    // The generator panics if a write fails, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Args::command(), "chronik", &mut script);
    match io::stdout().write_all(&script) {
        Err(e) if e.kind() != ErrorKind::BrokenPipe => Err(Failure::Fatal(format!("cannot print the script: {e}"))),
        _ => Ok(()),
    }
}

/// Writes `chronik.1`, `chronik-start.1` and so on into `dir`.
pub fn write_man_pages(dir: &Path) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(Args::command(), dir));
    written.map_err(|e| Failure::Fatal(format!("cannot write the man pages to {}: {e}", dir.display())))
}
