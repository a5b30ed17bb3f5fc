//! Handlers for group membership, group administration and committed offsets.

mod consumer_group_describe;
mod consumer_group_heartbeat;
mod delete_groups;
mod describe_groups;
mod heartbeat;
mod join_group;
mod leave_group;
mod list_groups;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
mod sync_group;
mod txn_offset_commit;

use std::sync::Arc;

use chronik_metadata::features::GROUP_VERSION;
use chronik_metadata_log::ControllerHandle;
use chronik_protocol::StrBytes;
use chronik_protocol::error::ErrorCode;

use super::RequestContext;
use crate::context::settings::LiveSettings;
use crate::groups::Groups;

pub(crate) type Context<'a> = RequestContext<'a, Services>;

/// The broker services that the group handlers use.
pub(crate) struct Services {
    pub(crate) settings: Arc<LiveSettings>,
    pub(crate) controller: ControllerHandle,
    pub(crate) groups: Arc<Groups>,
}

fn owned(text: Option<StrBytes>) -> Option<String> {
    text.map(|text| text.to_string())
}

/// Returns whether the consumer protocol (KIP-848) is enabled by the `group.version` feature. As in Kafka, disabling it
/// does not remove the state of existing consumer groups.
fn has_consumer_protocol(cx: &Context<'_>) -> bool {
    cx.broker.controller.image().finalized_level(GROUP_VERSION) > 0
}

fn code(result: Result<(), ErrorCode>) -> i16 {
    result.err().unwrap_or(ErrorCode::None).code()
}
