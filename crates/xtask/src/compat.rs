//! The tests that clients have of their own, run against a broker: librdkafka's, franz-go's, and those of the crates `rdkafka`
//! and `rskafka`. Each test is a process with a time limit. The results, by name, become `docs/compatibility.md`.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::clients;
use crate::clients::process::{Broker, ProcessError, Program, output_of, run_logged};
use crate::run::{Failed, cargo, root, run, target_dir};

/// How long one test may take, but for those that are [slow](SLOW).
const TEST_LIMIT: Duration = Duration::from_secs(240);
const SLOW_LIMIT: Duration = Duration::from_secs(1200);
/// Tests that mostly wait, by the beginnings of their names.
const SLOW: [&str; 4] = ["0045", "0081", "0105", "0113"];
const BUILD_LIMIT: Duration = Duration::from_secs(1800);
/// The suites, and the settings of the broker each was written for: the partitions of a topic made by a produce, and for two
/// consumers that share a group from the start Kafka's default delay.
const SUITES: [(&str, &[&str]); 4] = [
    ("librdkafka", &["--set", "num.partitions=4", "--set", "group.initial.rebalance.delay.ms=3000"]),
    ("rdkafka", &["--set", "num.partitions=3"]),
    ("rskafka", &["--set", "num.partitions=3"]),
    ("franz-go", &[]),
];
/// The suite of those tests of librdkafka that do more where a broker asks who a client is. Each has brokers of its own.
const SECURED: &str = "librdkafka-secured";
/// The number of a test, how it connects, and the part of it that is run, if not all: a test ends with the first part that fails.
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
/// The module whose tests are run, at the version that the checks of `tests/clients` are made with.
const FRANZ_GO: &str = "github.com/twmb/franz-go";
/// What its tests of groups and transactions pass on, several times over: a tenth of what they do by themselves.
const FRANZ_GO_RECORDS: &str = "50000";
/// What the tests are told of the broker's version.
const KAFKA_VERSION: &str = "4.0.0";
const NOT_RUN: &str = "not run";
const PAGE: &str = "docs/compatibility.md";
const OWN: &str = "chronik";
/// Several nodes of it.
const CLUSTER: &str = "cluster";
const KAFKA: &str = "kafka";
const COLUMNS: [&str; 3] = [OWN, CLUSTER, KAFKA];

const USAGE: &str = "[--broker FILE] [--nodes N | --bootstrap HOST:PORT --name NAME] [--only SUITE] [--test NAME,..]";

#[derive(Default)]
struct Options {
    /// The binary; one is built where it is `None`.
    broker: Option<String>,
    /// So many nodes of it share one cluster.
    nodes: Option<String>,
    /// A broker that is there.
    bootstrap: Option<String>,
    /// Where the outcomes go.
    column: String,
    only: Option<String>,
    /// Beginnings of the names of the tests to run; all where there is none.
    tests: Vec<String>,
}

impl Options {
    fn parse(args: &[String]) -> Result<Self, Failed> {
        let (mut broker, mut nodes, mut bootstrap, mut name) = (None, None, None, None);
        let (mut only, mut tests) = (None, None);
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let place = match arg.as_str() {
                "--broker" => &mut broker,
                "--nodes" => &mut nodes,
                "--bootstrap" => &mut bootstrap,
                "--name" => &mut name,
                "--only" => &mut only,
                "--test" => &mut tests,
                _ => return Err(Failed(format!("{arg}: usage: {USAGE}"))),
            };
            *place = Some(args.next().ok_or_else(|| Failed(format!("{arg} needs a value")))?.clone());
        }
        let tests = tests.map(|names| names.split(',').map(str::to_owned).collect()).unwrap_or_default();
        let column = match (&bootstrap, name, &nodes) {
            (None, None, None) => OWN.to_owned(),
            (None, None, Some(_)) => CLUSTER.to_owned(),
            (Some(_), Some(name), None) if COLUMNS.contains(&name.as_str()) => name,
            (None, Some(name), None) if name == KAFKA && only.as_deref() == Some(SECURED) => name,
            _ => return Err(Failed(format!("--bootstrap goes with --name {}, without --nodes", COLUMNS.join(" or ")))),
        };
        Ok(Options { broker, nodes, bootstrap, column, only, tests })
    }

    fn runs(&self, test: &Test) -> bool {
        self.tests.is_empty() || self.tests.iter().any(|name| test.name.starts_with(name))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Passed,
    Failed,
    /// By the test itself, which says that it does not apply.
    Skipped,
    TimedOut,
}

impl Outcome {
    const ALL: [Outcome; 4] = [Outcome::Passed, Outcome::Failed, Outcome::Skipped, Outcome::TimedOut];

    fn name(self) -> &'static str {
        match self {
            Outcome::Passed => "passed",
            Outcome::Failed => "failed",
            Outcome::Skipped => "skipped",
            Outcome::TimedOut => "timed out",
        }
    }
}

/// One test of a suite.
struct Test {
    name: String,
    program: Program,
    /// Reads the outcome off the output of a test that ended well.
    skipped: fn(&str) -> bool,
}

/// Builds the suites, runs them against one broker and writes the outcomes into the page, which keeps all others.
pub fn measure(args: &[String]) -> Result<(), Failed> {
    let options = Options::parse(args)?;
    let dir = target_dir().join("compat");
    fs::create_dir_all(dir.join("logs")).map_err(|e| failed(&dir, &e))?;
    let sources = fetch(&dir)?;
    let binary = binary(options.broker.as_deref())?;
    for (suite, settings) in SUITES {
        if options.only.as_deref().is_some_and(|only| only != suite) {
            continue;
        }
        let own =
            options.bootstrap.is_none().then(|| start_own(&binary, &dir, &options, suite, settings)).transpose()?;
        let bootstrap = own.as_ref().map(Broker::bootstrap).or(options.bootstrap.as_deref());
        let bootstrap = bootstrap.ok_or_else(|| Failed("there is no broker".into()))?;
        let tests = match suite {
            "librdkafka" => librdkafka(&dir, &sources, &binary, bootstrap)?,
            "franz-go" => franz_go(&dir, bootstrap)?,
            name => crate_tests(&dir, &sources, name, bootstrap)?,
        };
        run_suite(&dir, &options, suite, &tests)?;
        own.map_or(Ok(()), Broker::stop).map_err(|e| Failed(e.to_string()))?;
    }
    if options.bootstrap.is_none() && options.only.as_deref().is_none_or(|only| only == SECURED) {
        run_suite(&dir, &options, SECURED, &librdkafka_secured(&dir, &sources, &binary, &options)?)?;
    }
    Ok(())
}

fn run_suite(dir: &Path, options: &Options, suite: &str, tests: &[Test]) -> Result<(), Failed> {
    let column = &options.column;
    let mut outcomes = BTreeMap::new();
    for test in tests.iter().filter(|test| options.runs(test)) {
        let log = dir.join("logs").join(format!("{column}-{suite}-{}.log", test.name.replace("::", ".")));
        let began = Instant::now();
        let outcome = run_test(test, &log);
        println!("{suite} {}: {} ({:.1} s)", test.name, outcome.name(), began.elapsed().as_secs_f64());
        outcomes.insert(test.name.clone(), outcome);
    }
    write_page(suite, column, &outcomes, options.tests.is_empty())
}

/// The broker, which is also Kafka's tools by their names: the one that is given, else one built for this.
pub fn binary(given: Option<&str>) -> Result<PathBuf, Failed> {
    if let Some(given) = given {
        return fs::canonicalize(given).map_err(|e| failed(Path::new(given), &e));
    }
    run(&mut cargo(&["build", "--quiet", "--release", "-p", "chronik"]))?;
    Ok(target_dir().join("release").join("chronik"))
}

fn start_own(binary: &Path, dir: &Path, options: &Options, suite: &str, settings: &[&str]) -> Result<Broker, Failed> {
    let log = dir.join("logs").join(format!("broker-{suite}.log"));
    let started = match &options.nodes {
        Some(nodes) => Broker::start_cluster(binary, &log, nodes, settings),
        None => Broker::start_with(binary, &log, settings),
    };
    started.map_err(|e| Failed(e.to_string()))
}

fn failed(path: &Path, error: &io::Error) -> Failed {
    Failed(format!("{}: {error}", path.display()))
}

/// The sources of the clients, at the versions of `tests/compat/Cargo.lock`.
fn fetch(dir: &Path) -> Result<PathBuf, Failed> {
    let sources = dir.join("sources");
    let manifest = root().join("tests").join("compat").join("Cargo.toml");
    let mut vendor = cargo(&["vendor", "--quiet", "--locked", "--manifest-path"]);
    run(vendor.arg(manifest).arg(&sources).stdout(std::process::Stdio::null()))?;
    Ok(sources)
}

/// A fresh copy of a source, which a build may write into.
fn copied(from: &Path, to: &Path) -> Result<(), Failed> {
    if to.exists() {
        return Ok(());
    }
    run(std::process::Command::new("cp").arg("-r").arg(from).arg(to))
}

fn logged(dir: &Path, name: &str, program: &Program) -> Result<(), Failed> {
    let log = dir.join("logs").join(format!("{name}.log"));
    run_logged(program, &log, BUILD_LIMIT).map_err(|e| Failed(format!("{e}; see {}", log.display())))
}

/// What some tests take for an installation of Kafka: its tools, which ours are as well.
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

/// Builds librdkafka's tests. Returns their directory, and their names.
fn build_librdkafka(dir: &Path, sources: &Path) -> Result<(PathBuf, Vec<String>), Failed> {
    let build = dir.join("librdkafka");
    copied(&sources.join("rdkafka-sys").join("librdkafka"), &build)?;
    let tests = build.join("tests");
    if !tests.join("test-runner").exists() {
        let options = ["--disable-gssapi", "--disable-sasl", "--disable-curl"];
        logged(dir, "configure", &Program::new("./configure").args(options).dir(&build))?;
        logged(dir, "make", &Program::new("make").args(["-j2", "libs"]).dir(&build))?;
        logged(dir, "make-tests", &Program::new("make").args(["-j2", "-C", "tests", "build"]).dir(&build))?;
    }
    let mut files: Vec<String> = fs::read_dir(&tests)
        .map_err(|e| failed(&tests, &e))?
        .filter_map(|entry| entry.ok()?.file_name().into_string().ok())
        .filter(|name| name.ends_with(".c") || name.ends_with(".cpp"))
        // From 8000 on they are for people to watch.
        .filter(|name| name.len() > 5 && name.as_bytes()[..4].iter().all(u8::is_ascii_digit) && !name.starts_with('8'))
        .collect();
    files.sort();
    Ok((tests, files.iter().filter_map(|file| Some(file.split_once('.')?.0.to_owned())).collect()))
}

/// `runner` is a command that ends with librdkafka's program of tests; `name` begins with the number of one.
fn librdkafka_test(runner: Program, tests: &Path, name: String) -> Test {
    let program = runner
        .args(["-p1"])
        .env("TESTS", &name[..4])
        .env("TEST_KAFKA_VERSION", KAFKA_VERSION)
        .env("LD_LIBRARY_PATH", format!("{0}/../src:{0}/../src-cpp", tests.display()))
        .dir(tests);
    Test { name, program, skipped: skips_all }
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
    let mut brokers = Program::new(clients::python().map_err(|e| Failed(e.to_string()))?)
        .args([root().join("tests").join("compat").join("secured.py"), "--broker".into(), binary.into()])
        .args(options.nodes.iter().flat_map(|nodes| ["--nodes", nodes]))
        .env("PYTHONDONTWRITEBYTECODE", "1");
    if options.column == KAFKA {
        brokers = brokers.args(["--apache".into(), clients::apps().map_err(|e| Failed(e.to_string()))?]);
    }
    let test = |&(number, protocol, part): &(&str, &str, &str)| {
        let file = names.iter().find(|name| name.starts_with(number));
        let file = file.ok_or_else(|| Failed(format!("librdkafka has no test {number}")))?;
        let name = [file, protocol, part].join("::").trim_end_matches(':').to_owned();
        let work = dir.join("logs").join(format!("{}-{}", options.column, name.replace("::", ".")));
        let runner = brokers.clone().args(["--work".into(), work]).args([protocol, "./test-runner"]);
        Ok(librdkafka_test(runner.env("SUBTESTS", part), &tests, name))
    };
    SECURED_TESTS.iter().map(test).collect()
}

/// Whether none of the tests of one of librdkafka's files was run, by the summary at the end; `<MAIN>` is no test.
fn skips_all(output: &str) -> bool {
    !output.lines().any(|line| line.contains(" PASSED |") && !line.contains("<MAIN>"))
}

/// The integration tests of a crate: what is below its `tests/`.
fn crate_tests(dir: &Path, sources: &Path, name: &str, bootstrap: &str) -> Result<Vec<Test>, Failed> {
    let source = dir.join(name);
    copied(&sources.join(name), &source)?;
    let manifest = source.join("Cargo.toml");
    let text = fs::read_to_string(&manifest).map_err(|e| failed(&manifest, &e))?;
    if !text.contains("[workspace]") {
        // It is not a member of the workspace whose build directory it lies in.
        fs::write(&manifest, format!("{text}\n[workspace]\n")).map_err(|e| failed(&manifest, &e))?;
    }
    // The toolchain here is given, and the crate's own lock may hold crates that it no longer compiles.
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
    logged(dir, &format!("build-{name}"), &build)?;
    let log = dir.join("logs").join(format!("build-{name}.log"));
    let said = fs::read_to_string(&log).map_err(|e| failed(&log, &e))?;
    let mut tests = Vec::new();
    for (suite, executable) in executables(&said) {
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

/// What `cargo test --no-run` says it built: the name of the test file, and its program.
fn executables(said: &str) -> Vec<(String, PathBuf)> {
    let line = |line: &str| {
        let (file, program) = line.trim().strip_prefix("Executable tests/")?.split_once(".rs (")?;
        Some((file.to_owned(), PathBuf::from(program.strip_suffix(')')?)))
    };
    said.lines().filter_map(line).collect()
}

/// Builds the tests of franz-go's package `kgo` into `dir`, where there are `logs`. Returns the program, and the directory it is made for.
pub fn build_franz_go(dir: &Path) -> Result<(PathBuf, PathBuf), Failed> {
    let go = |args: &[&str], dir: &Path| Program::new("go").args(args).env("GOTOOLCHAIN", "local").dir(dir);
    let client = root().join("tests").join("clients").join("franz-go");
    logged(dir, "fetch-franz-go", &go(&["mod", "download", FRANZ_GO], &client))?;
    let source = output_of(&go(&["list", "-m", "-f", "{{.Dir}}", FRANZ_GO], &client));
    let source = source.ok_or_else(|| Failed(format!("go does not say where {FRANZ_GO} is")))?;
    let package = Path::new(source.trim_end()).join("pkg").join("kgo");
    let program = dir.join("kgo.test");
    logged(dir, "build-franz-go", &go(&["test", "-c", "-o"], &package).args([program.as_os_str()]))?;
    Ok((program, package))
}

/// The tests of franz-go's package `kgo`, those that need no broker among them.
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

fn run_test(test: &Test, log: &Path) -> Outcome {
    let slow = SLOW.iter().any(|name| test.name.starts_with(name));
    match run_logged(&test.program, log, if slow { SLOW_LIMIT } else { TEST_LIMIT }) {
        Ok(()) => {
            let output = fs::read(log).unwrap_or_default();
            if (test.skipped)(&String::from_utf8_lossy(&output)) { Outcome::Skipped } else { Outcome::Passed }
        }
        Err(ProcessError::Limit(..)) => Outcome::TimedOut,
        Err(_) => Outcome::Failed,
    }
}

/// By test, the outcome in each column.
type Table = BTreeMap<String, BTreeMap<String, String>>;

/// `all`: the outcomes are of the whole suite, so that those of tests it no longer has go.
fn write_page(suite: &str, column: &str, outcomes: &BTreeMap<String, Outcome>, all: bool) -> Result<(), Failed> {
    let page = root().join(PAGE);
    let text = fs::read_to_string(&page).map_err(|e| failed(&page, &e))?;
    let reasons = root().join("tests").join("compat").join("reasons.tsv");
    let reasons = fs::read_to_string(&reasons).map_err(|e| failed(&reasons, &e))?;
    let reasons: BTreeMap<&str, &str> = reasons.lines().filter_map(|line| line.split_once('\t')).collect();
    let mut table = recorded(&text, suite);
    if all {
        table.values_mut().for_each(|row| drop(row.remove(column)));
    }
    for (test, outcome) in outcomes {
        table.entry(test.clone()).or_default().insert(column.to_owned(), outcome.name().to_owned());
    }
    table.retain(|_, row| !row.is_empty());
    fs::write(&page, placed(&text, suite, &rendered(&table, &reasons))).map_err(|e| failed(&page, &e))
}

/// What a page says of a suite.
fn recorded(page: &str, suite: &str) -> Table {
    let begin = format!("<!-- {suite}: begin -->");
    let rows = page.lines().skip_while(|line| *line != begin).take_while(|line| !line.ends_with(": end -->"));
    let row = |line: &str| {
        let mut cells = line.strip_prefix("| `")?.split(" | ");
        let test = cells.next()?.strip_suffix('`')?.to_owned();
        let outcomes = COLUMNS.iter().zip(cells).map(|(column, cell)| ((*column).to_owned(), cell.replace("**", "")));
        Some((test, outcomes.filter(|(_, outcome)| outcome != NOT_RUN).collect()))
    };
    rows.filter_map(row).collect()
}

/// Puts a table between the page's two lines for its suite.
fn placed(page: &str, suite: &str, table: &str) -> String {
    let (begin, end) = (format!("<!-- {suite}: begin -->\n"), format!("<!-- {suite}: end -->"));
    match page.split_once(&begin).and_then(|(before, rest)| Some((before, rest.split_once(&end)?.1))) {
        Some((before, after)) => format!("{before}{begin}\n{table}\n{end}{after}"),
        None => page.to_owned(),
    }
}

fn rendered(table: &Table, reasons: &BTreeMap<&str, &str>) -> String {
    let mut text = String::from("| |");
    for column in COLUMNS {
        text += &format!(" {column} |");
    }
    text += "\n|---|---|---|---|\n";
    for outcome in Outcome::ALL.map(Outcome::name) {
        let count = |column: &str| table.values().filter(|row| row.get(column).is_some_and(|o| o == outcome)).count();
        text += &format!("| {outcome} | {} |\n", COLUMNS.map(|column| count(column).to_string()).join(" | "));
    }
    text += &format!("\n| test | {} | |\n|---|---|---|---|---|\n", COLUMNS.join(" | "));
    for (test, row) in table {
        let cell = |column: &str| match row.get(column).map(String::as_str) {
            Some(outcome @ ("failed" | "timed out")) => format!("**{outcome}**"),
            Some(outcome) => outcome.to_owned(),
            None => NOT_RUN.to_owned(),
        };
        let reason = reasons.get(test.as_str()).copied().unwrap_or_default();
        text += &format!("| `{test}` | {} | {reason} |\n", COLUMNS.map(cell).join(" | "));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_are_found_in_what_cargo_says() {
        let said = "    Finished `test` profile\n  Executable unittests src/lib.rs (target/debug/deps/x-1)\n  \
                    Executable tests/client.rs (/t/deps/client-0a)\n";
        assert_eq!(executables(said), [("client".to_owned(), PathBuf::from("/t/deps/client-0a"))]);
    }

    #[test]
    fn a_table_replaces_only_what_is_between_its_lines() {
        let page = "a\n<!-- x: begin -->\nold\n<!-- x: end -->\nb\n";
        let text = placed(page, "x", "new");
        assert_eq!(text, "a\n<!-- x: begin -->\n\nnew\n<!-- x: end -->\nb\n");
        assert_eq!(placed(&text, "y", "other"), text);
    }

    #[test]
    fn a_file_is_skipped_with_all_its_tests() {
        let row = |name: &str, state: &str| format!("|\x1b[32m {name:<40} | {state:>10} |   0.000s \x1b[0m|\n");
        let skipped = row("<MAIN>", "PASSED") + &row("0053_stats", "SKIPPED");
        assert!(skips_all(&skipped));
        assert!(!skips_all(&(skipped + &row("0053_stats_timing", "PASSED"))));
    }

    #[test]
    fn a_page_is_read_back() {
        let row = |own: Option<&str>, kafka: &str| {
            let cells = [(OWN, own), ("kafka", Some(kafka))];
            cells.into_iter().filter_map(|(column, cell)| Some((column.to_owned(), cell?.to_owned()))).collect()
        };
        let rows = [("a::b", row(Some("passed"), "timed out")), ("c", row(None, "failed"))];
        let table: Table = rows.into_iter().map(|(test, row)| (test.to_owned(), row)).collect();
        let reasons = BTreeMap::from([("c", "because | of")]);
        let page = placed("<!-- x: begin -->\n<!-- x: end -->\n", "x", &rendered(&table, &reasons));
        assert_eq!(recorded(&page, "x"), table);
        assert_eq!(recorded(&page, "y"), Table::new());
    }

    #[test]
    fn a_red_cell_stands_out_and_has_its_reason() {
        let row = BTreeMap::from([(OWN.to_owned(), "failed".to_owned())]);
        let table = Table::from([("t".to_owned(), row)]);
        let text = rendered(&table, &BTreeMap::from([("t", "because")]));
        assert!(
            text.contains("| failed | 1 | 0 | 0 |")
                && text.contains("| `t` | **failed** | not run | not run | because |"),
            "{text}"
        );
    }
}
