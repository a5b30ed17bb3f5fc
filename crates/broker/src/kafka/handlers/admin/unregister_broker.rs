//! Handler for UnregisterBroker (64, KIP-631), which decommissions a node: removes it permanently both as a broker and
//! as a member of the metadata quorum.

use chronik_metadata::request::UnregisterBroker;
use chronik_protocol::messages::{UnregisterBrokerRequest, UnregisterBrokerResponse};

use super::Context;
use crate::kafka::handlers::prelude::*;

define_api! {
    UnregisterBrokerRequest => async handle;
    handled_by: Controller, listeners: All, scheduling: Sequential, reads: Local, throttling: Always,
    permission: "ALTER on the cluster", guard: cluster_acl!(Alter, with_error_message),
    cost: |_, _| cost::PROPORTIONAL, audit: audit!(
        |r, _| [(resource_label("BROKER", &r.broker_id.to_string()), Value::Null)],
        |r, _| [(ALL_RESOURCES, r.error_code)]
    ),
}

async fn handle(cx: &Context<'_>, request: UnregisterBrokerRequest) -> UnregisterBrokerResponse {
    let request = UnregisterBroker { broker_id: request.broker_id };
    let response = UnregisterBrokerResponse::default();
    match cx.controller().unregister_broker(request).await {
        Ok(Ok(())) => response.with_error_message(None),
        Ok(Err(e)) => response.with_error_code(e.code().code()).with_error_message(Some(text(e.to_string()))),
        Err(e) => response.with_error_code(e.code().code()).with_error_message(Some(text(e.to_string()))),
    }
}
