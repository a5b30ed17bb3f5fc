//! `cargo xtask dist`: builds the release files for Linux and tests them. It needs neither root nor a container engine.
//!
//! Every timestamp in the files is the time of the commit, and no file depends on the user or the umask.

mod binary;
mod deb;
mod files;
mod image;
mod licenses;
mod wheel;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use self::binary::{Arch, Binary};
use self::files::{copy, empty_dir, write};
use crate::run::{Failed, output, read, root, target_dir};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const CHECKSUMS: &str = "SHA256SUMS";
const LICENSES: &str = "THIRD-PARTY-LICENSES.txt";

/// The arguments of `cargo xtask dist`.
#[derive(Debug, Default, clap::Args)]
pub struct Options {
    /// Package only this architecture [default: all]
    #[arg(long, value_enum)]
    pub arch: Option<Arch>,
    /// Package this binary, which must run on this machine, instead of building one
    #[arg(long, value_name = "FILE", conflicts_with = "arch")]
    pub binary: Option<PathBuf>,
    /// Directory for the release files [default: target/packages]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Do not install and test the release files
    #[arg(long)]
    pub no_test: bool,
}

/// The inputs that the packages of all architectures share.
struct Release {
    /// The directory that collects the finished files until all of them are built.
    out: PathBuf,
    /// The directory in which the contents of each package are assembled.
    staging: PathBuf,
    /// The `bin` directory of the Python environment that `deploy/requirements.txt` describes.
    tools: PathBuf,
    /// The timestamp of every packaged file, in seconds since the Unix epoch.
    epoch: String,
}

/// Builds the release files, and then tests them unless `--no-test` is given.
pub fn run(options: &Options) -> Result<(), Failed> {
    for program in ["apt-get", "dpkg-deb", "gzip", "npm", "readelf", "strip", "tar"] {
        crate::setup::require(program)?;
    }
    let release = Release::new()?;
    let (host, binaries) = match &options.binary {
        Some(path) => {
            let binary = Binary::stripped_copy(path, &release.staging.join("chronik"))?;
            (binary.path.clone(), vec![binary])
        }
        None => binary::build(&release, options.arch)?,
    };
    release.generate_documentation(&host)?;
    write(&release.out.join(LICENSES), licenses::report()?)?;

    let mut names = vec![LICENSES.to_owned()];
    for binary in &binaries {
        for package in [tarball, deb::build, image::build, wheel::build] {
            let name = package(&release, binary)?;
            println!("built {name}");
            names.push(name);
        }
    }
    write(&release.out.join(CHECKSUMS), output(Command::new("sha256sum").args(names).current_dir(&release.out))?)?;
    let out = options.out.clone().unwrap_or_else(|| target_dir().join("packages"));
    let out = std::path::absolute(&out).map_err(files::failure("resolve", &out))?;
    release.publish(&out)?;
    println!("the release files are in {}", out.display());

    if options.no_test {
        return Ok(());
    }
    crate::run::run(crate::system::pytest(&host)?.arg("system/packages").env("CHRONIK_DIST", out))
}

impl Release {
    fn new() -> Result<Self, Failed> {
        let staging = empty_dir(target_dir().join("dist-staging"))?;
        let epoch = std::env::var("SOURCE_DATE_EPOCH").or_else(|_| {
            output(Command::new("git").args(["log", "-1", "--format=%ct"]).current_dir(root()))
                .map_err(|e| Failed(format!("{e}\nOutside a Git repository, set SOURCE_DATE_EPOCH.")))
        })?;
        Ok(Release {
            out: empty_dir(staging.join("out"))?,
            staging,
            tools: crate::python::environment("dist-tools", &deploy("requirements.txt"))?,
            epoch: epoch.trim().to_owned(),
        })
    }

    /// Copies the finished files to `out`. First deletes the files that the previous run listed in its checksums, so
    /// that they cannot be released by mistake.
    fn publish(&self, out: &Path) -> Result<(), Failed> {
        let checksums = read(&out.join(CHECKSUMS)).unwrap_or_default();
        let names = checksums.lines().filter_map(|line| line.split_once("  ")).map(|(_, name)| name);
        for path in names.filter(|name| name.starts_with("chronik")).map(|name| out.join(name)) {
            if path.exists() {
                fs::remove_file(&path).map_err(files::failure("remove", &path))?;
            }
        }
        copy(&self.out, out)
    }

    /// Runs `chronik` to generate the man pages and shell completions, in the layout of `/usr/share`.
    fn generate_documentation(&self, chronik: &Path) -> Result<(), Failed> {
        let share = self.staging.join("share");
        let man_pages = empty_dir(share.join("man/man1"))?;
        output(Command::new(chronik).arg("man-pages").arg(man_pages))?;
        for (shell, path) in [
            ("bash", "bash-completion/completions/chronik"),
            ("fish", "fish/vendor_completions.d/chronik.fish"),
            ("zsh", "zsh/vendor-completions/_chronik"),
        ] {
            write(&share.join(path), output(Command::new(chronik).args(["completions", shell]))?)?;
        }
        Ok(())
    }

    /// Creates an empty directory for the contents of one package.
    fn stage(&self, package: &str, binary: &Binary) -> Result<PathBuf, Failed> {
        empty_dir(self.staging.join(format!("{package}-{}", binary.arch.name())))
    }

    /// Copies Chronik's license and the third-party licenses into `dir`.
    fn copy_licenses(&self, dir: &Path) -> Result<(), Failed> {
        copy(&root().join("LICENSE"), &dir.join("LICENSE"))?;
        copy(&self.out.join(LICENSES), &dir.join(LICENSES))
    }

    /// Returns a `tar` command that archives files below `dir` reproducibly, as owned by root. The caller adds their
    /// names.
    fn tar(&self, archive: &Path, dir: &Path) -> Command {
        let mut tar = Command::new("tar");
        tar.args(["--create", "--format=gnu", "--sort=name", "--numeric-owner", "--owner=0", "--group=0"]);
        tar.arg(format!("--mtime=@{}", self.epoch)).arg("--file").arg(archive).arg("--directory").arg(dir);
        tar
    }

    /// Returns the time of the release in UTC, in the format that an option of `date` selects.
    fn date(&self, format: &str) -> Result<String, Failed> {
        Ok(output(Command::new("date").args(["--utc", &format!("--date=@{}", self.epoch), format]))?.trim().to_owned())
    }
}

/// Builds the `.tar.gz` archive and returns its file name.
fn tarball(release: &Release, binary: &Binary) -> Result<String, Failed> {
    let stage = release.stage("tarball", binary)?;
    let top = format!("chronik-{VERSION}");
    copy(&binary.path, &stage.join(&top).join("bin/chronik"))?;
    copy(&release.staging.join("share"), &stage.join(&top).join("share"))?;
    release.copy_licenses(&stage.join(&top))?;
    files::normalize_modes(&stage)?;
    let name = format!("{top}-linux-{}.tar.gz", binary.arch.name());
    output(release.tar(&release.out.join(&name), &stage).args(["--gzip", &top]))?;
    Ok(name)
}

/// Returns the path of a file in `deploy/`.
fn deploy(path: &str) -> PathBuf {
    root().join("deploy").join(path)
}
