//! Whom quotas leave alone. Time on a thread is real here: in a simulation none passes.

use chronik_protocol::Uuid;
use chronik_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use chronik_protocol::messages::fetch_request::ReplicaState;
use chronik_protocol::messages::{AlterClientQuotasRequest, BrokerId};
use chronik_wire_tests::broker::Broker;
use chronik_wire_tests::errors::NONE;

use crate::rights::{User, fetch, text};

/// A follower that waits holds up every producer.
#[test]
fn the_time_that_all_clients_may_take_is_no_limit_for_followers() {
    let broker = Broker::start().unwrap_or_else(|e| panic!("{e}"));
    // It would keep the quota for all other tests.
    if broker.is_oracle() {
        return;
    }
    let id = Uuid::from_bytes(broker.fresh_topic("followed").expect("a topic"));
    let user = || User { conn: broker.connect().expect("a connection") };
    let all = EntityData::default().with_entity_type(text("client-id")).with_entity_name(None);
    let next_to_none = OpData::default().with_key(text("request_percentage")).with_value(1e-9);
    let quota = EntryData::default().with_entity(vec![all]).with_ops(vec![next_to_none]);
    let set = user().ask(1, AlterClientQuotasRequest::default().with_entries(vec![quota])).expect("an answer");
    assert_eq!(set.entries[0].error_code, NONE);
    let throttle_ms = |replica| {
        let state = ReplicaState::default().with_replica_id(BrokerId(replica));
        user().ask(15, fetch(15, "", id, 0).with_replica_state(state)).expect("an answer").throttle_time_ms
    };
    assert!(throttle_ms(-1) > 0, "a consumer waits");
    assert_eq!(throttle_ms(2), 0);
}
