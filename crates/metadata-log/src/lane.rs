//! The classes of requests to the controller.

use chronik_metadata::Request;

/// A class of requests to the controller. Each class has its own queue and its own connection for forwarding, so
/// requests keep their order within a class and never wait behind those of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Lane {
    /// The requests that brokers make for themselves, such as registrations and ISR changes.
    Cluster,
    /// Offset commits, changes of group state, and transactions. They share a lane so that plain and transactional
    /// offset commits keep their order.
    Groups,
    /// The administrative requests of clients.
    Admin,
    /// Broker heartbeats, clock reports and quorum status queries, which do not wait for a metadata commit.
    Heartbeats,
}

impl Lane {
    /// Returns the lane of a request that can change metadata, which is never [`Lane::Heartbeats`].
    pub(crate) fn of(request: &Request) -> Lane {
        match request {
            Request::CoordinatorWrite(_) | Request::Transactions(_) => Lane::Groups,
            Request::ElectLeaders(_) | Request::ChangeLogStart(_) | Request::ChangeLogStarts(_) => Lane::Admin,
            request if request.is_administrative() => Lane::Admin,
            _ => Lane::Cluster,
        }
    }
}
