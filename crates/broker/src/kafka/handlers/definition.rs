//! The definition of an API: everything that the dispatcher needs to know about it (`docs/decisions/protocol.md`).

use std::borrow::BorrowMut;
use std::collections::VecDeque;
use std::sync::Arc;

use chronik_env::fs::FileSlice;
use chronik_metadata::Image;
use chronik_protocol::messages::*;
use chronik_protocol::request::Request;
use chronik_protocol::{Encodable, with_apis};

use super::audited::Audit;
use super::{RequestContext, Throttled};
use crate::access::authorization::Access;
use crate::access::authorization::guards::{Allowed, Finisher, Guarded};
use crate::context::origin::Origin;

/// Defines an API by implementing [`Handler`] for its request. The first line names the handler function, and the
/// fields are those of [`Policy`] and [`Handler`]. The calling module must import [`super::prelude`].
macro_rules! define_api {
    (
        $request:ident => $($handler:ident)+;
        handled_by: $handled_by:ident, listeners: $listeners:ident, scheduling: $scheduling:ident, reads: $reads:ident,
        throttling: $throttling:ident $(($is_exempt:expr))?,
        permission: $permission:literal, guard: $guard:expr, cost: $cost:expr, audit: $audit:expr,
    ) => {
        impl Handler for $request {
            type Services = super::Services;
            const POLICY: Policy = Policy {
                handled_by: HandledBy::$handled_by,
                listeners: Listeners::$listeners,
                scheduling: Scheduling::$scheduling,
                reads: Reads::$reads,
                permission: $permission,
            };
            const THROTTLING: Throttling<Self> = Throttling::$throttling $(($is_exempt))?;
            const GUARD: fn(Self, &Arc<Access>) -> Guarded<Self> = $guard;
            const COST: fn(&Self, &chronik_metadata::Image) -> usize = $cost;
            const AUDIT: Option<Audit<Self>> = $audit;

            fn handle(cx: &Context<'_>, permit: Permit<Self>) -> impl Future<Output = impl Output<Self::Response>> {
                define_api!(@call $($handler)+(cx, permit.into_request()))
            }
        }
    };
    (@call async $handler:ident $arguments:tt) => { $handler $arguments };
    (@call $handler:ident $arguments:tt) => { std::future::ready($handler $arguments) };
}

pub(crate) use define_api;

/// The request of a supported API. No item has a default, so a definition cannot omit one.
#[diagnostic::on_unimplemented(message = "`{Self}` has no `define_api!` in a handler module")]
pub(crate) trait Handler: Request<Response: 'static> + Throttled + Sized + 'static {
    /// The services of the handler's API family.
    type Services;
    const POLICY: Policy;
    const THROTTLING: Throttling<Self>;
    /// Removes the unauthorized resources from a request. It runs only if an authorizer is configured.
    const GUARD: fn(Self, &Arc<Access>) -> Guarded<Self>;
    /// Estimates the work of a request in the units of [`super::cost`]. An expensive request moves to a bulk thread.
    const COST: fn(&Self, &Image) -> usize;
    /// The way the request's changes are recorded, or `None` if it is not an administrative change.
    const AUDIT: Option<Audit<Self>>;

    fn handle(
        cx: &RequestContext<'_, Self::Services>,
        permit: Permit<Self>,
    ) -> impl Future<Output = impl Output<Self::Response>>;
}

/// The properties of an API that are the same for all of its requests.
#[cfg_attr(not(test), expect(dead_code, reason = "only the reference page reads `handled_by` and `permission`"))]
pub(crate) struct Policy {
    pub(crate) handled_by: HandledBy,
    pub(crate) listeners: Listeners,
    pub(crate) scheduling: Scheduling,
    pub(crate) reads: Reads,
    /// The ACLs that the API requires, as text for the reference page. It is empty if no ACL is required.
    pub(crate) permission: &'static str,
}

/// The broker to which a client must send a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandledBy {
    /// Any broker handles the request.
    AnyBroker,
    /// The leader of the partition handles the request.
    PartitionLeader,
    /// The coordinator of the group or the transactional ID handles the request.
    Coordinator,
    /// Any broker accepts the request and forwards it to the active controller.
    Controller,
}

/// The way a request is scheduled relative to other requests on the same connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scheduling {
    /// The request starts only after all earlier requests on its connection have been responded to.
    Sequential,
    /// The next request on the connection can start before this one has been responded to. This is safe because the
    /// request takes effect as soon as its handler starts.
    Pipelined,
    /// The request is handled in order on its connection, but can wait a long time for other clients, as Fetch and
    /// JoinGroup do. It releases its request buffer while it waits.
    LongPoll,
}

/// The listeners that serve an API.
#[derive(PartialEq)]
pub(crate) enum Listeners {
    /// Controller listeners also serve the API. As in Kafka, they serve only authentication and cluster administration
    /// (KIP-919), and no records, offsets or groups.
    All,
    BrokerOnly,
}

/// The metadata that a request sees if `metadata.read.quorum` is enabled.
#[derive(PartialEq)]
pub(crate) enum Reads {
    /// The request uses the local metadata image as it is.
    Local,
    /// The request reports metadata, so it first confirms with a majority of voters that the image is up to date.
    Quorum,
}

/// The requests of an API to which client quotas apply.
pub(crate) enum Throttling<R: Handler> {
    Always,
    Never,
    /// The function returns whether a request is exempt.
    Unless(fn(&R::Services, &Origin, &R) -> bool),
}

impl<R: Handler> Throttling<R> {
    pub(crate) fn applies(self, services: &R::Services, origin: &Origin, request: &R) -> bool {
        match self {
            Throttling::Always => true,
            Throttling::Never => false,
            Throttling::Unless(is_exempt) => !is_exempt(services, origin, request),
        }
    }
}

macro_rules! policies {
    ($($name:ident($request:ident) $versions:expr,)*) => {
        /// Returns the policy of the API with the given key, or `None` if it is not supported.
        pub(crate) fn policy(key: i16) -> Option<&'static Policy> {
            Some(match key { $($request::KEY => &$request::POLICY,)* _ => return None })
        }
    };
}

with_apis!(policies);

pub(crate) fn is_served_by_controllers(key: i16) -> bool {
    policy(key).is_some_and(|policy| policy.listeners == Listeners::All)
}

/// A request that has passed its guard. Only [`authorize`] can create one, and a handler cannot be called without it.
pub(crate) struct Permit<R>(R);

impl<R> Permit<R> {
    pub(super) fn into_request(self) -> R {
        self.0
    }
}

/// The permit for a handler, and the callback that completes its response.
type Authorized<R> = (Permit<R>, Finisher<<R as Request>::Response>);

/// Runs the guard of a request and starts auditing it, if an authorizer is configured (`access` is not `None`).
/// Otherwise the changes of an audited API are logged with the context that `unconditional` returns.
///
/// # Errors
///
/// Returns the outcome of a request that is denied as a whole, or that has too many changes to audit.
pub(crate) fn authorize<R: Handler>(
    request: R,
    access: Option<&Arc<Access>>,
    unconditional: &dyn Fn() -> Arc<Access>,
) -> Result<Authorized<R>, Outcome<R::Response>> {
    let mut allowed = match access {
        Some(access) => R::GUARD(request, access).map_err(|response| response.finish(None))?,
        None => Allowed::whole(request),
    };
    if let Some(audit) = R::AUDIT {
        let changes = match access {
            Some(access) => audit.track(&allowed.request, access).map_err(Outcome::Close)?,
            None => audit.track_unlimited(&allowed.request, &unconditional()),
        };
        allowed = audit.attach(allowed, changes);
    }
    let Allowed { request, finisher } = allowed;
    Ok((Permit(request), finisher))
}

/// The result of a request, before it is encoded.
pub(crate) enum Outcome<B> {
    /// A response, with the file ranges that fill its placeholders for record data, in order.
    Response(B, VecDeque<FileSlice>),
    /// A response that the client does not expect, and the reason for closing the connection if it has an error.
    Unsent(B, Option<String>),
    /// The reason for closing the connection.
    Close(String),
}

/// The return value of a handler whose API has the response `R`. Most handlers return `R` itself.
pub(crate) trait Output<R> {
    /// The value to encode, which contains the response.
    type Body: Encodable + BorrowMut<R>;

    /// Applies `finisher` to the response.
    fn finish(self, finisher: Finisher<R>) -> Outcome<Self::Body>;
}

impl<R: Encodable> Output<R> for R {
    type Body = R;

    fn finish(self, finisher: Finisher<R>) -> Outcome<R> {
        Output::<R>::finish((self, VecDeque::new()), finisher)
    }
}

impl<R: Encodable> Output<R> for (R, VecDeque<FileSlice>) {
    type Body = R;

    fn finish(mut self, finisher: Finisher<R>) -> Outcome<R> {
        if let Some(finish) = finisher {
            finish(&mut self.0);
        }
        Outcome::Response(self.0, self.1)
    }
}

#[cfg(test)]
mod tests {
    use chronik_protocol::api::{Api, TABLE};

    use super::*;

    const PAGE_HEADER: &str = "\
# Supported Kafka APIs

Every client listener supports the APIs and versions in the table below. Clients select a version automatically with the ApiVersions
request.

As in Apache Kafka, the broker closes the connection if a request uses an unsupported API or version. The exception is an ApiVersions
request with a newer version, which receives an `UNSUPPORTED_VERSION` error so that the client can retry with an older one.

Produce is advertised from version 0, because librdkafka disables compression otherwise, but versions 0 to 2 are not supported.

The **Required ACLs** column applies only if `authorizer.class.name` is set. Without an authorizer, ACLs are not checked.

| API | Key | Versions | Handled by | Required ACLs |
|---|---|---|---|---|
";

    fn render_page() -> String {
        let row = |api: &Api| {
            let policy = policy(api.key).expect("every supported API has a policy");
            let handler = match policy.handled_by {
                HandledBy::AnyBroker => "Any broker",
                HandledBy::PartitionLeader => "Partition leader",
                HandledBy::Coordinator => "Coordinator",
                HandledBy::Controller => "Controller (through any broker)",
            };
            let acls = if policy.permission.is_empty() { "None" } else { policy.permission };
            format!("| {} | {} | {}–{} | {handler} | {acls} |\n", api.name, api.key, api.min, api.max)
        };
        PAGE_HEADER.to_owned() + &TABLE.iter().map(row).collect::<String>()
    }

    /// If `WRITE_PAGE` is set, as it is by `cargo xtask docs`, this test regenerates `docs/reference/apis.md` before
    /// comparing it with the definitions.
    #[test]
    fn the_reference_page_matches_the_definitions() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/apis.md");
        if std::env::var_os("WRITE_PAGE").is_some() {
            std::fs::write(path, render_page()).expect("failed to write docs/reference/apis.md");
        }
        let on_disk = std::fs::read_to_string(path).unwrap_or_default();
        assert_eq!(on_disk, render_page(), "docs/reference/apis.md is out of date; run `cargo xtask docs`");
    }
}
