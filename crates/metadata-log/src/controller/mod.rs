//! The controller task, which runs the controller's state machine on the leader of the metadata log, and the handle
//! through which any node sends requests to it.

mod barriers;
mod brokers;
mod forward;
mod handle;
mod inbox;
mod partition_changes;
mod task;
mod term;

pub use barriers::ReadMark;
pub use forward::Forward;
pub(crate) use forward::{ForwardedRequest, ForwardedResponse};
pub use handle::{ControllerHandle, ControllerOptions, MemberState, SubmitError};
pub use task::run_controller;
