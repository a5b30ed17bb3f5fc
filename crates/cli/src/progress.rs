//! A progress indicator for long-running commands, shown on standard error only if that is a terminal.

use std::io::IsTerminal;
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// A progress counter on the terminal, which is erased when this value is dropped.
pub struct Progress(ProgressBar);

impl Progress {
    /// Creates a counter for a command that reads standard input. It is shown only if standard error is a terminal and
    /// standard input is not, so that it does not interfere with typing.
    pub fn new(label: &'static str) -> Self {
        let visible = std::io::stderr().is_terminal() && !std::io::stdin().is_terminal();
        Progress::with_visibility(label, visible)
    }

    /// Creates a counter for a command that prints its output only when it finishes. It is shown if standard error is a
    /// terminal.
    pub fn until_done(label: &'static str) -> Self {
        Progress::with_visibility(label, std::io::stderr().is_terminal())
    }

    /// Creates a bar that is full at `total`. It is shown if standard error is a terminal.
    pub fn bar(label: &'static str, total: u64) -> Self {
        let progress = Progress::until_done(label);
        if let Ok(style) = ProgressStyle::with_template("{msg} {wide_bar} {percent}% ({elapsed}, {eta} left)") {
            progress.0.set_style(style);
        }
        progress.0.set_length(total);
        progress
    }

    /// Raises the total of a bar.
    pub fn extend(&self, count: u64) {
        self.0.inc_length(count);
    }

    fn with_visibility(label: &'static str, shown: bool) -> Self {
        let target = if shown { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let bar = ProgressBar::with_draw_target(None, target);
        if let Ok(style) = ProgressStyle::with_template("{human_pos} {msg} ({per_sec}, {elapsed})") {
            bar.set_style(style);
        }
        bar.set_message(label);
        if shown {
            bar.enable_steady_tick(Duration::from_millis(250));
        }
        Progress(bar)
    }

    pub fn add(&self, count: u64) {
        self.0.inc(count);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.0.finish_and_clear();
    }
}
