//! Delays client requests until the broker has finished starting.

use std::sync::Arc;

use chronik_metadata_log::ReadMark;
use chronik_protocol::types::Offset;
use tokio::sync::SetOnce;

use crate::kafka::dispatch::Api;

#[derive(Default)]
pub(crate) struct StartupGate {
    api: SetOnce<Arc<Api>>,
}

impl StartupGate {
    /// Installs the request handler and releases all waiting requests.
    pub(crate) fn open(&self, api: Arc<Api>) {
        // `set` cannot fail, because a broker starts only once.
        let _ = self.api.set(api);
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
        self.api.wait().await.clone()
    }
}
