//! `cargo xtask setup`, the only command that installs system packages. Other commands report what is missing.

use std::env;
use std::path::Path;
use std::process::Command;

use crate::run::{Failed, output, run};

/// Each Debian package, and a program that it provides. A package is not installed if that program is already in
/// `PATH`, for example from a version manager. Packages without a program are always installed.
const PACKAGES: &[(&str, Option<&str>)] = &[
    // Python clients, and the C++ compiler for librdkafka and libFuzzer.
    ("python3-venv", None),
    ("build-essential", None),
    // Other clients and tools.
    ("kcat", Some("kcat")),
    ("default-jdk-headless", Some("javac")),
    ("maven", Some("mvn")),
    ("nodejs", Some("node")),
    ("npm", Some("npm")),
    ("prometheus", None),
    ("burrow", Some("Burrow")),
    // The browser tests of the console.
    ("chromium", Some("chromium")),
    // The commands of the guides.
    ("curl", Some("curl")),
    ("jq", Some("jq")),
    ("openssl", Some("openssl")),
    // Network partitions and power loss.
    ("iproute2", Some("ip")),
    ("e2fsprogs", None),
    // The disks of the benchmarks.
    ("xfsprogs", None),
    // Building and testing the release files.
    ("binutils", Some("readelf")),
    ("lintian", Some("lintian")),
    ("systemd", Some("systemd-analyze")),
    ("umoci", Some("umoci")),
    ("runc", Some("runc")),
    ("qemu-user-static", Some("qemu-aarch64-static")),
    ("libc6-arm64-cross", None),
];

/// Installs the missing packages with `apt-get`.
pub fn install() -> Result<(), Failed> {
    if !is_in_path("apt-get") {
        let packages: Vec<_> = PACKAGES.iter().map(|(package, _)| *package).collect();
        return Err(Failed(format!(
            "this command needs Debian or Ubuntu. On other systems, install the equivalents of: {}",
            packages.join(" ")
        )));
    }
    let is_missing = |(package, program): &&(&str, Option<&str>)| match program {
        Some(program) => !is_in_path(program),
        None => !is_installed(package),
    };
    let missing: Vec<_> = PACKAGES.iter().filter(is_missing).map(|(package, _)| *package).collect();
    if missing.is_empty() {
        println!("all packages are already installed");
        return Ok(());
    }
    println!("installing {}", missing.join(" "));
    let apt_get = ["DEBIAN_FRONTEND=noninteractive", "apt-get", "--quiet=2"];
    run(as_root()?.args(apt_get).arg("update"))?;
    run(as_root()?.args(apt_get).args(["install", "--yes", "--no-install-recommends"]).args(&missing))?;
    // Debian starts these servers, which listen on all interfaces. The tests start their own.
    for service in ["prometheus", "burrow"] {
        if missing.contains(&service) && Path::new("/run/systemd/system").exists() {
            run(as_root()?.args(["systemctl", "disable", "--now", service]))?;
        }
    }
    Ok(())
}

/// Fails with installation instructions unless `program` is in `PATH`.
pub fn require(program: &str) -> Result<(), Failed> {
    if is_in_path(program) {
        return Ok(());
    }
    let package = PACKAGES.iter().find(|(_, provided)| *provided == Some(program));
    let package = package.map(|(package, _)| format!(", or `sudo apt-get install {package}`")).unwrap_or_default();
    Err(Failed(format!("{program} is required but was not found in PATH. Run `cargo xtask setup`{package}")))
}

/// Returns a command that runs its arguments as root. They may start with environment variables.
fn as_root() -> Result<Command, Failed> {
    let is_root = output(Command::new("id").arg("-u"))?.trim() == "0";
    if !is_root && !is_in_path("sudo") {
        return Err(Failed("installing packages needs root, and sudo was not found: run this command as root".into()));
    }
    Ok(Command::new(if is_root { "env" } else { "sudo" }))
}

fn is_installed(package: &str) -> bool {
    let status = output(Command::new("dpkg-query").args(["--show", "--showformat=${db:Status-Status}", package]));
    status.is_ok_and(|status| status == "installed")
}

fn is_in_path(program: &str) -> bool {
    env::var_os("PATH").is_some_and(|path| env::split_paths(&path).any(|dir| dir.join(program).is_file()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_program_is_reported_with_the_install_command() {
        assert!(require("sh").is_ok());
        let Failed(message) = require("no-such-program").unwrap_err();
        assert!(
            message.starts_with("no-such-program is required") && message.contains("cargo xtask setup"),
            "{message}"
        );
    }
}
