//! Runs a list of steps to the end, even if some fail, and prints a table of their results and durations.

use std::fmt::Write;
use std::time::{Duration, Instant};

use crate::run::Failed;

/// A named part of a test run.
pub struct Step<'a> {
    pub name: &'static str,
    /// An earlier step whose failure would make this one fail for the same reason.
    pub needs: Option<&'static str>,
    pub run: &'a dyn Fn() -> Result<(), Failed>,
}

impl<'a> Step<'a> {
    /// Creates a step that runs regardless of the other steps' results.
    pub const fn new(name: &'static str, run: &'a dyn Fn() -> Result<(), Failed>) -> Self {
        Step { name, needs: None, run }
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

type Row = (&'static str, Outcome, Duration);

/// Runs the steps in order. The error lists every step that failed.
pub fn run<'a>(steps: impl IntoIterator<Item = &'a Step<'a>>) -> Result<(), Failed> {
    let mut rows: Vec<Row> = Vec::new();
    for step in steps {
        let start = Instant::now();
        let is_blocked =
            rows.iter().any(|(name, outcome, _)| step.needs == Some(name) && !matches!(outcome, Outcome::Passed));
        let outcome = if is_blocked {
            Outcome::NotRun
        } else {
            println!("== {}", step.name);
            (step.run)().map_or_else(Outcome::Failed, |()| Outcome::Passed)
        };
        rows.push((step.name, outcome, start.elapsed()));
    }
    println!("\n{}", table(&rows));
    let failures = rows.iter().filter_map(|(name, outcome, _)| match outcome {
        Outcome::Failed(reason) => Some(format!("step {name} failed: {reason}")),
        Outcome::Passed | Outcome::NotRun => None,
    });
    let failures: Vec<_> = failures.collect();
    if failures.is_empty() { Ok(()) } else { Err(Failed(failures.join("\nxtask: "))) }
}

fn table(rows: &[Row]) -> String {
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
    let total: Duration = rows.iter().map(|(_, _, duration)| *duration).sum();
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
}
