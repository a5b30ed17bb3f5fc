# Build from the repository root:
#   docker build --file deploy/docker/Dockerfile --tag chronik .
FROM rust:1-bookworm AS build
WORKDIR /src
COPY . .
RUN cargo build --locked --release --package chronik

# The runtime image needs sh and bash, because Testcontainers and the entry point use them.
FROM debian:bookworm-slim
COPY --from=build /src/target/release/chronik /usr/local/bin/chronik
COPY deploy/docker/etc /etc
# The links let Chronik stand in for Apache Kafka's command-line tools, at the paths that Kafka's images use.
RUN useradd --create-home kafka \
    && install --directory --owner kafka /var/lib/kafka/data \
    && mkdir --parents /opt/kafka/bin \
    && for tool in topics console-producer console-consumer consumer-groups configs acls get-offsets delete-records broker-api-versions; do \
        ln --symbolic /usr/local/bin/chronik "/opt/kafka/bin/kafka-$tool.sh"; \
    done
USER kafka
VOLUME /var/lib/kafka/data
EXPOSE 9092 9644
CMD ["/etc/kafka/docker/run"]
