//! `chronik up --demo`: marks a new cluster as a demo, and runs the demo's clients on a thread of this process.

use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use chronik_cli::CliError;
use chronik_cli::demo::{Demo, TopicIds};
use tokio::sync::oneshot;

use crate::exit::Failure;
use crate::secure::files;

/// The file that marks a cluster as a demo. It contains a JSON object with the ID of each topic that the demo created.
const MARKER_FILE: &str = "demo.json";
/// The contents of the marker before the demo has created its topics.
const NO_TOPICS: &str = "{}\n";

/// The marker file of a demo cluster, and its contents.
pub struct DemoMarker {
    path: PathBuf,
    topic_ids: TopicIds,
}

impl DemoMarker {
    /// Reads the marker of the cluster in `dir`, or creates it if the cluster has no nodes yet. Fails for any other
    /// cluster, because the demo must not mix its topics and groups with the user's.
    pub fn open(dir: &Path, has_nodes: bool) -> Result<DemoMarker, Failure> {
        let path = dir.join(MARKER_FILE);
        if !has_nodes {
            files::replace(&path, NO_TOPICS)?;
        } else if !path.exists() {
            return Err(Failure::Config(format!(
                "cannot use --demo: the cluster in {} was created without it; use --ephemeral or a different \
                 --data-dir for the demo",
                dir.display()
            )));
        }
        let topic_ids = serde_json::from_str(&files::read(&path)?).map_err(|e| {
            Failure::Config(format!("{} is corrupt: {e}; use a different --data-dir for the demo", path.display()))
        })?;
        Ok(DemoMarker { path, topic_ids })
    }

    /// Removes the marker of a demo that failed to start, so that the cluster in `dir` becomes an ordinary one.
    pub fn remove_if_unused(dir: &Path) -> Result<(), Failure> {
        let path = dir.join(MARKER_FILE);
        if !std::fs::read_to_string(&path).is_ok_and(|text| text == NO_TOPICS) {
            return Ok(());
        }
        std::fs::remove_file(&path).map_err(|e| Failure::Storage(format!("cannot remove {}: {e}", path.display())))
    }
}

/// The thread that runs the demo's clients.
pub struct DemoThread {
    stop: oneshot::Sender<()>,
    thread: JoinHandle<()>,
}

impl DemoThread {
    /// Starts the demo. Also returns a function that waits until the demo's topics and groups are ready, and fails if
    /// the demo fails or is stopped before that.
    pub fn start(
        DemoMarker { path, topic_ids }: DemoMarker,
        bootstrap: String,
        credentials: Option<PathBuf>,
    ) -> (DemoThread, impl FnOnce() -> Result<(), Failure>) {
        let (stop, stopped) = oneshot::channel();
        let (report, outcome) = mpsc::sync_channel(2);
        let thread = thread::spawn(move || {
            let save = |ids: &TopicIds| {
                let text = format!("{}\n", serde_json::json!(ids));
                files::replace(&path, &text).map_err(|e| CliError::Failed(e.to_string()))
            };
            // A send fails only if the receiver already has its result.
            let on_ready = || drop(report.send(Ok(())));
            let demo = Demo::new(&bootstrap, credentials, topic_ids);
            if let Err(e) = demo.and_then(|demo| demo.run(save, on_ready, stopped)) {
                let _ = report.send(Err(e.to_string()));
            }
        });
        let wait_until_ready = move || {
            let outcome = outcome.recv().unwrap_or_else(|_| Err("its thread has exited".to_owned()));
            outcome.map_err(|reason| Failure::Fatal(format!("cannot start the demo: {reason}")))
        };
        (DemoThread { stop, thread }, wait_until_ready)
    }

    /// Stops the clients, and waits until the consumers have left their groups.
    pub fn stop(self) {
        drop(self.stop);
        // A panic has already been printed, and must not prevent the nodes from stopping.
        let _ = self.thread.join();
    }
}
