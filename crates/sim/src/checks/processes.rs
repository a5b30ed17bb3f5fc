//! Checks that the controller rejects delayed requests from a broker's previous incarnation once a new incarnation has
//! registered.

use chronik_metadata::Response;
use chronik_metadata::request::HeartbeatResponse;

/// Checks the controller's response to a request from a broker's previous incarnation.
///
/// # Errors
///
/// Describes the violation if the controller accepted the request.
pub fn check_stale_response(response: &Response) -> Result<(), String> {
    let is_accepted = match response {
        Response::RegisterBroker(result) => result.is_ok(),
        Response::AllocateProducerIds(result) => result.is_ok(),
        Response::AlterPartition(result) => result.is_ok(),
        Response::RaiseLeaderEpochs(result) => *result != Ok(0),
        Response::GroupWrite(result) => result.is_ok(),
        // The simulation sends stale requests only of the types above. A response of any other type is unexpected, so
        // it fails the check.
        _ => true,
    };
    if is_accepted {
        Err(format!("M10: the controller accepted a request from a broker's previous incarnation: {response:?}"))
    } else {
        Ok(())
    }
}

/// Returns the violation message for a controller that accepted a heartbeat from a broker's previous incarnation.
pub fn stale_heartbeat_violation(response: &HeartbeatResponse) -> String {
    format!("M10: the controller accepted a heartbeat from a broker's previous incarnation: {response:?}")
}
