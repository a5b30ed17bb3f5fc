//! Creates Python virtual environments in the target directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::run::{Failed, output, read, root, run, target_dir};

/// Succeeds if the interpreter is new enough and can create virtual environments, which Debian packages separately.
const PROBE: &str = "import sys, ensurepip, venv; sys.exit(sys.version_info < (3, 11))";
/// The interpreters to try. A version manager's `python3` can hide a newer one of the system.
const INTERPRETERS: [&str; 2] = ["python3", "/usr/bin/python3"];

/// Returns the `bin` directory of the virtual environment `name`. Creates the environment first, unless it was already
/// created from the current contents of the `requirements` file.
pub fn environment(name: &str, requirements: &Path) -> Result<PathBuf, Failed> {
    let dir = target_dir().join(name);
    let bin = dir.join("bin");
    let stamp = dir.join("requirements.txt");
    let pins = read(requirements)?;
    // The interpreter is a symbolic link, which breaks if Python is uninstalled.
    if bin.join("python").exists() && fs::read_to_string(&stamp).is_ok_and(|installed| installed == pins) {
        return Ok(bin);
    }
    let python = interpreter()?;
    println!("installing {} into {}", requirements.display(), dir.display());
    run(Command::new(python).args(["-m", "venv", "--clear"]).arg(&dir))?;
    let mut pip = Command::new(bin.join("python"));
    pip.args(["-m", "pip", "--disable-pip-version-check", "install", "--quiet", "--no-cache-dir", "--requirement"]);
    run(pip.arg(requirements))?;
    fs::write(&stamp, pins).map_err(|e| Failed(format!("cannot write {}: {e}", stamp.display())))?;
    Ok(bin)
}

/// Returns a command that runs `program` from the tests' virtual environment in `tests/`. The tools keep their caches
/// in the target directory.
pub fn test_tool(program: &str) -> Result<Command, Failed> {
    let tests = root().join("tests");
    let caches = target_dir().join("python-caches");
    let mut command = Command::new(environment("python", &tests.join("requirements.txt"))?.join(program));
    command.current_dir(tests).env("CARGO_TARGET_DIR", target_dir());
    for (variable, name) in
        [("PYTHONPYCACHEPREFIX", "bytecode"), ("RUFF_CACHE_DIR", "ruff"), ("MYPY_CACHE_DIR", "mypy")]
    {
        command.env(variable, caches.join(name));
    }
    Ok(command)
}

fn interpreter() -> Result<&'static str, Failed> {
    let is_usable = |python: &&str| output(Command::new(python).args(["-c", PROBE])).is_ok();
    INTERPRETERS.into_iter().find(is_usable).ok_or_else(|| {
        Failed(
            "Python 3.11 or later with the venv module is required. On Debian or Ubuntu, install it with `sudo apt-get \
             install python3-venv`"
                .into(),
        )
    })
}
