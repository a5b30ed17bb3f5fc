//! The `chronik` binary: parses the command line, dispatches to a subcommand and maps failures to exit codes. The
//! broker and the admin commands are implemented in the library crates.

mod args;
mod banner;
mod config_show;
mod demo;
mod ephemeral;
mod exit;
mod host;
mod logging;
mod manuals;
mod memory_limit;
mod port_owner;
mod process_lookup;
mod ready;
mod recover;
mod secure;
mod settings;
mod start;
mod up;

use std::process::ExitCode;

use clap::Parser;

use crate::args::{ClusterCommand, ConfigCommand};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    chronik_env::real::disable_huge_pages();
    let argv: Vec<_> = std::env::args_os().collect();
    if let Some(code) = chronik_cli::kafka::run(&argv) {
        return ExitCode::from(code);
    }
    let args = args::Args::parse_from(argv);
    let result = match args.command {
        Some(args::Command::Start(run)) => start::run(&run),
        Some(args::Command::Up(up)) => up::run(&up),
        Some(args::Command::Config(config)) => match config.command {
            ConfigCommand::Remote(command) => return ExitCode::from(chronik_cli::run_config(&config.common, command)),
            ConfigCommand::Show(show) => match config_show::report(&show) {
                Ok(report) => return ExitCode::from(chronik_cli::print(report, config.common.output)),
                Err(failure) => Err(failure),
            },
        },
        Some(args::Command::Cluster(cluster)) => match cluster.command {
            ClusterCommand::Remote(command) => {
                return ExitCode::from(chronik_cli::run_cluster(&cluster.common, command));
            }
            ClusterCommand::Recover(recover) => recover::run(&recover, cluster.common.output),
        },
        Some(args::Command::Secure(secure)) => secure::run(&secure.command),
        Some(args::Command::Tool(command)) => return ExitCode::from(chronik_cli::run(command)),
        Some(args::Command::Completions { shell }) => manuals::print_completions(shell),
        Some(args::Command::ManPages { dir }) => manuals::write_man_pages(&dir),
        None => start::run(&args.run),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("chronik: {failure}");
            ExitCode::from(failure.code())
        }
    }
}
