//! Runs a list of steps to the end, even if some fail, and prints a table of their results and durations.

use std::fmt::Write;
use std::process::Command;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use crate::run::{Failed, run_with_low_priority};

/// A named part of a test run.
pub struct Step<'a> {
    pub name: &'static str,
    /// An earlier step whose failure would make this one fail for the same reason.
    pub needs: Option<&'static str>,
    action: Action<'a>,
}

enum Action<'a> {
    Foreground(&'a dyn Fn() -> Result<(), Failed>),
    Background(&'a dyn Fn() -> Vec<Command>),
}

impl<'a> Step<'a> {
    /// Creates a step that runs regardless of the other steps' results.
    pub const fn new(name: &'static str, run: &'a dyn Fn() -> Result<(), Failed>) -> Self {
        Step { name, needs: None, action: Action::Foreground(run) }
    }

    /// Creates a step that runs `commands` in order, with a low priority, while the later steps run. The commands must
    /// not compile anything, because they would hold Cargo's lock and replace files that the later steps use.
    pub const fn in_background(name: &'static str, commands: &'a dyn Fn() -> Vec<Command>) -> Self {
        Step { name, needs: None, action: Action::Background(commands) }
    }

    /// Makes this step depend on the step `name`.
    pub const fn after(self, name: &'static str) -> Self {
        Step { needs: Some(name), ..self }
    }
}

enum Outcome {
    Passed,
    Failed(Failed),
    NotRun,
}

impl From<Result<(), Failed>> for Outcome {
    fn from(result: Result<(), Failed>) -> Self {
        result.map_or_else(Outcome::Failed, |()| Outcome::Passed)
    }
}

type Row = (&'static str, Outcome, Duration);

/// A step that was started in the background. Its thread returns the step's row and its output.
struct BackgroundStep {
    name: &'static str,
    thread: JoinHandle<(Row, Vec<u8>)>,
}

impl BackgroundStep {
    fn start(name: &'static str, commands: Vec<Command>) -> Self {
        println!("== {name} (in the background)");
        let thread = thread::spawn(move || {
            let start = Instant::now();
            let mut output = Vec::new();
            let results = commands.iter().map(|command| run_with_low_priority(command, &mut output));
            let outcome = results.fold(Ok(()), Result::and).into();
            ((name, outcome, start.elapsed()), output)
        });
        BackgroundStep { name, thread }
    }

    /// Waits for the step to end, and prints its output.
    fn join(self) -> Row {
        println!("== {} (output of the background step)", self.name);
        let (row, output) = self.thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        print!("{}", String::from_utf8_lossy(&output));
        row
    }
}

/// Starts the steps in order, and waits for all of them. The error lists every step that failed.
pub fn run<'a>(steps: impl IntoIterator<Item = &'a Step<'a>>) -> Result<(), Failed> {
    let run_start = Instant::now();
    let mut rows: Vec<Row> = Vec::new();
    let mut background: Vec<BackgroundStep> = Vec::new();
    for step in steps {
        // Output is printed only between steps, so that it does not mix with that of another step.
        let is_due = |other: &mut BackgroundStep| other.thread.is_finished() || step.needs == Some(other.name);
        rows.extend(background.extract_if(.., is_due).map(BackgroundStep::join));
        let start = Instant::now();
        let is_blocked =
            rows.iter().any(|(name, outcome, _)| step.needs == Some(name) && !matches!(outcome, Outcome::Passed));
        match step.action {
            _ if is_blocked => rows.push((step.name, Outcome::NotRun, Duration::ZERO)),
            Action::Foreground(run) => {
                println!("== {}", step.name);
                rows.push((step.name, run().into(), start.elapsed()));
            }
            Action::Background(commands) => background.push(BackgroundStep::start(step.name, commands())),
        }
    }
    rows.extend(background.into_iter().map(BackgroundStep::join));
    println!("\n{}", table(&rows, run_start.elapsed()));
    let failures = rows.iter().filter_map(|(name, outcome, _)| match outcome {
        Outcome::Failed(reason) => Some(format!("step {name} failed: {reason}")),
        Outcome::Passed | Outcome::NotRun => None,
    });
    let failures: Vec<_> = failures.collect();
    if failures.is_empty() { Ok(()) } else { Err(Failed(failures.join("\nxtask: "))) }
}

/// Formats the results. `total` is less than the sum of the rows if steps overlapped.
fn table(rows: &[Row], total: Duration) -> String {
    let mut text = format!("{:<16} {:<8} {:>7}\n", "step", "result", "seconds");
    for (name, outcome, duration) in rows {
        let result = match outcome {
            Outcome::Passed => "passed",
            Outcome::Failed(_) => "FAILED",
            Outcome::NotRun => "not run",
        };
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{name:<16} {result:<8} {:>7}", duration.as_secs());
    }
    format!("{text}{:<25} {:>7}", "total", total.as_secs())
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[test]
    fn all_failures_are_reported_and_only_dependent_steps_are_skipped() {
        let ran = RefCell::new(Vec::new());
        let action = |name: &'static str, passes: bool| {
            let ran = &ran;
            move || {
                ran.borrow_mut().push(name);
                if passes { Ok(()) } else { Err(Failed(format!("{name} is broken"))) }
            }
        };
        let (a, b, c, d, e) =
            (action("a", false), action("b", true), action("c", true), action("d", true), action("e", false));
        let steps = [
            Step::new("a", &a),
            Step::new("b", &b).after("a"),
            Step::new("c", &c).after("b"),
            Step::new("d", &d).after("not selected"),
            Step::new("e", &e).after("d"),
        ];
        let Failed(message) = run(&steps).unwrap_err();
        assert_eq!(message, "step a failed: a is broken\nxtask: step e failed: e is broken");
        assert_eq!(*ran.borrow(), ["a", "d", "e"]);
    }

    fn shell(script: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", script]);
        command
    }

    #[test]
    fn background_step_overlaps_later_steps_and_its_failure_is_reported() {
        let file = std::env::temp_dir().join(format!("xtask-steps-{}", std::process::id()));
        let wait_for_file = || {
            let script = r#"for _ in $(seq 600); do rm "$FILE" && exit; sleep 0.1; done; exit 1"#;
            let mut command = shell(script);
            command.env("FILE", &file);
            vec![command]
        };
        let create_file = || std::fs::write(&file, "").map_err(|e| Failed(e.to_string()));
        let (fail, must_not_run) = (|| vec![shell("exit 3"), shell("true")], || Err(Failed("it ran".into())));
        let steps = [
            Step::in_background("waits", &wait_for_file),
            Step::in_background("needed", &fail),
            Step::new("blocked", &must_not_run).after("needed"),
            Step::new("creates", &create_file),
            Step::in_background("last", &fail),
        ];
        let Failed(message) = run(&steps).unwrap_err();
        let mut failures: Vec<_> = message.split("\nxtask: ").collect();
        failures.sort_unstable();
        assert_eq!(
            failures,
            ["last", "needed"].map(|name| format!("step {name} failed: `sh -c exit 3`: exit status: 3"))
        );
        assert!(!file.exists());
    }

    #[test]
    fn background_command_has_the_lowest_priority_and_its_output_is_captured() {
        let mut command = shell("echo $(ps -o nice= -p $$ || nice) $WORD; pwd >&2");
        let mut output = Vec::new();
        run_with_low_priority(command.env("WORD", "word").current_dir("/"), &mut output).unwrap();
        assert!(output.ends_with(b"19 word\n/\n"), "{}", String::from_utf8_lossy(&output));
    }
}
