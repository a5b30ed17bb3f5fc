//! Downloads, builds and locates the external programs that the benchmarks need.
//!
//! All files are cached under one directory and reused by later runs. Cargo downloads the librdkafka sources, and
//! Maven the Apache Kafka jars.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::process::{ToolError, last_line, run_tool};
use crate::program::ClientProgram;
use crate::subject::Broker;

/// Version of the `rdkafka-sys` crate, which bundles the librdkafka sources.
const RDKAFKA_SYS_VERSION: &str = "4.10.0";
const KAFKA_VERSION: &str = "4.3.1";
const PROBE_SOURCE: &str = include_str!("../probe/probe.c");
const JAVA_SOURCES: [(&str, &str); 2] = [
    ("SustainedLoad.java", include_str!("../probe/SustainedLoad.java")),
    ("BackgroundTask.java", include_str!("../probe/BackgroundTask.java")),
];
const SHIM_SOURCE: &str = include_str!("../../../tests/system/harness/shim.c");
/// Timeout for one download or build step. Building librdkafka on one busy core takes about a minute.
const BUILD_TIMEOUT: Duration = Duration::from_secs(1200);

/// A failure to download or build a required program.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    #[error(transparent)]
    Tool(#[from] ToolError),
    #[error("{path}: {source}")]
    File { path: PathBuf, source: std::io::Error },
    #[error("{path} is missing after {step}")]
    MissingOutput { path: PathBuf, step: &'static str },
    #[error("Chronik binary not found at {path}: use `cargo xtask bench`, or check --chronik and --previous")]
    NoChronik { path: PathBuf },
    #[error("the broker chronik-previous needs --previous BINARY")]
    NoPrevious,
}

/// The paths of the external programs. They exist after [`Tools::prepare`] succeeds.
#[derive(Clone, Debug)]
pub struct Tools {
    root: PathBuf,
    chronik: PathBuf,
    previous: Option<PathBuf>,
}

impl Tools {
    /// Creates the paths. `root` is the directory for all downloads and output, `chronik` is the Chronik binary, and
    /// `previous` is an earlier build of it.
    pub fn new(root: PathBuf, chronik: PathBuf, previous: Option<PathBuf>) -> Self {
        Self { root, chronik, previous }
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the path of the binary that the Chronik configuration `broker` runs.
    pub fn chronik(&self, broker: Broker) -> PathBuf {
        self.root.join(if broker == Broker::ChronikPrevious { "chronik-previous" } else { "chronik" })
    }

    pub fn has_previous(&self) -> bool {
        self.previous.is_some()
    }

    pub fn probe(&self) -> PathBuf {
        self.root.join("probe")
    }

    /// Returns the path of the `LD_PRELOAD` library that delays fsyncs.
    pub fn shim(&self) -> PathBuf {
        self.root.join("shim.so")
    }

    /// Returns the Java class path for Apache Kafka's broker and tools.
    pub fn kafka_class_path(&self) -> String {
        format!("{}/*", self.kafka_jars().display())
    }

    fn kafka_jars(&self) -> PathBuf {
        self.root.join("kafka/libs")
    }

    fn library(&self) -> PathBuf {
        self.root.join("librdkafka/build")
    }

    fn output_file(&self) -> PathBuf {
        self.root.join("prepare.log")
    }

    /// Downloads and builds any missing programs needed to benchmark `brokers`.
    ///
    /// # Errors
    /// Fails if a download, build step or file operation fails, or if the Chronik binary is missing. For a failed tool,
    /// the message ends with the last line of its output.
    pub fn prepare(&self, brokers: &[Broker]) -> Result<(), PrepareError> {
        make_directory(&self.root)?;
        self.prepare_library()?;
        self.prepare_probe()?;
        self.compile(SHIM_SOURCE, &self.shim(), |compiler| compiler.args(["-shared", "-fPIC", "-ldl"]))?;
        if brokers.contains(&Broker::Kafka) {
            self.prepare_kafka()?;
        }
        self.copy_chronik(&self.chronik, Broker::ChronikSync)?;
        match &self.previous {
            Some(previous) => self.copy_chronik(previous, Broker::ChronikPrevious),
            None if brokers.contains(&Broker::ChronikPrevious) => Err(PrepareError::NoPrevious),
            None => Ok(()),
        }
    }

    /// Compiles `probe/*.java` against Apache Kafka's jars, and returns a program whose first argument is the class.
    ///
    /// # Errors
    /// Fails if the download or the compiler fails.
    pub fn prepare_sustained_load(&self) -> Result<ClientProgram, PrepareError> {
        self.prepare_kafka()?;
        let classes = self.root.join("sustained-load");
        make_directory(&classes)?;
        JAVA_SOURCES.iter().try_for_each(|(name, source)| write(&classes.join(name), source))?;
        let sources = JAVA_SOURCES.map(|(name, _)| classes.join(name));
        let class_path = format!("{}:{}", classes.display(), self.kafka_class_path());
        self.run_step(Command::new("javac").args(["-proc:none", "-cp", &class_path]).args(sources))?;

        // The serial collector has no background threads that compete with the brokers.
        let arguments = ["-XX:+UseSerialGC", "-Xms1g", "-Xmx1g", "-cp", &class_path];
        Ok(ClientProgram::new("the Java load", Path::new("java")).with_arguments(&arguments))
    }

    /// Copies a Chronik binary. Every build runs from a new copy, because the state of the page cache changes the
    /// resident memory of a process by several MB.
    fn copy_chronik(&self, binary: &Path, broker: Broker) -> Result<(), PrepareError> {
        if !binary.exists() {
            return Err(PrepareError::NoChronik { path: binary.to_owned() });
        }
        self.run_step(Command::new("cp").arg("--remove-destination").arg(binary).arg(self.chronik(broker)))
    }

    fn prepare_library(&self) -> Result<(), PrepareError> {
        let archive = self.library().join("src/librdkafka.a");
        if archive.exists() {
            return Ok(());
        }
        let package = self.root.join("librdkafka");
        make_directory(&package)?;
        let manifest = format!(
            "[package]\nname = \"librdkafka-sources\"\nversion = \"0.0.0\"\nedition = \"2024\"\n\n[lib]\npath = \
             \"lib.rs\"\n\n[dependencies]\nrdkafka-sys = {{ version = \"={RDKAFKA_SYS_VERSION}\", default-features = \
             false }}\n\n[workspace]\n"
        );
        write(&package.join("Cargo.toml"), &manifest)?;
        write(&package.join("lib.rs"), "")?;
        self.run_step(Command::new("cargo").current_dir(&package).args(["vendor", "--quiet"]))?;
        let sources = package.join("vendor/rdkafka-sys/librdkafka");
        ensure_exists(&sources, "vendoring rdkafka-sys")?;
        let build = self.library();
        if !build.exists() {
            self.run_step(Command::new("cp").arg("-r").arg(&sources).arg(&build))?;
        }
        let disabled_features =
            ["--disable-ssl", "--disable-gssapi", "--disable-curl", "--disable-zstd", "--disable-lz4-ext"];
        let mut configure = Command::new("./configure");
        self.run_step(configure.current_dir(&build).args(disabled_features).arg("--disable-debug-symbols"))?;
        let jobs = format!("-j{}", std::thread::available_parallelism().map_or(1, std::num::NonZero::get));
        self.run_step(Command::new("make").current_dir(&build).args([&jobs, "-C", "src", "librdkafka.a"]))?;
        ensure_exists(&archive, "building librdkafka")
    }

    /// Compiles the probe, a small C benchmark client.
    fn prepare_probe(&self) -> Result<(), PrepareError> {
        let library = self.library().join("src");
        self.compile(PROBE_SOURCE, &self.probe(), |compiler| {
            compiler.arg("-isystem").arg(&library).arg(library.join("librdkafka.a"));
            compiler.args(["-lm", "-lz", "-lpthread", "-ldl"])
        })
    }

    /// Compiles the C code in `text` if `output` is missing or was built from other code.
    fn compile(
        &self,
        text: &str,
        output: &Path,
        add_options: impl FnOnce(&mut Command) -> &mut Command,
    ) -> Result<(), PrepareError> {
        let source = output.with_extension("c");
        if output.exists() && std::fs::read_to_string(&source).is_ok_and(|built| built == text) {
            return Ok(());
        }
        // If the compiler fails, the old output must not pass for the result of the new code.
        let _ = std::fs::remove_file(output);
        write(&source, text)?;
        self.run_step(add_options(Command::new("cc").args(["-O2", "-Wall"]).arg(&source).arg("-o").arg(output)))
    }

    fn prepare_kafka(&self) -> Result<(), PrepareError> {
        let broker = self.kafka_jars().join(format!("kafka_2.13-{KAFKA_VERSION}.jar"));
        if broker.exists() {
            return Ok(());
        }
        let project = self.root.join("kafka");
        make_directory(&project)?;
        let pom = format!(
            "<project xmlns=\"http://maven.apache.org/POM/4.0.0\">\n<modelVersion>4.0.0</modelVersion>\n\
             <groupId>bench</groupId><artifactId>kafka</artifactId><version>1</version>\n<dependencies><dependency>\n\
             <groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>{KAFKA_VERSION}</version>\n\
             </dependency></dependencies>\n</project>\n"
        );
        write(&project.join("pom.xml"), &pom)?;
        let mut maven = Command::new("mvn");
        maven.current_dir(&project).args(["-q", "-B", "dependency:copy-dependencies"]);
        self.run_step(maven.args(["-DoutputDirectory=libs", "-DincludeScope=runtime"]))?;
        ensure_exists(&broker, "copying the dependencies")
    }

    fn run_step(&self, command: &mut Command) -> Result<(), PrepareError> {
        let run = run_tool(command, BUILD_TIMEOUT, &self.output_file())?;
        if !run.success {
            eprintln!("bench: {}", last_line(&run.output));
        }
        run.ensure_success()?;
        Ok(())
    }

    /// Returns one line per program with its name and version.
    pub fn versions(&self, brokers: &[Broker]) -> Vec<String> {
        let mut lines =
            vec![format!("client: librdkafka {}", self.version_output(&self.probe(), "version", "librdkafka="))];
        if brokers.contains(&Broker::Kafka) {
            let java = self.version_output(Path::new("java"), "--version", "");
            lines.push(format!(
                "kafka: Apache Kafka {KAFKA_VERSION}, default settings and its start script's JVM flags, {java}"
            ));
        }
        let version = |broker| self.version_output(&self.chronik(broker), "--version", "");
        lines.push(format!("chronik: {}", version(Broker::ChronikSync)));
        if self.has_previous() {
            lines.push(format!("chronik-previous: {}", version(Broker::ChronikPrevious)));
        }
        lines
    }

    /// Runs `program` with `flag` and returns the part of its first output line that follows `prefix`.
    fn version_output(&self, program: &Path, flag: &str, prefix: &str) -> String {
        let run = run_tool(Command::new(program).arg(flag), Duration::from_secs(20), &self.output_file());
        let output = run.map(|run| run.output).unwrap_or_default();
        let line = output.lines().next().unwrap_or("unknown").to_owned();
        line.split_once(prefix).map_or(line.clone(), |(_, rest)| rest.to_owned())
    }
}

fn make_directory(path: &Path) -> Result<(), PrepareError> {
    std::fs::create_dir_all(path).map_err(|source| PrepareError::File { path: path.to_owned(), source })
}

fn write(path: &Path, text: &str) -> Result<(), PrepareError> {
    std::fs::write(path, text).map_err(|source| PrepareError::File { path: path.to_owned(), source })
}

fn ensure_exists(path: &Path, step: &'static str) -> Result<(), PrepareError> {
    if path.exists() {
        return Ok(());
    }
    Err(PrepareError::MissingOutput { path: path.to_owned(), step })
}
