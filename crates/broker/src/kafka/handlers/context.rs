//! The request context that is passed to every handler.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use chronik_env::Env;
use chronik_protocol::frame::RequestHeader;

use super::metering::Meter;
use crate::access::authorization::Access;
use crate::context::origin::Origin;
use crate::limits::budget::{Owner, owner_of};
use crate::limits::offload::offload;
use crate::limits::time_slice::TimeSlice;

/// The context of one request. `B` is the set of broker services for the handler's API family.
pub(crate) struct RequestContext<'a, B> {
    pub(crate) broker: &'a B,
    pub(crate) origin: &'a Origin,
    pub(crate) header: &'a RequestHeader,
    /// The principal's permissions, or `None` if no authorizer is configured.
    pub(crate) access: Option<&'a Arc<Access>>,
    /// The quota meter, or `None` if no client quota is configured or the request is exempt from quotas.
    pub(crate) meter: Option<&'a Arc<Meter>>,
}

impl<B> RequestContext<'_, B> {
    pub(crate) fn version(&self) -> i16 {
        self.header.api_version
    }

    pub(crate) fn client_id(&self) -> &str {
        self.header.client_id.as_deref().unwrap_or_default()
    }

    /// Returns the client's IP address in Kafka's format, with a leading slash.
    pub(crate) fn client_host(&self) -> String {
        format!("/{}", self.origin.peer.ip().to_canonical())
    }

    /// Returns the identity whose budget is charged for the state that this request creates.
    pub(crate) fn owner(&self) -> Owner {
        owner_of(self.origin)
    }

    /// Yields to other connections if this request has used up its time slice. To preserve request order, this
    /// connection then starts no further request until [`RequestContext::mark_applied`] is called.
    pub(crate) async fn yield_if_expired(&self, time_slice: &mut TimeSlice, clock: &dyn chronik_env::clock::Clock) {
        if time_slice.is_expired(clock) {
            self.in_order(time_slice.yield_if_expired(clock)).await;
        }
    }

    /// Continues this request on a bulk thread. As after a yield, this connection starts no further request until
    /// [`RequestContext::mark_applied`] is called.
    pub(crate) async fn offload(&self, env: &Env) {
        self.in_order(offload(env)).await;
    }

    /// Awaits `work`. This connection starts no further request until [`RequestContext::mark_applied`] is called.
    pub(crate) async fn in_order<T>(&self, work: impl Future<Output = T>) -> T {
        self.origin.has_pending_effects.store(true, Ordering::Relaxed);
        work.await
    }

    /// Signals that the request has taken effect (for example, its records are appended), which allows the connection
    /// to start its next request.
    pub(crate) fn mark_applied(&self) {
        self.origin.has_pending_effects.store(false, Ordering::Release);
    }
}
