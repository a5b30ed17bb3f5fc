//! Builds the release binaries, and reads from an ELF file what it needs from the system.

use std::path::{Path, PathBuf};
use std::process::Command;

use clap::ValueEnum;

use super::Release;
use super::files::size;
use crate::run::{Failed, output, root, run, target_dir};

/// The minor version of the oldest glibc 2 on which release binaries run. Rust supports no older one.
const OLDEST_GLIBC_MINOR: u32 = 17;
const MAX_BINARY_BYTES: u64 = 30_000_000;

/// A CPU architecture for which Chronik is released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Arch {
    #[value(name = "x86_64")]
    X86_64,
    Aarch64,
}

/// A stripped `chronik` executable.
pub struct Binary {
    pub path: PathBuf,
    pub arch: Arch,
    /// The minor version of the oldest glibc 2 on which the binary runs.
    pub glibc_minor: u32,
    /// Whether the binary loads `libgcc_s`, which is the case unless Zig linked it.
    pub needs_libgcc: bool,
}

impl Arch {
    /// Returns the name that Rust, Python and `uname -m` use.
    pub fn name(self) -> &'static str {
        match self {
            Arch::X86_64 => "x86_64",
            Arch::Aarch64 => "aarch64",
        }
    }

    /// Returns the name that Debian and OCI images use.
    pub fn debian_name(self) -> &'static str {
        match self {
            Arch::X86_64 => "amd64",
            Arch::Aarch64 => "arm64",
        }
    }

    /// Returns the Rust target triple.
    pub fn target(self) -> String {
        format!("{}-unknown-linux-gnu", self.name())
    }

    fn host() -> Result<Self, Failed> {
        let name = std::env::consts::ARCH;
        Arch::from_str(name, false).map_err(|_| Failed(format!("cannot build release files on a {name} machine")))
    }
}

impl Binary {
    /// Copies a binary for this machine to `path`, without its symbols and debug information.
    pub fn stripped_copy(original: &Path, path: &Path) -> Result<Self, Failed> {
        output(Command::new("strip").arg("-o").args([path, original]))?;
        Binary::inspect(path.to_owned(), Arch::host()?)
    }

    fn inspect(path: PathBuf, arch: Arch) -> Result<Self, Failed> {
        let elf = output(Command::new("readelf").args(["--wide", "--dynamic", "--version-info"]).arg(&path))?;
        Ok(Binary { path, arch, glibc_minor: required_glibc_minor(&elf), needs_libgcc: elf.contains("[libgcc_s.so") })
    }

    fn check_release_limits(&self) -> Result<(), Failed> {
        let name = self.path.display();
        let bytes = size(&self.path)?;
        let minor = self.glibc_minor;
        if bytes > MAX_BINARY_BYTES {
            return Err(Failed(format!("{name} has {bytes} bytes, but the limit is {MAX_BINARY_BYTES}")));
        }
        if minor > OLDEST_GLIBC_MINOR {
            return Err(Failed(format!("{name} needs glibc 2.{minor}, but must run on 2.{OLDEST_GLIBC_MINOR}")));
        }
        Ok(())
    }
}

/// Builds the binary for `only`, or for every architecture. Also returns the path of the binary for this machine, which
/// is always built because it generates the man pages.
pub fn build(release: &Release, only: Option<Arch>) -> Result<(PathBuf, Vec<Binary>), Failed> {
    let host = Arch::host()?;
    let is_selected = |arch: Arch| only.is_none_or(|only| only == arch);
    let archs = Arch::value_variants().iter().copied().filter(|arch| is_selected(*arch) || *arch == host);
    archs.clone().try_for_each(require_rust_target)?;
    let mut binaries = Vec::new();
    for arch in archs {
        zigbuild(release, arch)?;
        let binary = Binary::inspect(built_path(arch), arch)?;
        binary.check_release_limits()?;
        binaries.extend(is_selected(arch).then_some(binary));
    }
    Ok((built_path(host), binaries))
}

fn require_rust_target(arch: Arch) -> Result<(), Failed> {
    let target = arch.target();
    let mut rustc = Command::new("rustc");
    let libraries = output(rustc.args(["--print", "target-libdir", "--target", &target]).current_dir(root()))?;
    if !Path::new(libraries.trim()).exists() {
        return Err(Failed(format!(
            "the Rust target {target} is missing; install it with: rustup target add {target}"
        )));
    }
    Ok(())
}

fn zigbuild(release: &Release, arch: Arch) -> Result<(), Failed> {
    let target = format!("{}.2.{OLDEST_GLIBC_MINOR}", arch.target());
    let mut command = Command::new(release.tools.join("cargo-zigbuild"));
    command.args(["zigbuild", "--locked", "--release", "--package", "chronik", "--target", &target]);
    command.arg("--target-dir").arg(target_dir());
    command.current_dir(root()).env("SOURCE_DATE_EPOCH", &release.epoch);
    command.env("REQUIRE_CHRONIK_CONSOLE", "1");
    command.env("CARGO_PROFILE_RELEASE_STRIP", "symbols");
    command.env("CARGO_ZIGBUILD_PYTHON_PATH", release.tools.join("python"));
    // By default, both caches are in the user's home directory.
    let cache = target_dir().join("zig-cache");
    run(command.env("CARGO_ZIGBUILD_CACHE_DIR", &cache).env("ZIG_GLOBAL_CACHE_DIR", &cache))
}

fn built_path(arch: Arch) -> PathBuf {
    target_dir().join(arch.target()).join("release/chronik")
}

/// Returns the highest N of the `GLIBC_2.N` symbol versions in the output of `readelf`, but at least the oldest
/// supported version.
fn required_glibc_minor(elf: &str) -> u32 {
    let minor = |rest: &str| rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok();
    elf.split("GLIBC_2.").skip(1).filter_map(minor).fold(OLDEST_GLIBC_MINOR, u32::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn glibc_versions_are_compared_as_numbers() {
        assert_eq!(required_glibc_minor("Name: GLIBC_2.9  Name: GLIBC_2.34  Name: GLIBC_2.2.5  Name: GCC_4.2.0"), 34);
        assert_eq!(required_glibc_minor("Name: GLIBC_2.3.4"), OLDEST_GLIBC_MINOR);
    }
}
