//! Checks the project's structural rules: crate dependencies, module layering, banned calls, file sizes, comment
//! width, unused settings, generated documentation and Markdown links.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use crate::docs;
use crate::run::{Failed, files_with_extension, read, root};

/// The Chronik crates that each crate may depend on (see ARCHITECTURE.md). Development crates are exempt.
const ALLOWED_DEPENDENCIES: &[(&str, &[&str])] = &[
    ("env", &[]),
    ("protocol", &[]),
    ("config", &["security"]),
    ("replication", &["protocol"]),
    ("raft", &["protocol"]),
    ("coordinator", &["metadata", "protocol"]),
    ("security", &[]),
    ("metadata", &["protocol", "security"]),
    ("storage", &["env", "protocol"]),
    ("tls", &["config", "env"]),
    ("client", &["config", "env", "protocol", "security", "tls"]),
    ("metadata-log", &["raft", "coordinator", "env", "protocol", "metadata", "storage"]),
    (
        "broker",
        &[
            "config",
            "coordinator",
            "env",
            "protocol",
            "metadata",
            "replication",
            "security",
            "storage",
            "metadata-log",
            "tls",
        ],
    ),
    ("admin", &["client", "config", "env", "metadata", "protocol"]),
    ("http-api", &["broker", "client", "config", "env", "metadata", "protocol", "security", "admin"]),
    ("console", &[]),
    ("cli", &["client", "config", "env", "metadata", "protocol", "security", "storage", "admin"]),
    ("chronik", &["http-api", "broker", "cli", "config", "console", "env", "tls"]),
];
/// Development crates, which are not part of the released binary.
const DEVELOPMENT: &[&str] = &["bench", "sim", "xtask"];
/// Crates that must not use I/O, clocks, randomness or tasks. They may not depend on any crate in `IMPURE`.
const PURE: &[&str] = &["protocol", "config", "raft", "metadata", "coordinator", "replication", "security"];
const IMPURE: &[&str] = &["tokio", "rand", "getrandom", "rustix", "socket2", "axum", "tracing-subscriber"];
/// Direct uses of clocks, threads and other OS facilities, which are banned in production code. It must go through the
/// `env` crate, so that the simulator can replace them.
const BANNED: &[&str] = &[
    "Instant::now",
    "SystemTime::now",
    "thread::spawn",
    "thread::sleep",
    "spawn_blocking",
    "std::fs::",
    "tokio::fs",
    "File::open",
    "File::create",
    "TcpListener::bind",
    "TcpStream::connect",
    "thread_rng",
    "rand::random",
    "Uuid::new_v4",
    "RandomState::new",
    "std::env::var",
];
/// The crate that builds the `chronik` binary. It may call the OS directly, because it reads files and environment
/// variables before the I/O abstraction `Env` exists.
const COMPOSITION_ROOT: &str = "chronik";
/// The only file of the broker that may match on the API of a request, because it runs before dispatch. Any other rule
/// for an API belongs in its definition (`docs/decisions/protocol.md`).
const SASL_EXCHANGE: &str = "crates/broker/src/network/authentication/sasl.rs";
/// The broker modules that only group other modules, which are layered in turn.
const MODULE_GROUPS: &[&str] = &["server", "kafka", "cluster", "access", "limits", "context"];
const MAX_LINES: usize = 800;
/// The `max_width` of `rustfmt.toml`, which rustfmt does not apply to comments.
const MAX_COMMENT_WIDTH: usize = 120;
/// Files in the `config` crate whose public fields are resolved settings. Production code must read each field.
const RESOLVED_CONFIG_FILES: &[&str] = &["broker_config.rs", "topic_config.rs", "groups_config.rs"];

pub fn run() -> Result<(), Failed> {
    let mut problems = Vec::new();
    check_dependencies(&mut problems)?;
    check_toolchain(&mut problems)?;
    check_module_layers(&mut problems)?;
    let files = files_with_extension(&root().join("crates"), "rs")?;
    for file in &files {
        check_file(file, &mut problems)?;
    }
    check_unused_settings(&files, &mut problems)?;
    check_comment_width(&mut problems)?;
    problems.extend(docs::problems()?);
    if problems.is_empty() {
        println!("tidy: all checks passed");
        return Ok(());
    }
    Err(Failed(format!("found {} problems:\n  {}", problems.len(), problems.join("\n  "))))
}

fn check_dependencies(problems: &mut Vec<String>) -> Result<(), Failed> {
    let allowed: BTreeMap<_, _> = ALLOWED_DEPENDENCIES.iter().copied().collect();
    let crates = fs::read_dir(root().join("crates")).map_err(|e| Failed(format!("cannot list the crates: {e}")))?;
    for entry in crates.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if DEVELOPMENT.contains(&name.as_str()) {
            continue;
        }
        let Some(allowed) = allowed.get(name.as_str()) else {
            problems.push(format!("crate {name} is missing from ALLOWED_DEPENDENCIES in crates/xtask/src/tidy.rs"));
            continue;
        };
        let manifest = read(&entry.path().join("Cargo.toml"))?;
        for dependency in dependencies(&manifest) {
            match dependency.strip_prefix("chronik-") {
                Some(internal) if !allowed.contains(&internal) => {
                    problems.push(format!("crate {name} must not depend on {internal}"))
                }
                None if PURE.contains(&name.as_str()) && IMPURE.contains(&dependency.as_str()) => {
                    problems.push(format!("pure crate {name} must not depend on {dependency}"));
                }
                _ => {}
            }
        }
    }
    Ok(())
}

/// Checks that the pinned toolchain is the minimum Rust version that the workspace declares.
fn check_toolchain(problems: &mut Vec<String>) -> Result<(), Failed> {
    let minimum = env!("CARGO_PKG_RUST_VERSION");
    if !read(&root().join("rust-toolchain.toml"))?.contains(&format!("\nchannel = \"{minimum}.")) {
        problems
            .push(format!("rust-toolchain.toml must pin a release of Rust {minimum}, the rust-version in Cargo.toml"));
    }
    Ok(())
}

/// Checks that each broker module uses only the modules declared after it, in `lib.rs` or in its group's `mod.rs`.
fn check_module_layers(problems: &mut Vec<String>) -> Result<(), Failed> {
    let src = root().join("crates/broker/src");
    let mut order = Vec::new();
    for module in declared_modules(&src.join("lib.rs"))? {
        if MODULE_GROUPS.contains(&module.as_str()) {
            let members = declared_modules(&src.join(&module).join("mod.rs"))?;
            order.extend(members.iter().map(|member| format!("{module}::{member}")));
        } else {
            order.push(module);
        }
    }
    for file in files_with_extension(&src, "rs")? {
        let relative = file.strip_prefix(&src).unwrap_or(&file).with_extension("");
        let layer = order.iter().position(|module| relative.starts_with(module.replace("::", "/")));
        // A module's tests may use any other module, because they may start a complete broker.
        let Some(layer) = layer.filter(|_| !relative.ends_with("tests")) else { continue };
        let text = read(&file)?;
        let production_code = text.split("\n#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        for other in order[..layer].iter().filter(|other| uses(production_code, other)) {
            problems.push(format!("broker/src/{} must not use {other}, which is a higher layer", relative.display()));
        }
    }
    Ok(())
}

fn declared_modules(file: &Path) -> Result<Vec<String>, Failed> {
    let text = read(file)?;
    let lines = text.lines().map(|line| line.trim_start_matches("pub(crate) "));
    Ok(lines.filter_map(|line| line.strip_prefix("mod ")?.strip_suffix(';')).map(str::to_owned).collect())
}

fn uses(text: &str, module: &str) -> bool {
    text.split("crate::")
        .skip(1)
        .any(|path| path.strip_prefix(module).is_some_and(|rest| !rest.starts_with(is_identifier_char)))
}

/// Returns the names in a manifest's `[dependencies]` table. Development dependencies are unrestricted.
fn dependencies(manifest: &str) -> Vec<String> {
    let section = manifest.split("\n[dependencies]\n").nth(1).unwrap_or_default();
    let lines = section.lines().take_while(|line| !line.starts_with('['));
    lines
        .filter_map(|line| line.split(['.', ' ', '=']).next())
        .filter(|name| !name.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Checks that the source code reads every public field of the broker, topic and group config structs. An unread
/// setting would be documented as supported but have no effect.
fn check_unused_settings(files: &[PathBuf], problems: &mut Vec<String>) -> Result<(), Failed> {
    let is_in_src = |path: &&PathBuf| path.components().any(|part| part.as_os_str() == "src");
    let texts = files.iter().filter(is_in_src).map(|path| read(path)).collect::<Result<Vec<_>, _>>()?;
    for file in RESOLVED_CONFIG_FILES {
        let text = read(&root().join("crates/config/src").join(file))?;
        for field in text.lines().filter_map(public_field_name) {
            let access = format!(".{field}");
            let is_read = |text: &String| text.split(&access).skip(1).any(|rest| !rest.starts_with(is_identifier_char));
            if !texts.iter().any(is_read) {
                problems.push(format!("setting {field} in config/src/{file} is never read"));
            }
        }
    }
    Ok(())
}

/// Returns the name of the public field that `line` declares, if any.
fn public_field_name(line: &str) -> Option<&str> {
    let (name, _) = line.strip_prefix("    pub ")?.split_once(':')?;
    name.chars().all(is_identifier_char).then_some(name)
}

fn is_identifier_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn check_file(path: &Path, problems: &mut Vec<String>) -> Result<(), Failed> {
    let relative = path.strip_prefix(root()).unwrap_or(path);
    let name = relative.components().nth(1).map(|c| c.as_os_str().to_string_lossy().into_owned()).unwrap_or_default();
    let text = read(path)?;
    let lines = text.lines().count();
    if lines > MAX_LINES {
        problems.push(format!("{} has {lines} lines, more than {MAX_LINES}", relative.display()));
    }
    let is_checked = !DEVELOPMENT.contains(&name.as_str()) && name != "env" && name != COMPOSITION_ROOT;
    if !is_checked || !relative.components().any(|c| c.as_os_str() == "src") {
        return Ok(());
    }
    // By convention, test modules are at the end of a file.
    let production_code = text.split("\n#[cfg(test)]").next().unwrap_or_default();
    for (number, line) in production_code.lines().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        if name == "broker" && relative != Path::new(SASL_EXCHANGE) && names_request_variant(code) {
            problems.push(format!("{}:{}: move this rule into the API's define_api!", relative.display(), number + 1));
        }
        for call in BANNED.iter().filter(|call| contains_call(code, call) && !is_tokio_time(call, &text)) {
            problems.push(format!(
                "{}:{} uses {call}, which is allowed only in the env crate",
                relative.display(),
                number + 1
            ));
        }
    }
    Ok(())
}

fn names_request_variant(code: &str) -> bool {
    code.split("RequestBody::").skip(1).any(|rest| !rest.starts_with('$'))
}

fn check_comment_width(problems: &mut Vec<String>) -> Result<(), Failed> {
    for path in files_with_extension(&root(), "rs")? {
        for (number, _) in (1..).zip(read(&path)?.lines()).filter(|(_, line)| is_overlong_comment(line)) {
            problems.push(format!("{}:{number}: wrap the comment at {MAX_COMMENT_WIDTH} columns", path.display()));
        }
    }
    Ok(())
}

fn is_overlong_comment(line: &str) -> bool {
    line.trim_start().starts_with("//") && line.chars().count() > MAX_COMMENT_WIDTH
}

/// Returns whether `code` contains `call`, other than as the end of a longer name such as `StateFile::open`.
fn contains_call(code: &str, call: &str) -> bool {
    code.match_indices(call).any(|(at, _)| !code[..at].ends_with(char::is_alphanumeric))
}

/// Returns true if `call` is `Instant::now` and the file imports Tokio's `Instant`, which the simulator controls.
fn is_tokio_time(call: &str, text: &str) -> bool {
    let imported = |line: &str| line.starts_with("use tokio::time::") && line.contains("Instant");
    call == "Instant::now" && text.lines().any(imported)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_exclude_dev_dependencies() {
        let manifest = "[package]\nname = \"x\"\n\n[dependencies]\nbytes.workspace = true\nchronik-env = { path = \"..\" \
             }\n\n[dev-dependencies]\nrand = \"1\"\n";
        assert_eq!(dependencies(manifest), ["bytes", "chronik-env"]);
    }

    #[test]
    fn module_use_matches_whole_name_only() {
        assert!(uses("use crate::api::Api;", "api") && uses("crate::api;", "api"));
        assert!(!uses("use crate::apis::Api; use other::api::Api;", "api"));
    }

    #[test]
    fn comment_width_is_counted_in_characters() {
        let comment = |width: usize| format!("  // {}", "µ".repeat(width - 5));
        assert!(!is_overlong_comment(&comment(MAX_COMMENT_WIDTH)));
        assert!(is_overlong_comment(&comment(MAX_COMMENT_WIDTH + 1)));
    }

    #[test]
    fn only_generated_code_may_match_on_the_api_of_a_request() {
        assert!(names_request_variant("matches!(body, RequestBody::Fetch(_))"));
        assert!(names_request_variant("use RequestBody::*;"));
        assert!(!names_request_variant("$(RequestBody::$name(request) => 0,)*"));
    }

    #[test]
    fn only_tokio_instant_is_allowed() {
        assert!(is_tokio_time("Instant::now", "use tokio::time::{Duration, Instant};\n"));
        assert!(!is_tokio_time("Instant::now", "use std::time::Instant;\n"));
        assert!(!is_tokio_time("SystemTime::now", "use tokio::time::Instant;\n"));
    }
}
