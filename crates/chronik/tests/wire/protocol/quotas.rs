//! Tests exemptions from request quotas. These need a real process, because request handling takes no time in the
//! simulation.

use crate::support::broker::Broker;
use crate::support::errors::NONE;
use chronik_protocol::Uuid;
use chronik_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use chronik_protocol::messages::fetch_request::ReplicaState;
use chronik_protocol::messages::{AlterClientQuotasRequest, BrokerId};

use crate::protocol::authorization::{User, fetch, text};

/// Request quotas must not apply to followers, because throttling a follower would delay every `acks=all` producer.
#[test]
fn default_request_quota_does_not_throttle_followers() {
    let broker = Broker::start().unwrap_or_else(|e| panic!("{e}"));
    // On a shared broker, the quota would affect all other tests.
    if broker.is_apache_kafka() {
        return;
    }
    let id = Uuid::from_bytes(broker.fresh_topic("followed").expect("topic should be created"));
    let user = || User { conn: broker.connect().expect("connection should open") };
    let all = EntityData::default().with_entity_type(text("client-id")).with_entity_name(None);
    let tiny_quota = OpData::default().with_key(text("request_percentage")).with_value(1e-9);
    let quota = EntryData::default().with_entity(vec![all]).with_ops(vec![tiny_quota]);
    let set = user()
        .call(1, AlterClientQuotasRequest::default().with_entries(vec![quota]))
        .expect("request should get a response");
    assert_eq!(set.entries[0].error_code, NONE);
    let throttle_ms = |replica| {
        let state = ReplicaState::default().with_replica_id(BrokerId(replica));
        user()
            .call(15, fetch(15, "", id, 0).with_replica_state(state))
            .expect("request should get a response")
            .throttle_time_ms
    };
    assert!(throttle_ms(-1) > 0, "a consumer must be throttled");
    assert_eq!(throttle_ms(2), 0);
}
