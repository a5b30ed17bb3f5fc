//! Delays client requests until the broker has finished starting.

use std::sync::{Arc, OnceLock};

use chronik_metadata_log::ReadMark;
use chronik_protocol::types::Offset;
use tokio::sync::Notify;

use crate::kafka::dispatch::Api;

#[derive(Default)]
pub(crate) struct StartupGate {
    api: OnceLock<Arc<Api>>,
    /// The signal that wakes the waiting requests, in arrival order, when the broker has finished starting.
    opened: Notify,
}

impl StartupGate {
    /// Installs the request handler and releases all waiting requests.
    pub(crate) fn open(&self, api: Arc<Api>) {
        // `set` cannot fail, because a broker starts only once.
        let _ = self.api.set(api);
        self.opened.notify_waiters();
    }

    /// Returns the request handler, or `None` if the broker is still starting.
    pub(super) fn api(&self) -> Option<&Arc<Api>> {
        self.api.get()
    }

    /// Returns the offset of the latest metadata image, or -1 if the broker is still starting.
    pub(super) fn metadata_offset(&self) -> Offset {
        self.api().map_or(Offset::UNKNOWN, |api| api.image().offset())
    }

    /// Returns the mark for the requests that have been read by now.
    pub(super) fn read_mark(&self) -> ReadMark {
        self.api().map_or(ReadMark::NOW, |api| api.controller.read_mark())
    }

    /// Waits until the broker has started and returns the request handler.
    pub(super) async fn wait(&self) -> Arc<Api> {
        loop {
            let opened = self.opened.notified();
            match self.api.get() {
                Some(api) => return api.clone(),
                // No wakeup is lost, because the `opened` future was created before the check above and receives every
                // later notification.
                None => opened.await,
            }
        }
    }
}
