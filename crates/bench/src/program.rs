//! Runs a client program that is controlled with lines of text. `tests/clients/README.md` describes the modes.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdin, Command, Stdio};
use std::str::FromStr;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use crate::client::Fields;
use crate::process::{ChildGuard, ToolError};

/// A named client command, parsed from `NAME=PROGRAM ARGUMENT...`. Arguments are separated by whitespace.
#[derive(Clone, Debug)]
pub struct ClientProgram {
    pub name: String,
    argv: Vec<String>,
}

/// A running client program. Dropping this value kills it.
pub struct RunningProgram {
    name: String,
    _process: ChildGuard,
    input: ChildStdin,
    /// The lines of the program's stdout, each with the time at which it was read.
    lines: Receiver<(String, Instant)>,
}

impl FromStr for ClientProgram {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (name, command) = text.split_once('=').ok_or("expected NAME=PROGRAM ARGUMENT...")?;
        let argv: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
        if argv.is_empty() {
            return Err(format!("no program is specified for client {name}"));
        }
        Ok(ClientProgram { name: name.to_owned(), argv })
    }
}

impl ClientProgram {
    pub fn new(name: &str, program: &Path) -> Self {
        Self { name: name.to_owned(), argv: vec![program.display().to_string()] }
    }

    /// Adds `arguments` that precede those of every start.
    pub fn with_arguments(mut self, arguments: &[&str]) -> Self {
        self.argv.extend(arguments.iter().copied().map(str::to_owned));
        self
    }

    /// Starts the program with additional `arguments`.
    ///
    /// # Errors
    /// Fails if the process cannot be spawned.
    pub fn start(&self, arguments: &[&str]) -> Result<RunningProgram, ToolError> {
        let mut command = Command::new("setpriv");
        command.args(["--pdeathsig", "KILL", "--"]).args(&self.argv).args(arguments);
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut child = child.map_err(|source| ToolError::Spawn { program: self.name.clone(), source })?;
        let (input, output) = child.stdin.take().zip(child.stdout.take()).expect("stdin and stdout are piped");
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            BufReader::new(output)
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send((line, Instant::now())))
        });
        Ok(RunningProgram { name: self.name.clone(), _process: ChildGuard::new(child), input, lines })
    }
}

impl RunningProgram {
    /// Writes one line to the program's stdin.
    ///
    /// # Errors
    /// Fails if the program has exited.
    pub fn send(&mut self, line: &str) -> Result<(), ToolError> {
        writeln!(self.input, "{line}").map_err(|source| ToolError::Spawn { program: self.name.clone(), source })
    }

    /// Waits for a line that starts with `text`, and returns its fields and the time at which it was read.
    ///
    /// # Errors
    /// Fails if the program exits or `timeout` expires first.
    pub fn wait_for(&self, text: &str, timeout: Duration) -> Result<(Fields, Instant), ToolError> {
        let deadline = Instant::now() + timeout;
        let output = loop {
            match self.lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok((line, at)) if line.starts_with(text) => return Ok((Fields::parse(&self.name, line), at)),
                Ok(_) => {}
                Err(RecvTimeoutError::Timeout) => break format!("it did not print `{text}` within {timeout:?}"),
                Err(RecvTimeoutError::Disconnected) => break format!("it exited before it printed `{text}`"),
            }
        };
        Err(ToolError::Failed { program: self.name.clone(), output })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_client_name_and_command() {
        let client: ClientProgram = "java=java -cp a:b Main".parse().expect("the argument is valid");
        assert_eq!((client.name.as_str(), client.argv.len()), ("java", 4));
        assert!("java".parse::<ClientProgram>().is_err());
        assert!("java= ".parse::<ClientProgram>().is_err());
    }
}
