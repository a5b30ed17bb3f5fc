#!/bin/bash
# Derives the settings that differ from pod to pod or that are secret, and then runs the image's entry point.
set -eu

fail() {
    echo "chronik: $1" >&2
    exit 78
}

# The list is not in the pod template, because a change to the number of pods would then restart all of them.
KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS=$(</mnt/cluster/nodes)
export KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS

export KAFKA_ADVERTISED_LISTENERS="CLIENTS://$POD_HOST:9092,NODES://$POD_HOST:9093"
if [ -n "${EXTERNAL_HOST:-}" ]; then
    port=${EXTERNAL_PORT:-$((FIRST_NODE_PORT + KAFKA_NODE_ID))}
    KAFKA_ADVERTISED_LISTENERS+=",EXTERNAL://${EXTERNAL_HOST//"{id}"/$KAFKA_NODE_ID}:$port"
fi

if [ "${KAFKA_BROKER_RACK-unused}" = "" ]; then
    fail "racks.enabled is set, but this pod has no label topology.kubernetes.io/zone; check that its Kubernetes node \
has that label and that the feature gate PodTopologyLabelsAdmission is enabled, and then delete the pod"
fi

if [ -e /mnt/admin/password ]; then
    password=$(</mnt/admin/password)
    if [[ -z $password || $password == *[\"\\[:cntrl:]]* ]]; then
        fail "the password in security.admin.secretName must be one line without double quotes or backslashes"
    fi
    module=org.apache.kafka.common.security.scram.ScramLoginModule
    # A new cluster creates this user.
    export KAFKA_SASL_JAAS_CONFIG="$module required username=\"admin\" password=\"$password\";"
    # The preStop hook and `kubectl exec` use this profile.
    (
        umask 077
        printf '%s\n' security.protocol=SASL_SSL sasl.mechanism=SCRAM-SHA-512 ssl.truststore.type=PEM \
            ssl.truststore.location=/etc/kafka/secrets/truststore.pem "sasl.jaas.config=$KAFKA_SASL_JAAS_CONFIG" \
            >"$CHRONIK_PROFILE"
    )
fi

exec /etc/kafka/docker/run
