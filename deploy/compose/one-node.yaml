# One Chronik node without authentication, for development.
#
#   docker compose --file one-node.yaml up --wait
#
# Clients on this machine connect to 127.0.0.1:9092, and other containers to chronik:19092.
name: chronik

services:
  chronik:
    image: ${BROKER_IMAGE:-localhost/chronik:0.1.0}
    hostname: chronik
    restart: unless-stopped
    # The node flushes its logs before it exits. Docker's default is 10 seconds.
    stop_grace_period: 5m
    ports:
      - 127.0.0.1:9092:9092
      - 127.0.0.1:9644:9644
    environment:
      KAFKA_LISTENERS: HOST://:9092,CONTAINERS://:19092
      KAFKA_ADVERTISED_LISTENERS: HOST://127.0.0.1:9092,CONTAINERS://chronik:19092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,CONTAINERS:PLAINTEXT
      CHRONIK_BOOTSTRAP: chronik:19092
    volumes:
      - data:/var/lib/kafka/data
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

volumes:
  data:
