//! Builds the TypeScript project in `console/`, and writes the list of its files for `src/lib.rs` to embed.
//!
//! If that fails, for example because Node.js is missing, the crate embeds `src/missing.html` instead, so that the
//! broker still builds. The source tree is never written to.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs, io};

/// If this variable is set, a console that cannot be built is an error.
const REQUIRE_VARIABLE: &str = "REQUIRE_CHRONIK_CONSOLE";
/// The oldest major version of Node.js that Vite supports.
const MIN_NODE_VERSION: u32 = 18;
/// The files and directories in `console/` that the build reads.
const SOURCES: [&str; 7] =
    [".npmrc", "index.html", "package-lock.json", "package.json", "src", "tsconfig.json", "vite.config.ts"];

fn main() -> io::Result<()> {
    let path_in = |variable| env::var_os(variable).map(PathBuf::from).ok_or_else(|| io::Error::other(variable));
    let package = path_in("CARGO_MANIFEST_DIR")?;
    let out = path_in("OUT_DIR")?;
    println!("cargo::rerun-if-env-changed={REQUIRE_VARIABLE}");
    for source in SOURCES {
        println!("cargo::rerun-if-changed=../../console/{source}");
    }
    let files = build(&package.join("../../console"), &out).unwrap_or_else(|error| {
        report(&error);
        vec![file_entry("/index.html", &package.join("src/missing.html"))]
    });
    fs::write(out.join("files.rs"), format!("&[{}]", files.join(",\n")))
}

/// Builds the console into `out`, and returns a Rust expression for each of its files.
fn build(project: &Path, out: &Path) -> io::Result<Vec<String>> {
    check_node_version()?;
    // `out` is `PROFILE/build/PACKAGE-HASH/out`. Builds, checks and lints have different hashes, so they share a
    // directory next to those, in which the npm packages are installed once.
    let work = out.ancestors().nth(2).unwrap_or(out).join("chronik-console-npm");
    fs::create_dir_all(&work)?;
    let lock = fs::File::create(work.join("lock"))?;
    lock.lock()?;
    for source in SOURCES {
        replace(&project.join(source), &work.join(source))?;
    }
    let wanted = fs::read(work.join("package-lock.json"))?;
    let installed = work.join("node_modules/installed-lock.json");
    if fs::read(&installed).ok().as_ref() != Some(&wanted) {
        let flags = ["--omit=dev", "--ignore-scripts", "--prefer-offline", "--loglevel=error"];
        // By default, npm waits for 15 minutes if a firewall drops its packets.
        let limits = ["--fetch-retries=1", "--fetch-timeout=30000"];
        run(Command::new("npm").arg("ci").args(flags).args(limits).current_dir(&work))?;
        fs::write(&installed, wanted)?;
    }
    let dist = out.join("dist");
    let vite = ["node_modules/vite/bin/vite.js", "build", "--emptyOutDir", "--outDir"];
    run(Command::new("node").args(vite).arg(&dist).env("NODE_ENV", "production").current_dir(&work))?;

    let mut files = vec![file_entry("/index.html", &dist.join("index.html"))];
    for entry in fs::read_dir(dist.join("assets"))? {
        let entry = entry?;
        if entry.path().extension().is_none_or(|extension| extension != "gz") {
            files.push(file_entry(&format!("/assets/{}", entry.file_name().display()), &entry.path()));
        }
    }
    // The order of a directory's entries varies, and release builds must be reproducible.
    files.sort();
    Ok(files)
}

fn check_node_version() -> io::Result<()> {
    let version = run(Command::new("node").arg("--version"))?;
    let major = version.trim_start_matches('v').split('.').next().and_then(|major| major.parse::<u32>().ok());
    match major {
        Some(MIN_NODE_VERSION..) => Ok(()),
        _ => Err(io::Error::other(format!("Node.js {} is too old", version.trim()))),
    }
}

/// Reports that the console is missing, and makes Cargo try again when a program is installed.
fn report(error: &io::Error) {
    let level = if env::var_os(REQUIRE_VARIABLE).is_some() { "error" } else { "warning" };
    let message = format!(
        "the web console was not built: {error}\nThe console needs Node.js {MIN_NODE_VERSION} or later, npm, and access \
         to the npm registry. Set {REQUIRE_VARIABLE}=1 to try again and fail if it cannot be built."
    );
    message.lines().for_each(|line| println!("cargo::{level}={line}"));
    // Watching a missing `node` would rebuild the broker every time, so Cargo watches the directories in which it can
    // appear. Cargo scans them recursively, which is too slow for some other entries of PATH, such as those of WSL.
    println!("cargo::rerun-if-env-changed=PATH");
    for dir in env::split_paths(&env::var_os("PATH").unwrap_or_default()) {
        if dir.is_absolute() && dir.ends_with("bin") && dir.is_dir() {
            println!("cargo::rerun-if-changed={}", dir.display());
        }
    }
}

/// Returns the expression for a `File` that is served at `url`.
fn file_entry(url: &str, path: &Path) -> String {
    let compressed = path.with_added_extension("gz");
    let gzip = if compressed.exists() { format!("Some(include_bytes!({compressed:?}))") } else { "None".to_owned() };
    format!("File {{ path: {url:?}, plain: include_bytes!({path:?}), gzip: {gzip} }}")
}

/// Makes `to` a copy of the file or directory `from`.
fn replace(from: &Path, to: &Path) -> io::Result<()> {
    if !from.is_dir() {
        // Unlike `fs::copy`, this does not make the copy read-only if the source tree is.
        let contents = fs::read(from).map_err(|e| io::Error::other(format!("cannot read {}: {e}", from.display())))?;
        return fs::write(to, contents);
    }
    if to.exists() {
        fs::remove_dir_all(to)?;
    }
    fs::create_dir(to)?;
    fs::read_dir(from)?
        .try_for_each(|entry| entry.and_then(|entry| replace(&entry.path(), &to.join(entry.file_name()))))
}

/// Runs a command, and returns its standard output.
fn run(command: &mut Command) -> io::Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.stdin(Stdio::null()).output();
    let output = output.map_err(|error| io::Error::other(format!("cannot run {program}: {error}")))?;
    if !output.status.success() {
        let errors = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(format!("{program} failed ({}):\n{}", output.status, errors.trim())));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
