//! Lists the third-party code in the binary, with the license texts that its authors distribute.

use std::collections::{BTreeMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

use clap::ValueEnum;
use serde::Deserialize;

use super::binary::Arch;
use super::files::{self, failure};
use crate::console;
use crate::run::{Failed, cargo, output, read, target_dir};

const INTRODUCTION: &str = "\
Third-party licenses

The chronik binary contains the Rust crates that are listed below, and the C and assembly code that they bundle. It also
contains the Rust standard library (MIT OR Apache-2.0), and may contain Zig's compiler runtime (MIT) and LLVM's
libunwind (Apache-2.0 WITH LLVM-exception). Its message layouts are generated from the schemas of Apache Kafka,
which The Apache Software Foundation develops and licenses under Apache-2.0.

The binary's web console contains the npm packages at the end of the list.

The license files follow the list. The authors are named for each crate that has no license file.

";
/// The prefixes of the names of files that hold license terms or notices, in lowercase.
const LICENSE_PREFIXES: [&str; 5] = ["copying", "copyright", "licen", "notice", "unlicense"];
/// The dependencies in `console/package.json` that only build the console, and are not part of it.
const NPM_BUILD_TOOLS: [&str; 1] = ["vite"];

/// The output of `cargo metadata`.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    authors: Vec<String>,
    license: Option<String>,
    /// The registry, or `None` for a crate of this workspace.
    source: Option<String>,
    manifest_path: PathBuf,
}

/// A `package.json` file.
#[derive(Deserialize)]
struct NpmManifest {
    #[serde(default)]
    version: String,
    license: Option<String>,
    #[serde(default)]
    dependencies: BTreeMap<String, String>,
}

/// Returns the text of the license list, which covers all architectures.
pub fn report() -> Result<String, Failed> {
    let mut report = INTRODUCTION.to_owned();
    // Many crates have identical license files, so each text appears once, below the names of all its files.
    let mut names_by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for package in linked_packages()?.into_iter().chain(bundled_npm_packages()?) {
        let id = format!("{} {}", package.name, package.version);
        let license = package.license.ok_or_else(|| Failed(format!("the package {id} does not declare a license")))?;
        report += &format!("{id}: {license}\n");
        let dir = package.manifest_path.parent().unwrap_or(&package.manifest_path);
        let paths: Vec<_> = files::list(dir)?.into_iter().filter(|path| is_license_file(path)).collect();
        if paths.is_empty() && !package.authors.is_empty() {
            report += &format!("    Authors: {}\n", package.authors.join(", "));
        }
        for path in paths {
            let text = String::from_utf8_lossy(&fs::read(&path).map_err(failure("read", &path))?).replace('\r', "");
            let name = format!("{id}: {}", path.strip_prefix(dir).unwrap_or(&path).display());
            names_by_text.entry(text.trim_matches('\n').to_owned()).or_default().push(name);
        }
    }
    let mut sections: Vec<_> = names_by_text.into_iter().map(|(text, names)| (names.join("\n"), text)).collect();
    sections.sort();
    let rule = "=".repeat(120);
    report.extend(sections.iter().map(|(names, text)| format!("\n{rule}\n{names}\n{rule}\n\n{text}\n")));
    Ok(report)
}

/// Returns the third-party crates that are linked into the binary, sorted by name.
fn linked_packages() -> Result<Vec<Package>, Failed> {
    // `cargo metadata` alone would include the dependencies that only other workspace members enable.
    let mut tree = cargo(&["tree", "--locked", "--package=chronik", "--edges=normal,no-proc-macro", "--prefix=none"]);
    let mut metadata = cargo(&["metadata", "--locked", "--format-version=1"]);
    for arch in Arch::value_variants() {
        tree.args(["--target", &arch.target()]);
        metadata.args(["--filter-platform", &arch.target()]);
    }
    let tree = output(tree.arg("--color=never"))?;
    let linked: HashSet<_> = tree.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    let Metadata { mut packages } = serde_json::from_str(&output(&mut metadata)?)
        .map_err(|e| Failed(format!("cannot parse the output of cargo metadata: {e}")))?;
    packages.retain(|p| p.source.is_some() && linked.contains(format!("{} v{}", p.name, p.version).as_str()));
    packages.sort_by(|a, b| (&a.name, &a.version).cmp(&(&b.name, &b.version)));
    Ok(packages)
}

/// Returns the npm packages whose code is in the console, with their own dependencies, sorted by name.
fn bundled_npm_packages() -> Result<Vec<Package>, Failed> {
    let dir = files::empty_dir(target_dir().join("console-licenses"))?;
    for name in [".npmrc", "package.json", "package-lock.json"] {
        files::copy(&console::project().join(name), &dir.join(name))?;
    }
    output(console::npm(console::INSTALL).args(["--omit=dev", "--omit=optional"]).current_dir(&dir))?;
    let parse = |path: &Path| {
        let manifest = serde_json::from_str::<NpmManifest>(&read(path)?);
        manifest.map_err(|e| Failed(format!("cannot parse {}: {e}", path.display())))
    };
    let direct = parse(&dir.join("package.json"))?.dependencies.into_keys();
    let mut pending: Vec<_> = direct.filter(|name| !NPM_BUILD_TOOLS.contains(&name.as_str())).collect();
    let mut packages = BTreeMap::new();
    while let Some(name) = pending.pop() {
        let manifest_path = dir.join("node_modules").join(&name).join("package.json");
        let NpmManifest { version, license, dependencies } = parse(&manifest_path)?;
        let source = Some("npm".to_owned());
        let package =
            Package { name: format!("{name} (npm)"), version, authors: Vec::new(), license, source, manifest_path };
        packages.insert(name, package);
        pending.extend(dependencies.into_keys().filter(|name| !packages.contains_key(name)));
    }
    Ok(packages.into_values().collect())
}

fn is_license_file(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
    LICENSE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) && !name.ends_with(".rs")
}
