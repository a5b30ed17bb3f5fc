# Three Chronik nodes without authentication, for development.
#
#   docker compose --file three-nodes.yaml up --wait
#
# Clients on this machine connect to 127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094, and other containers to
# chronik-1:19092,chronik-2:19092,chronik-3:19092.
name: chronik-cluster

x-node: &node
  image: ${BROKER_IMAGE:-localhost/chronik:0.1.0}
  restart: unless-stopped
  # A node hands over its partition leaderships and flushes its logs before it exits. Docker's default is 10 seconds.
  stop_grace_period: 5m
  healthcheck:
    # The image has no HTTP client, so bash sends the request.
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/9644 && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 && grep -x ready <&3
    interval: 2s
    timeout: 5s
    retries: 5
    start_period: 5m

x-environment: &environment
  KAFKA_LISTENERS: HOST://:9092,CONTAINERS://:19092,NODES://:19093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,CONTAINERS:PLAINTEXT,NODES:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: NODES
  KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: chronik-1:19093,chronik-2:19093,chronik-3:19093
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  CHRONIK_BOOTSTRAP: chronik-1:19092,chronik-2:19092,chronik-3:19092

# The nodes must not depend on each other, because a new cluster forms only when all three are running.
services:
  chronik-1:
    <<: *node
    hostname: chronik-1
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9644:9644
    environment:
      <<: *environment
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:9092,CONTAINERS://chronik-1:19092,NODES://chronik-1:19093
    volumes:
      - data-1:/var/lib/kafka/data

  chronik-2:
    <<: *node
    hostname: chronik-2
    ports:
      - 127.0.0.1:9093:9092
      - 127.0.0.1:9645:9644
    environment:
      <<: *environment
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:9093,CONTAINERS://chronik-2:19092,NODES://chronik-2:19093
    volumes:
      - data-2:/var/lib/kafka/data

  chronik-3:
    <<: *node
    hostname: chronik-3
    ports:
      - 127.0.0.1:9094:9092
      - 127.0.0.1:9646:9644
    environment:
      <<: *environment
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:9094,CONTAINERS://chronik-3:19092,NODES://chronik-3:19093
    volumes:
      - data-3:/var/lib/kafka/data

volumes:
  data-1:
  data-2:
  data-3:
