//! Runs the upstream test suites of librdkafka, franz-go and the `rdkafka` and `rskafka` crates against a broker. Each
//! test runs in its own process with a timeout. The results are published in `docs/compatibility.md`.

mod process;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use self::process::{Broker, ProcessError, Program, output_of, run_logged};
use crate::docs::{COLUMNS, record_outcomes};
use crate::run::{Failed, cargo, root, run, target_dir};
use crate::{python, system};

/// Timeout for one test, unless it is listed in [`SLOW_TESTS`].
const TEST_TIMEOUT: Duration = Duration::from_secs(240);
const SLOW_TEST_TIMEOUT: Duration = Duration::from_secs(1200);
/// Name prefixes of the tests that spend most of their time waiting.
const SLOW_TESTS: [&str; 4] = ["0045", "0081", "0105", "0113"];
const BUILD_TIMEOUT: Duration = Duration::from_secs(1800);
/// The client libraries' test suites, each with the broker settings that it assumes. `num.partitions` sets the
/// partition count of auto-created topics. librdkafka also needs Kafka's default initial rebalance delay, so that two
/// consumers can join the same first rebalance.
const SUITES: [(&str, &[&str]); 4] = [
    ("librdkafka", &["--set", "num.partitions=4", "--set", "group.initial.rebalance.delay.ms=3000"]),
    ("rdkafka", &["--set", "num.partitions=3"]),
    ("rskafka", &["--set", "num.partitions=3"]),
    ("franz-go", &[]),
];
/// The name of the suite that reruns some librdkafka tests against brokers that require authentication, because they
/// then cover more cases. Each test starts its own brokers.
const SECURED: &str = "librdkafka-secured";
/// The librdkafka tests to rerun against brokers that require authentication, as (test number, security protocol,
/// subtest). An empty subtest runs the whole test. Subtests run separately because a test stops at its first failing
/// subtest.
const SECURED_TESTS: &[(&str, &str, &str)] = &[
    ("0081", "SASL_SSL", ""),
    ("0097", "SASL_SSL", ""),
    ("0097", "SSL", ""),
    ("0133", "SSL", ""),
    ("0135", "SASL_SSL", ""),
    ("0142", "SASL_SSL", "do_test_consumer"),
    ("0142", "SASL_SSL", "do_test_producer"),
    ("0142", "SASL_SSL", "do_test_reauth_failure"),
    ("0142", "SASL_SSL", "do_test_txn_producer"),
];
/// The Go module whose tests are run, at the version pinned in `tests/clients`.
const FRANZ_GO: &str = "github.com/twmb/franz-go";
/// Number of records that franz-go's group and transaction tests process per stage, which is a tenth of their default.
const FRANZ_GO_RECORDS: &str = "50000";
/// The Kafka version that the test suites are configured to assume.
const KAFKA_VERSION: &str = "4.0.0";
const SINGLE_NODE: &str = COLUMNS[0];
const CLUSTER: &str = COLUMNS[1];
const KAFKA: &str = COLUMNS[2];

/// The options of `cargo xtask compat`.
#[derive(clap::Args)]
pub struct Options {
    /// The Chronik binary [default: a release build]
    #[arg(long, value_name = "FILE")]
    broker: Option<PathBuf>,
    /// Start a cluster with this many nodes instead of a standalone broker
    #[arg(long, value_name = "N", conflicts_with = "name")]
    nodes: Option<String>,
    /// Test this running broker instead of starting one
    #[arg(long, value_name = "HOST:PORT", requires = "name")]
    bootstrap: Option<String>,
    /// The column of the compatibility table in which to record the results of --bootstrap
    #[arg(long, value_parser = COLUMNS)]
    name: Option<String>,
    /// Run only this suite
    #[arg(long, value_name = "SUITE")]
    only: Option<String>,
    /// Run only the tests whose names start with one of these prefixes
    #[arg(long = "test", value_name = "NAME,...", value_delimiter = ',')]
    tests: Vec<String>,
}

impl Options {
    /// Returns the column of the compatibility table in which the results are recorded.
    fn column(&self) -> &str {
        self.name.as_deref().unwrap_or(if self.nodes.is_some() { CLUSTER } else { SINGLE_NODE })
    }

    fn selects(&self, test: &Test) -> bool {
        self.tests.is_empty() || self.tests.iter().any(|name| test.name.starts_with(name))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TestResult {
    Passed,
    Failed,
    /// The test reported that it does not apply.
    Skipped,
    TimedOut,
}

impl TestResult {
    fn name(self) -> &'static str {
        match self {
            TestResult::Passed => "passed",
            TestResult::Failed => "failed",
            TestResult::Skipped => "skipped",
            TestResult::TimedOut => "timed out",
        }
    }
}

/// A single test in a suite.
struct Test {
    name: String,
    program: Program,
    /// Returns true if the output of a successful run shows that the test was skipped.
    skipped: fn(&str) -> bool,
}

/// Builds the selected suites, runs them against one broker and records the results. Results for other brokers and
/// suites are kept.
pub fn measure(options: &Options) -> Result<(), Failed> {
    // Only the secured suite can start Apache Kafka by itself.
    let starts_kafka = options.column() == KAFKA && options.only.as_deref() == Some(SECURED);
    if options.name.is_some() && options.bootstrap.is_none() && !starts_kafka {
        return Err(Failed("--name requires --bootstrap".into()));
    }
    let dir = target_dir().join("compat");
    fs::create_dir_all(dir.join("logs")).map_err(|e| failed(&dir, &e))?;
    let sources = fetch(&dir)?;
    let binary = binary(options.broker.as_deref())?;
    for (suite, settings) in SUITES {
        if options.only.as_deref().is_some_and(|only| only != suite) {
            continue;
        }
        let started =
            options.bootstrap.is_none().then(|| start_broker(&binary, &dir, options, suite, settings)).transpose()?;
        let bootstrap = started.as_ref().map(Broker::bootstrap).or(options.bootstrap.as_deref());
        let bootstrap = bootstrap.ok_or_else(|| Failed("no broker address is available".into()))?;
        let tests = match suite {
            "librdkafka" => librdkafka(&dir, &sources, &binary, bootstrap)?,
            "franz-go" => franz_go(&dir, bootstrap)?,
            name => crate_tests(&dir, &sources, name, bootstrap)?,
        };
        run_suite(&dir, options, suite, &tests)?;
        started.map_or(Ok(()), Broker::stop).map_err(|e| Failed(e.to_string()))?;
    }
    if options.bootstrap.is_none() && options.only.as_deref().is_none_or(|only| only == SECURED) {
        run_suite(&dir, options, SECURED, &librdkafka_secured(&dir, &sources, &binary, options)?)?;
    }
    Ok(())
}

fn run_suite(dir: &Path, options: &Options, suite: &str, tests: &[Test]) -> Result<(), Failed> {
    if tests.is_empty() {
        return Err(Failed(format!("found no tests in the suite {suite}")));
    }
    let column = options.column();
    let mut results = BTreeMap::new();
    for test in tests.iter().filter(|test| options.selects(test)) {
        let log = dir.join("logs").join(format!("{column}-{suite}-{}.log", test.name.replace("::", ".")));
        let start = Instant::now();
        let result = run_test(test, &log);
        println!("{suite} {}: {} ({:.1} s)", test.name, result.name(), start.elapsed().as_secs_f64());
        results.insert(test.name.clone(), result.name());
    }
    record_outcomes(suite, column, &results, options.tests.is_empty())
}

/// Returns the absolute form of `path` or, if it is `None`, builds a release binary of Chronik. The binary also acts as
/// Kafka's command-line tools when invoked under their names.
fn binary(path: Option<&Path>) -> Result<PathBuf, Failed> {
    match path {
        Some(path) => fs::canonicalize(path).map_err(|e| failed(path, &e)),
        None => system::release_broker(),
    }
}

fn start_broker(
    binary: &Path,
    dir: &Path,
    options: &Options,
    suite: &str,
    settings: &[&str],
) -> Result<Broker, Failed> {
    let log = dir.join("logs").join(format!("broker-{suite}.log"));
    Broker::start(binary, &log, options.nodes.as_deref(), settings).map_err(|e| Failed(e.to_string()))
}

fn failed(path: &Path, error: &io::Error) -> Failed {
    Failed(format!("{}: {error}", path.display()))
}

/// Downloads the client sources at the versions in `tests/compat/Cargo.lock` and returns their directory.
fn fetch(dir: &Path) -> Result<PathBuf, Failed> {
    let sources = dir.join("sources");
    let manifest = root().join("tests").join("compat").join("Cargo.toml");
    let mut vendor = cargo(&["vendor", "--quiet", "--locked", "--manifest-path"]);
    run(vendor.arg(manifest).arg(&sources).stdout(std::process::Stdio::null()))?;
    Ok(sources)
}

/// Copies a source tree to `to`, so that a build can write into it. Does nothing if `to` exists.
fn copy_if_missing(from: &Path, to: &Path) -> Result<(), Failed> {
    if to.exists() {
        return Ok(());
    }
    run(std::process::Command::new("cp").arg("-r").arg(from).arg(to))
}

fn run_build_step(dir: &Path, name: &str, program: &Program) -> Result<(), Failed> {
    let log = dir.join("logs").join(format!("{name}.log"));
    run_logged(program, &log, BUILD_TIMEOUT).map_err(|e| Failed(format!("{e}; see {}", log.display())))
}

/// Creates a directory that looks like a Kafka installation to tests that call Kafka's scripts. The scripts are
/// symlinks to the Chronik binary.
fn kafka_path(dir: &Path, binary: &Path) -> Result<PathBuf, Failed> {
    let path = dir.join("kafka");
    let bin = path.join("bin");
    fs::create_dir_all(&bin).map_err(|e| failed(&bin, &e))?;
    for tool in ["kafka-topics.sh", "kafka-acls.sh"].map(|name| bin.join(name)) {
        match fs::remove_file(&tool) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(failed(&tool, &e)),
            _ => {}
        }
        std::os::unix::fs::symlink(binary, &tool).map_err(|e| failed(&tool, &e))?;
    }
    Ok(path)
}

/// Builds librdkafka's tests and returns their directory and names.
fn build_librdkafka(dir: &Path, sources: &Path) -> Result<(PathBuf, Vec<String>), Failed> {
    let build = dir.join("librdkafka");
    copy_if_missing(&sources.join("rdkafka-sys").join("librdkafka"), &build)?;
    let tests = build.join("tests");
    if !tests.join("test-runner").exists() {
        let options = ["--disable-gssapi", "--disable-sasl", "--disable-curl"];
        run_build_step(dir, "configure", &Program::new("./configure").args(options).dir(&build))?;
        run_build_step(dir, "make", &Program::new("make").args(["-j2", "libs"]).dir(&build))?;
        run_build_step(dir, "make-tests", &Program::new("make").args(["-j2", "-C", "tests", "build"]).dir(&build))?;
    }
    let mut files: Vec<String> = fs::read_dir(&tests)
        .map_err(|e| failed(&tests, &e))?
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .filter(|name| name.ends_with(".c") || name.ends_with(".cpp"))
        // Tests numbered 8000 and above are manual tests.
        .filter(|name| name.len() > 5 && name.as_bytes()[..4].iter().all(u8::is_ascii_digit) && !name.starts_with('8'))
        .collect();
    files.sort();
    Ok((tests, files.iter().filter_map(|file| Some(file.split_once('.')?.0.to_owned())).collect()))
}

/// Creates one librdkafka test. `runner` is a command that ends with librdkafka's `test-runner`, and `name` starts with
/// the four-digit test number.
fn librdkafka_test(runner: Program, tests: &Path, name: String) -> Test {
    let program = runner
        .args(["-p1"])
        .env("TESTS", &name[..4])
        .env("TEST_KAFKA_VERSION", KAFKA_VERSION)
        .env("LD_LIBRARY_PATH", format!("{0}/../src:{0}/../src-cpp", tests.display()))
        .dir(tests);
    Test { name, program, skipped: all_skipped }
}

fn librdkafka(dir: &Path, sources: &Path, binary: &Path, bootstrap: &str) -> Result<Vec<Test>, Failed> {
    let (tests, names) = build_librdkafka(dir, sources)?;
    let conf = tests.join("broker.conf");
    fs::write(&conf, format!("metadata.broker.list={bootstrap}\n")).map_err(|e| failed(&conf, &e))?;
    let runner = Program::new("./test-runner")
        .env("RDKAFKA_TEST_CONF", conf)
        .env("KAFKA_PATH", kafka_path(dir, binary)?)
        .env("BROKERS", bootstrap);
    Ok(names.into_iter().map(|name| librdkafka_test(runner.clone(), &tests, name)).collect())
}

fn librdkafka_secured(dir: &Path, sources: &Path, binary: &Path, options: &Options) -> Result<Vec<Test>, Failed> {
    let (tests, names) = build_librdkafka(dir, sources)?;
    let brokers = Program::new(python::test_tool("python")?.get_program())
        .args(["-B", "-m", "system.compat", "--broker"])
        .args([binary])
        .args(options.nodes.iter().flat_map(|nodes| ["--nodes", nodes]))
        .args((options.column() == KAFKA).then_some("--apache"))
        .env("PYTHONPATH", root().join("tests"));
    let test = |&(number, protocol, part): &(&str, &str, &str)| {
        let file = names.iter().find(|name| name.starts_with(number));
        let file = file.ok_or_else(|| Failed(format!("librdkafka has no test {number}")))?;
        let name = [file, protocol, part].join("::").trim_end_matches(':').to_owned();
        let work = dir.join("logs").join(format!("{}-{}", options.column(), name.replace("::", ".")));
        let runner = brokers.clone().args(["--work".into(), work]).args([protocol, "./test-runner"]);
        Ok(librdkafka_test(runner.env("SUBTESTS", part), &tests, name))
    };
    SECURED_TESTS.iter().map(test).collect()
}

/// Returns true if the summary of a librdkafka test file shows no passed test. The `<MAIN>` row is not a test.
fn all_skipped(output: &str) -> bool {
    !output.lines().any(|line| line.contains(" PASSED |") && !line.contains("<MAIN>"))
}

/// Builds and lists the integration tests in a crate's `tests/` directory.
fn crate_tests(dir: &Path, sources: &Path, name: &str, bootstrap: &str) -> Result<Vec<Test>, Failed> {
    let source = dir.join(name);
    copy_if_missing(&sources.join(name), &source)?;
    let manifest = source.join("Cargo.toml");
    let text = fs::read_to_string(&manifest).map_err(|e| failed(&manifest, &e))?;
    if !text.contains("[workspace]") {
        // An empty `[workspace]` table stops Cargo from treating the crate as a member of Chronik's workspace.
        fs::write(&manifest, format!("{text}\n[workspace]\n")).map_err(|e| failed(&manifest, &e))?;
    }
    // Build with Chronik's toolchain and resolve dependencies again, because the crate's lock file may pin versions
    // that this toolchain cannot compile.
    for name in ["rust-toolchain.toml", "Cargo.lock"] {
        match fs::remove_file(source.join(name)) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(failed(&source, &e)),
            _ => {}
        }
    }
    let build = Program::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
        .args(["test", "--no-run", "--tests", "--manifest-path"])
        .args([manifest.as_os_str()])
        .env("CARGO_TARGET_DIR", dir.join("build").as_os_str())
        .dir(root());
    run_build_step(dir, &format!("build-{name}"), &build)?;
    let log = dir.join("logs").join(format!("build-{name}.log"));
    let cargo_output = fs::read_to_string(&log).map_err(|e| failed(&log, &e))?;
    let mut tests = Vec::new();
    for (suite, executable) in executables(&cargo_output) {
        let executable = root().join(executable);
        let listed = output_of(&Program::new(&executable).args(["--list", "--format", "terse"])).unwrap_or_default();
        for test in listed.lines().filter_map(|line| line.strip_suffix(": test")) {
            tests.push(Test {
                name: format!("{suite}::{test}"),
                program: Program::new(&executable)
                    .args(["--exact", test, "--nocapture", "--include-ignored"])
                    .env("KAFKA_HOST", bootstrap)
                    .env("KAFKA_VERSION", KAFKA_VERSION)
                    .env("KAFKA_CONNECT", bootstrap)
                    .env("TEST_INTEGRATION", "1")
                    .env("TEST_BROKER_IMPL", "kafka")
                    .dir(&source),
                skipped: |output| output.contains("skipping test"),
            });
        }
    }
    Ok(tests)
}

/// Parses the output of `cargo test --no-run` into pairs of test file name and executable path.
fn executables(cargo_output: &str) -> Vec<(String, PathBuf)> {
    let line = |line: &str| {
        let (file, program) = line.trim().strip_prefix("Executable tests/")?.split_once(".rs (")?;
        Some((file.to_owned(), PathBuf::from(program.strip_suffix(')')?)))
    };
    cargo_output.lines().filter_map(line).collect()
}

/// Builds the tests of franz-go's `kgo` package into `dir`, which must contain a `logs` directory. Returns the test
/// binary and the package directory in which to run it.
fn build_franz_go(dir: &Path) -> Result<(PathBuf, PathBuf), Failed> {
    let go = |args: &[&str], dir: &Path| Program::new("go").args(args).env("GOTOOLCHAIN", "local").dir(dir);
    let client = root().join("tests").join("clients").join("franz-go");
    run_build_step(dir, "fetch-franz-go", &go(&["mod", "download", FRANZ_GO], &client))?;
    let source = output_of(&go(&["list", "-m", "-f", "{{.Dir}}", FRANZ_GO], &client));
    let source = source.ok_or_else(|| Failed(format!("`go list` did not return the directory of {FRANZ_GO}")))?;
    let package = Path::new(source.trim_end()).join("pkg").join("kgo");
    let program = dir.join("kgo.test");
    run_build_step(dir, "build-franz-go", &go(&["test", "-c", "-o"], &package).args([program.as_os_str()]))?;
    Ok((program, package))
}

/// Builds and lists the tests of franz-go's `kgo` package, including those that need no broker.
fn franz_go(dir: &Path, bootstrap: &str) -> Result<Vec<Test>, Failed> {
    let (program, package) = build_franz_go(dir)?;
    let listed = output_of(&Program::new(&program).args(["-test.list", "^Test"])).unwrap_or_default();
    let test = |name: &str| Test {
        name: name.to_owned(),
        program: Program::new(&program)
            .args(["-test.v", "-test.run", &format!("^{name}$")])
            .env("KGO_SEEDS", bootstrap)
            .env("KGO_TEST_RF", "1")
            .env("KGO_TEST_RECORDS", FRANZ_GO_RECORDS)
            .dir(&package),
        skipped: |output| output.lines().any(|line| line.starts_with("--- SKIP: ")),
    };
    Ok(listed.lines().map(test).collect())
}

fn run_test(test: &Test, log: &Path) -> TestResult {
    let slow = SLOW_TESTS.iter().any(|name| test.name.starts_with(name));
    match run_logged(&test.program, log, if slow { SLOW_TEST_TIMEOUT } else { TEST_TIMEOUT }) {
        Ok(()) => {
            let output = fs::read(log).unwrap_or_default();
            if (test.skipped)(&String::from_utf8_lossy(&output)) { TestResult::Skipped } else { TestResult::Passed }
        }
        Err(ProcessError::Timeout(..)) => TestResult::TimedOut,
        Err(_) => TestResult::Failed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_test_executables_from_cargo_output() {
        let cargo_output = "    Finished `test` profile\n  Executable unittests src/lib.rs (target/debug/deps/x-1)\n  \
                    Executable tests/client.rs (/t/deps/client-0a)\n";
        assert_eq!(executables(cargo_output), [("client".to_owned(), PathBuf::from("/t/deps/client-0a"))]);
    }

    #[test]
    fn file_counts_as_skipped_only_if_no_test_passed() {
        let row = |name: &str, state: &str| format!("|\x1b[32m {name:<40} | {state:>10} |   0.000s \x1b[0m|\n");
        let skipped = row("<MAIN>", "PASSED") + &row("0053_stats", "SKIPPED");
        assert!(all_skipped(&skipped));
        assert!(!all_skipped(&(skipped + &row("0053_stats_timing", "PASSED"))));
    }
}
