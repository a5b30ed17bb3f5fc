//! Assembles the image's base system by extracting Debian packages from this machine's APT sources. No program of the
//! image runs, so this works for any architecture and without root.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::dist::binary::Arch;
use crate::dist::files::{self, write};
use crate::run::{Failed, output, read};

/// The packages that the binary, the entry point and the startup scripts of Testcontainers need. APT adds their
/// dependencies.
const PACKAGES: [&str; 8] = ["base-files", "bash", "coreutils", "dash", "grep", "libgcc-s1", "mawk", "sed"];
/// The files that are deleted after extraction, as shell patterns. Each package's copyright file is kept.
const UNUSED_FILES: &str = "usr/share/info usr/share/lintian usr/share/locale usr/share/man usr/lib/*/gconv";

/// Fills the directory `root` with the base system. APT keeps its state in the directory `state`.
pub fn extract(arch: Arch, state: &Path, root: &Path) -> Result<(), Failed> {
    let mut status = String::new();
    for package in download(arch, state)? {
        output(Command::new("dpkg-deb").arg("--extract").arg(&package).arg(root))?;
        let fields = output(Command::new("dpkg-deb").arg("--field").arg(&package))?;
        status += &format!("{fields}Status: install ok installed\n\n");
    }
    // Vulnerability scanners read the package versions from this file.
    write(&root.join("var/lib/dpkg/status"), status)?;

    // The packages' maintainer scripts would create these two files.
    let certificates = files::list(&root.join("usr/share/ca-certificates"))?;
    let bundle = certificates.iter().map(|path| Ok(read(path)? + "\n")).collect::<Result<String, Failed>>()?;
    write(&root.join("etc/ssl/certs/ca-certificates.crt"), bundle)?;
    files::symlink("mawk", &root.join("usr/bin/awk"))?;

    let prune = format!("rm -rf {UNUSED_FILES} && find usr/share/doc -type f ! -name copyright -delete");
    output(Command::new("sh").args(["-c", &prune]).current_dir(root))?;
    files::normalize_modes(root)
}

/// Downloads the packages and returns their paths.
fn download(arch: Arch, state: &Path) -> Result<Vec<PathBuf>, Failed> {
    let config = state.join("apt.conf");
    let archives = state.join("archives");
    let dir = state.display();
    let arch = arch.debian_name();
    // The machine's update hooks are cleared, because they would change the machine's own caches.
    let settings = format!(
        r#"#clear APT::Update;
        #clear APT::Architectures;
        APT::Architecture "{arch}";
        APT::Architectures {{ "{arch}"; }};
        APT::Install-Recommends "false";
        Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
        Acquire::Languages "none";
        Acquire::Retries "3";
        Dir::Cache "{dir}";
        Dir::Cache::archives "archives";
        Dir::Cache::pkgcache "pkgcache.bin";
        Dir::State "{dir}";
        Dir::State::status "{dir}/status";
        "#
    );
    write(&config, settings)?;
    write(&state.join("status"), "")?;
    files::create_dir(&state.join("lists/partial"))?;
    files::create_dir(&archives.join("partial"))?;

    let apt_get = |arguments: &[&str]| {
        output(Command::new("apt-get").arg("--config-file").arg(&config).args(arguments).current_dir(&archives))
    };
    apt_get(&["update"])?;
    apt_get(&[&["install", "--download-only", "--yes"][..], &PACKAGES].concat())?;
    // This package's dependencies are left out, because only its maintainer scripts use them.
    apt_get(&["download", "ca-certificates"])?;
    let mut packages = files::list(&archives)?;
    packages.retain(|path| path.extension().is_some_and(|extension| extension == "deb"));
    Ok(packages)
}
