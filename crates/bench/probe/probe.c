/*
 * The benchmark client. Each run performs one measurement against one bootstrap address and prints one line of
 * `key=value` pairs to stdout. Durations are in microseconds (CLOCK_MONOTONIC) and sizes are in bytes.
 *
 * Exit status: 0 if the measurement completed, 1 if a request failed or timed out, 2 for invalid arguments.
 *
 *   probe version
 *       Prints the librdkafka version.
 *   probe ready BOOTSTRAP TOPIC
 *       Produces one record and waits until it is acknowledged.
 *   probe create BOOTSTRAP PREFIX TOPICS PARTITIONS REPLICAS BATCH [KEY=VALUE]
 *       Creates topics PREFIX-0, PREFIX-1, ..., BATCH per request, with an optional topic config.
 *   probe delete BOOTSTRAP TOPIC...
 *       Deletes the topics.
 *   probe fill BOOTSTRAP PREFIX TOPICS PARTITIONS
 *       Produces one acknowledged record to each of the first PARTITIONS partitions of every topic.
 *   probe consume BOOTSTRAP TOPIC PARTITIONS EXPECTED SECONDS
 *       Consumes the committed records of the topic from the beginning, and counts them and their duplicates.
 *   probe latency BOOTSTRAP TOPIC RATE SECONDS ACKS SIZE
 *       Measures acknowledgment and end-to-end latency at a fixed send rate (open loop).
 *   probe --load MILLISECONDS
 *       Produces as fast as possible with default settings. See the load mode in tests/clients/README.md.
 *   probe assigned BOOTSTRAP TOPIC PARTITIONS EXISTING NEW
 *       Assigns all partitions to a consumer with default settings, and prints `ready` after the EXISTING records.
 *       Then measures the end-to-end latency of NEW records, whose values start with their Unix time of creation.
 *   probe window BOOTSTRAP TOPIC COUNT ACKS SIZE IN_FLIGHT
 *       Keeps IN_FLIGHT single-record produce requests outstanding (closed loop).
 *   probe commit BOOTSTRAP TOPIC GROUPS SECONDS
 *       Commits offsets synchronously through librdkafka, with one consumer per group.
 *   probe commits BOOTSTRAP TOPIC CONNECTIONS IN_FLIGHT SECONDS
 *       Pipelines raw OffsetCommit requests, with one group per connection, and verifies each group's last offset.
 *   probe paced BOOTSTRAP TOPIC SECONDS
 *       Commits offsets asynchronously through librdkafka at a fixed rate. Warms up, prints `ready`, and waits for a
 *       line on stdin. Then measures, verifies the last offsets, and prints `finished` with the commits per second.
 *   probe fetches BOOTSTRAP TOPIC PARTITIONS COUNT PID
 *       Opens a fetch session and measures the CPU time of broker process PID per empty fetch (idle_us), per record
 *       with no waiting fetch (record_us), and per record with a waiting fetch (awaited_us).
 *   probe metadata BOOTSTRAP COUNT
 *       Requests the metadata of all topics COUNT times, one request at a time.
 *   probe cpu PID
 *       Prints the CPU time that the process has used.
 */
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <rdkafka.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

enum { OK = 0, FAILED = 1, USAGE = 2 };

/* A measurement fails if the broker does not respond for this many microseconds. */
#define RESPONSE_TIMEOUT_US (20 * 1000000LL)
/* Maximum duration of a measurement loop, in microseconds. */
#define RUN_TIMEOUT_US (120 * 1000000LL)
/* Maximum partition count per topic. It bounds the arrays that are sized from command-line arguments. */
#define MAX_PARTITIONS 200000

static int64_t clock_us(void) {
        struct timespec now;
        clock_gettime(CLOCK_MONOTONIC, &now);
        return (int64_t)now.tv_sec * 1000000 + now.tv_nsec / 1000;
}

static void sleep_until_us(int64_t due) {
        struct timespec at = {.tv_sec = due / 1000000, .tv_nsec = due % 1000000 * 1000};
        while (clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &at, NULL)) {
        }
}

static void usage(const char *error) {
        fprintf(stderr, "probe: %s (see the comment at the top of probe.c for usage)\n", error);
        exit(USAGE);
}

static long parse_number(const char *text, long min, long max) {
        char *end;
        long value = strtol(text, &end, 10);
        if (*text == 0 || *end != 0 || value < min || value > max)
                usage(text);
        return value;
}

static void *zeroed(size_t count, size_t size) {
        void *memory = calloc(count ? count : 1, size);
        if (!memory) {
                fprintf(stderr, "probe: out of memory\n");
                exit(FAILED);
        }
        return memory;
}

/* ---- samples ---------------------------------------------------------------------------------------------------- */

/* Latencies in microseconds. Samples beyond `capacity` are dropped, so callers size it for the requests they send. */
struct samples {
        int64_t *us;
        size_t count, capacity;
};

static struct samples samples_for(size_t capacity) {
        return (struct samples) {.us = zeroed(capacity, sizeof(int64_t)), .capacity = capacity};
}

static void samples_add(struct samples *samples, int64_t us) {
        if (samples->count < samples->capacity)
                samples->us[samples->count++] = us;
}

static int ascending(const void *left, const void *right) {
        int64_t a = *(const int64_t *)left, b = *(const int64_t *)right;
        return (a > b) - (a < b);
}

/* Prints percentiles such as NAME_p50_us. Prints nothing without samples, so missing data is not mistaken for 0. */
static void samples_print(const char *name, struct samples *samples) {
        static const struct {
                const char *label;
                double share;
        } points[] = {{"p50", 0.5}, {"p95", 0.95}, {"p99", 0.99}, {"p999", 0.999}, {"max", 1.0}};
        if (samples->count == 0)
                return;
        qsort(samples->us, samples->count, sizeof(int64_t), ascending);
        for (size_t i = 0; i < sizeof points / sizeof *points; i++) {
                size_t rank = (size_t)((double)(samples->count - 1) * points[i].share);
                printf(" %s_%s_us=%lld", name, points[i].label, (long long)samples->us[rank]);
        }
}

/* ---- clients ---------------------------------------------------------------------------------------------------- */

static void set(rd_kafka_conf_t *conf, const char *key, const char *value) {
        char error[256];
        if (rd_kafka_conf_set(conf, key, value, error, sizeof error) != RD_KAFKA_CONF_OK)
                usage(error);
}

/* Discards librdkafka's log. Connection errors are expected while a broker starts, and results show real failures. */
static void no_log(const rd_kafka_t *client, int level, const char *facility, const char *text) {
        (void)client, (void)level, (void)facility, (void)text;
}

static rd_kafka_conf_t *default_config(const char *bootstrap) {
        rd_kafka_conf_t *conf = rd_kafka_conf_new();
        set(conf, "bootstrap.servers", bootstrap);
        rd_kafka_conf_set_log_cb(conf, no_log);
        return conf;
}

/* Returns a configuration without the client delays that would hide the broker's response time. */
static rd_kafka_conf_t *base_config(const char *bootstrap) {
        rd_kafka_conf_t *conf = default_config(bootstrap);
        set(conf, "socket.nagle.disable", "true");
        set(conf, "reconnect.backoff.ms", "2");
        set(conf, "reconnect.backoff.max.ms", "10");
        return conf;
}

static rd_kafka_t *client(rd_kafka_type_t type, rd_kafka_conf_t *conf) {
        char error[256];
        rd_kafka_t *handle = rd_kafka_new(type, conf, error, sizeof error);
        if (!handle)
                usage(error);
        return handle;
}

/* A producer and its delivery counters. The counters are atomic because one thread may poll while another reads. */
struct producer {
        rd_kafka_t *handle;
        const char *topic;
        char *payload;
        size_t size;
        struct samples latency;
        atomic_long acknowledged, failed;
        atomic_int stop;
        char first_error[128];
};

static void on_delivery(rd_kafka_t *handle, const rd_kafka_message_t *message, void *opaque) {
        struct producer *producer = opaque;
        (void)handle;
        if (message->err) {
                if (atomic_fetch_add(&producer->failed, 1) == 0)
                        snprintf(producer->first_error, sizeof producer->first_error, "%s",
                                 rd_kafka_err2name(message->err));
                return;
        }
        if (message->_private)
                samples_add(&producer->latency, clock_us() - (int64_t)(intptr_t)message->_private);
        atomic_fetch_add(&producer->acknowledged, 1);
}

static void producer_open(struct producer *producer, rd_kafka_conf_t *conf, const char *acks) {
        set(conf, "acks", acks);
        set(conf, "linger.ms", "0");
        set(conf, "topic.metadata.refresh.fast.interval.ms", "10");
        rd_kafka_conf_set_opaque(conf, producer);
        rd_kafka_conf_set_dr_msg_cb(conf, on_delivery);
        producer->handle = client(RD_KAFKA_PRODUCER, conf);
}

/* Sends one record, and samples its latency if `timed` is set. Polls and retries while the local queue is full. */
static int producer_send(struct producer *producer, const char *topic, int32_t partition, int timed) {
        for (;;) {
                int64_t now = clock_us();
                rd_kafka_resp_err_t err = rd_kafka_producev(
                    producer->handle, RD_KAFKA_V_TOPIC(topic), RD_KAFKA_V_PARTITION(partition),
                    RD_KAFKA_V_VALUE(producer->payload, producer->size), RD_KAFKA_V_MSGFLAGS(RD_KAFKA_MSG_F_COPY),
                    RD_KAFKA_V_OPAQUE((void *)(intptr_t)(timed ? now : 0)), RD_KAFKA_V_END);
                if (err == RD_KAFKA_RESP_ERR_NO_ERROR)
                        return OK;
                if (err != RD_KAFKA_RESP_ERR__QUEUE_FULL)
                        return FAILED;
                rd_kafka_poll(producer->handle, 5);
        }
}

static long producer_completed(struct producer *producer) {
        return atomic_load(&producer->acknowledged) + atomic_load(&producer->failed);
}

static void producer_print(struct producer *producer, long sent, int64_t elapsed) {
        printf(" sent=%ld acked=%ld failed=%ld elapsed_us=%lld", sent, atomic_load(&producer->acknowledged),
               atomic_load(&producer->failed), (long long)elapsed);
        if (producer->first_error[0])
                printf(" error=%s", producer->first_error);
}

/* ---- ready ------------------------------------------------------------------------------------------------------ */

static int ready(char **arg) {
        char payload[1] = {'x'};
        struct producer producer = {.topic = arg[1], .payload = payload, .size = 1};
        int64_t start = clock_us();
        producer_open(&producer, base_config(arg[0]), "1");
        if (producer_send(&producer, producer.topic, 0, 0))
                return FAILED;
        while (producer_completed(&producer) == 0 && clock_us() - start < RUN_TIMEOUT_US)
                rd_kafka_poll(producer.handle, 1);
        printf("ready");
        producer_print(&producer, 1, clock_us() - start);
        printf("\n");
        return atomic_load(&producer.acknowledged) == 1 ? OK : FAILED;
}

/* ---- topics ----------------------------------------------------------------------------------------------------- */

/* Waits up to 60 s for the result of an admin request. Returns NULL on timeout. The caller destroys the event. */
static rd_kafka_event_t *await_admin_result(rd_kafka_queue_t *queue) {
        rd_kafka_event_t *event = rd_kafka_queue_poll(queue, 60000);
        if (!event)
                fprintf(stderr, "probe: admin request timed out\n");
        else if (rd_kafka_event_error(event))
                fprintf(stderr, "probe: %s\n", rd_kafka_event_error_string(event));
        return event;
}

static long count_created(rd_kafka_event_t *event, char *first_error, size_t capacity) {
        size_t count = 0;
        long created = 0;
        if (!event || rd_kafka_event_error(event))
                return 0;
        const rd_kafka_topic_result_t **results =
            rd_kafka_CreateTopics_result_topics(rd_kafka_event_CreateTopics_result(event), &count);
        for (size_t i = 0; i < count; i++) {
                rd_kafka_resp_err_t err = rd_kafka_topic_result_error(results[i]);
                if (!err)
                        created++;
                else if (!first_error[0])
                        snprintf(first_error, capacity, "%s", rd_kafka_err2name(err));
        }
        return created;
}

/* Sends one CreateTopics request for topics [first, first + count) and returns how many were created. */
static long create_batch(rd_kafka_t *handle, rd_kafka_queue_t *queue, const char *prefix, long first, long count,
                         int partitions, int replicas, char *config, char *first_error, size_t capacity) {
        char error[256], name[256];
        rd_kafka_NewTopic_t **topics = zeroed((size_t)count, sizeof *topics);
        for (long i = 0; i < count; i++) {
                snprintf(name, sizeof name, "%s-%ld", prefix, first + i);
                topics[i] = rd_kafka_NewTopic_new(name, partitions, replicas, error, sizeof error);
                if (!topics[i])
                        usage(error);
                if (config) {
                        char key[128];
                        const char *equals = strchr(config, '=');
                        if (!equals || (size_t)(equals - config) >= sizeof key)
                                usage(config);
                        snprintf(key, sizeof key, "%.*s", (int)(equals - config), config);
                        rd_kafka_NewTopic_set_config(topics[i], key, equals + 1);
                }
        }
        rd_kafka_AdminOptions_t *options = rd_kafka_AdminOptions_new(handle, RD_KAFKA_ADMIN_OP_CREATETOPICS);
        rd_kafka_AdminOptions_set_request_timeout(options, 60000, error, sizeof error);
        rd_kafka_AdminOptions_set_operation_timeout(options, 55000, error, sizeof error);
        rd_kafka_CreateTopics(handle, topics, (size_t)count, options, queue);
        rd_kafka_event_t *event = await_admin_result(queue);
        long created = count_created(event, first_error, capacity);
        if (event)
                rd_kafka_event_destroy(event);
        rd_kafka_AdminOptions_destroy(options);
        rd_kafka_NewTopic_destroy_array(topics, (size_t)count);
        free(topics);
        return created;
}

static int create(char **arg) {
        long topics = parse_number(arg[2], 1, 1000000), batch = parse_number(arg[5], 1, 100000);
        int partitions = (int)parse_number(arg[3], 1, MAX_PARTITIONS), replicas = (int)parse_number(arg[4], 1, 100);
        char first_error[128] = "";
        rd_kafka_t *handle = client(RD_KAFKA_PRODUCER, base_config(arg[0]));
        rd_kafka_queue_t *queue = rd_kafka_queue_new(handle);
        struct samples request = samples_for((size_t)(topics / batch + 1));
        long created = 0, requested = 0;
        int64_t start = clock_us();
        while (requested < topics && clock_us() - start < 5 * RUN_TIMEOUT_US) {
                long count = topics - requested < batch ? topics - requested : batch;
                int64_t sent = clock_us();
                long batch_created = create_batch(handle, queue, arg[1], requested, count, partitions, replicas,
                                                  arg[6], first_error, sizeof first_error);
                samples_add(&request, clock_us() - sent);
                created += batch_created;
                requested += count;
        }
        printf("create created=%ld elapsed_us=%lld", created, (long long)(clock_us() - start));
        if (first_error[0])
                printf(" error=%s", first_error);
        samples_print("request", &request);
        printf("\n");
        return created == topics ? OK : FAILED;
}

static int delete(char **arg) {
        size_t count = 0;
        while (arg[1 + count])
                count++;
        rd_kafka_t *handle = client(RD_KAFKA_PRODUCER, base_config(arg[0]));
        rd_kafka_queue_t *queue = rd_kafka_queue_new(handle);
        rd_kafka_DeleteTopic_t **topics = zeroed(count, sizeof *topics);
        for (size_t i = 0; i < count; i++)
                topics[i] = rd_kafka_DeleteTopic_new(arg[1 + i]);
        int64_t start = clock_us();
        rd_kafka_DeleteTopics(handle, topics, count, NULL, queue);
        rd_kafka_event_t *event = await_admin_result(queue);
        long deleted = 0;
        if (event && !rd_kafka_event_error(event)) {
                size_t result_count = 0;
                const rd_kafka_topic_result_t **results =
                    rd_kafka_DeleteTopics_result_topics(rd_kafka_event_DeleteTopics_result(event), &result_count);
                for (size_t i = 0; i < result_count; i++)
                        deleted += rd_kafka_topic_result_error(results[i]) == RD_KAFKA_RESP_ERR_NO_ERROR;
        }
        printf("delete deleted=%ld elapsed_us=%lld\n", deleted, (long long)(clock_us() - start));
        return deleted == (long)count ? OK : FAILED;
}

static int fill(char **arg) {
        long topics = parse_number(arg[2], 1, 1000000), partitions = parse_number(arg[3], 1, MAX_PARTITIONS), sent = 0;
        char payload[100] = {0}, name[256];
        struct producer producer = {.payload = payload, .size = sizeof payload};
        rd_kafka_conf_t *conf = base_config(arg[0]);
        set(conf, "queue.buffering.max.messages", "1000000");
        int64_t start = clock_us();
        producer_open(&producer, conf, "all");
        for (long t = 0; t < topics; t++) {
                snprintf(name, sizeof name, "%s-%ld", arg[1], t);
                for (long p = 0; p < partitions; p++, sent++)
                        if (producer_send(&producer, name, (int32_t)p, 0))
                                return FAILED;
                /* Wait for each topic before starting the next, to bound the client's per-partition queues. */
                int64_t progress_at = clock_us();
                for (long completed = 0; completed < sent && clock_us() - progress_at < RESPONSE_TIMEOUT_US;) {
                        rd_kafka_poll(producer.handle, 20);
                        if (producer_completed(&producer) != completed)
                                progress_at = clock_us();
                        completed = producer_completed(&producer);
                }
        }
        printf("fill");
        producer_print(&producer, sent, clock_us() - start);
        printf("\n");
        return atomic_load(&producer.acknowledged) == sent ? OK : FAILED;
}

/* ---- consume ---------------------------------------------------------------------------------------------------- */

/* Read statistics for one topic. `repeats` counts duplicates. */
struct stats {
        int64_t *next_offset; /* per partition */
        long partitions, records, repeats;
        int64_t bytes;
};

static void count_record(struct stats *stats, const rd_kafka_message_t *message) {
        int64_t *next = &stats->next_offset[message->partition];
        if (message->offset < *next)
                stats->repeats++;
        *next = message->offset + 1;
        stats->records++;
        stats->bytes += (int64_t)message->len;
}

/*
 * Fetches the topic's metadata before the consumer starts. If the partition leader is unknown, librdkafka retries after
 * a fixed 500 ms, and that client delay would dominate the measurement.
 */
static int load_leaders(rd_kafka_t *handle, rd_kafka_topic_t *topic) {
        const struct rd_kafka_metadata *response;
        if (rd_kafka_metadata(handle, 0, topic, &response, (int)(RESPONSE_TIMEOUT_US / 1000)))
                return FAILED;
        int exists = response->topic_cnt == 1 && response->topics[0].err == RD_KAFKA_RESP_ERR_NO_ERROR;
        rd_kafka_metadata_destroy(response);
        return exists ? OK : FAILED;
}

/* Consumes one batch from the queue, waiting at most `wait_ms`, and returns the number of records counted. */
static long consume_batch(rd_kafka_queue_t *queue, struct stats *stats, int wait_ms) {
        static rd_kafka_message_t *batch[10000];
        ssize_t count = rd_kafka_consume_batch_queue(queue, wait_ms, batch, sizeof batch / sizeof *batch);
        long before = stats->records;
        for (ssize_t i = 0; i < count; i++) {
                int32_t partition = batch[i]->partition;
                if (!batch[i]->err && partition >= 0 && partition < stats->partitions)
                        count_record(stats, batch[i]);
                rd_kafka_message_destroy(batch[i]);
        }
        return stats->records - before;
}

/*
 * Consumes until `expected` records have arrived, the broker stops responding, or `limit_us` has passed since `start`.
 * Then polls once more to detect extra records that a retried produce request may have duplicated.
 */
static void read_back(rd_kafka_queue_t *queue, struct stats *stats, long expected, int64_t start, int64_t limit_us) {
        int64_t progress_at = clock_us();
        while (stats->records < expected && clock_us() - progress_at < RESPONSE_TIMEOUT_US &&
               clock_us() - start < limit_us)
                if (consume_batch(queue, stats, 50))
                        progress_at = clock_us();
        consume_batch(queue, stats, 100);
}

static int consume(char **arg) {
        long partitions = parse_number(arg[2], 1, MAX_PARTITIONS), expected = parse_number(arg[3], 0, 2000000000);
        int64_t limit_us = parse_number(arg[4], 1, 3600) * 1000000LL;
        rd_kafka_conf_t *conf = base_config(arg[0]);
        set(conf, "check.crcs", "true");
        set(conf, "fetch.message.max.bytes", "4194304");
        set(conf, "queued.min.messages", "1000000");
        set(conf, "queued.max.messages.kbytes", "262144");
        struct stats stats = {.next_offset = zeroed((size_t)partitions, sizeof(int64_t)), .partitions = partitions};

        int64_t start = clock_us();
        rd_kafka_t *handle = client(RD_KAFKA_CONSUMER, conf);
        rd_kafka_topic_t *topic = rd_kafka_topic_new(handle, arg[1], NULL);
        rd_kafka_queue_t *queue = rd_kafka_queue_new(handle);
        if (load_leaders(handle, topic))
                return FAILED;
        for (long p = 0; p < partitions; p++)
                if (rd_kafka_consume_start_queue(topic, (int32_t)p, RD_KAFKA_OFFSET_BEGINNING, queue))
                        return FAILED;
        read_back(queue, &stats, expected, start, limit_us);
        printf("consume records=%ld bytes=%lld repeats=%ld\n", stats.records, (long long)stats.bytes, stats.repeats);
        return stats.records == expected ? OK : FAILED;
}

/* ---- latency ---------------------------------------------------------------------------------------------------- */

/* A consumer at the log end. Each payload starts with its send time on this host's clock, or 0 during warm-up. */
struct tail {
        const char *bootstrap, *topic;
        struct samples latency;
        atomic_int running, stop;
        atomic_long received;
};

static void *consume_tail(void *opaque) {
        struct tail *tail = opaque;
        rd_kafka_t *handle = client(RD_KAFKA_CONSUMER, base_config(tail->bootstrap));
        rd_kafka_topic_t *topic = rd_kafka_topic_new(handle, tail->topic, NULL);
        if (load_leaders(handle, topic) || rd_kafka_consume_start(topic, 0, RD_KAFKA_OFFSET_BEGINNING))
                return NULL;
        while (!atomic_load(&tail->stop)) {
                rd_kafka_message_t *message = rd_kafka_consume(topic, 0, 50);
                int64_t now = clock_us(), sent = 0;
                if (message && !message->err && message->len >= sizeof sent) {
                        memcpy(&sent, message->payload, sizeof sent);
                        if (sent) {
                                samples_add(&tail->latency, now - sent);
                                atomic_fetch_add(&tail->received, 1);
                        } else
                                atomic_store(&tail->running, 1);
                }
                if (message)
                        rd_kafka_message_destroy(message);
        }
        rd_kafka_consume_stop(topic, 0);
        return NULL;
}

static void *poll_deliveries(void *opaque) {
        struct producer *producer = opaque;
        while (!atomic_load(&producer->stop))
                rd_kafka_poll(producer->handle, 20);
        return NULL;
}

/* Sends warm-up records until the consumer receives one, so that connection setup and metadata are not measured. */
static int warm_up(struct producer *producer, struct tail *tail) {
        int64_t start = clock_us();
        long sent = 0;
        memset(producer->payload, 0, sizeof(int64_t));
        while (!atomic_load(&tail->running)) {
                if (clock_us() - start > RESPONSE_TIMEOUT_US || producer_send(producer, producer->topic, 0, 0))
                        return FAILED;
                sent++;
                sleep_until_us(clock_us() + 20000);
        }
        while (producer_completed(producer) < sent && clock_us() - start < RESPONSE_TIMEOUT_US)
                sleep_until_us(clock_us() + 1000);
        int all_acked = producer_completed(producer) == sent && atomic_load(&producer->failed) == 0;
        atomic_store(&producer->acknowledged, 0);
        return all_acked ? OK : FAILED;
}

static int latency(char **arg) {
        long rate = parse_number(arg[2], 1, 1000000), seconds = parse_number(arg[3], 1, 600);
        long total = rate * seconds, sent = 0;
        size_t size = (size_t)parse_number(arg[5], sizeof(int64_t), 1 << 20);
        struct producer producer = {.topic = arg[1], .payload = zeroed(1, size), .size = size};
        struct tail tail = {.bootstrap = arg[0], .topic = arg[1], .latency = samples_for((size_t)total)};
        pthread_t consumer, poller;
        producer.latency = samples_for((size_t)total);
        producer_open(&producer, base_config(arg[0]), arg[4]);
        pthread_create(&poller, NULL, poll_deliveries, &producer);
        pthread_create(&consumer, NULL, consume_tail, &tail);
        int status = warm_up(&producer, &tail);
        int64_t start = clock_us();
        for (; status == OK && sent < total; sent++) {
                sleep_until_us(start + sent * 1000000 / rate);
                int64_t now = clock_us();
                memcpy(producer.payload, &now, sizeof now);
                status = producer_send(&producer, producer.topic, 0, 1);
        }
        int64_t elapsed = clock_us() - start, end = clock_us() + RESPONSE_TIMEOUT_US;
        while ((producer_completed(&producer) < sent || atomic_load(&tail.received) < sent) && clock_us() < end)
                sleep_until_us(clock_us() + 5000);
        atomic_store(&tail.stop, 1);
        atomic_store(&producer.stop, 1);
        pthread_join(consumer, NULL);
        pthread_join(poller, NULL);
        printf("latency");
        producer_print(&producer, sent, elapsed);
        printf(" received=%ld", atomic_load(&tail.received));
        samples_print("ack", &producer.latency);
        samples_print("e2e", &tail.latency);
        printf("\n");
        int complete = atomic_load(&producer.acknowledged) == total && atomic_load(&tail.received) == total;
        return status == OK && complete ? OK : FAILED;
}

/* ---- load -------------------------------------------------------------------------------------------------------- */

#define SENDS_PER_CLOCK_READ 100

/* Sends `count` records without a key, and serves the delivery reports. Polls and retries while the queue is full. */
static int send_unkeyed(struct producer *producer, rd_kafka_topic_t *topic, int count) {
        while (count > 0) {
                if (!rd_kafka_produce(topic, RD_KAFKA_PARTITION_UA, 0, producer->payload, producer->size, NULL, 0,
                                      NULL))
                        count--;
                else if (rd_kafka_last_error() == RD_KAFKA_RESP_ERR__QUEUE_FULL)
                        rd_kafka_poll(producer->handle, 10);
                else
                        return FAILED;
        }
        rd_kafka_poll(producer->handle, 0);
        return OK;
}

/* Waits for `sent` delivery reports. rd_kafka_flush is not used because it overrides linger.ms. */
static void await_deliveries(struct producer *producer, long sent) {
        for (int64_t since = clock_us(); producer_completed(producer) < sent && clock_us() - since < RUN_TIMEOUT_US;)
                rd_kafka_poll(producer->handle, 10);
}

static int load_once(const char *bootstrap, const char *name, size_t size, int64_t duration_us) {
        char line[16];
        struct producer producer = {.payload = zeroed(1, size), .size = size};
        rd_kafka_conf_t *conf = default_config(bootstrap);
        rd_kafka_conf_set_opaque(conf, &producer);
        rd_kafka_conf_set_dr_msg_cb(conf, on_delivery);
        producer.handle = client(RD_KAFKA_PRODUCER, conf);
        rd_kafka_topic_t *topic = rd_kafka_topic_new(producer.handle, name, NULL);
        if (send_unkeyed(&producer, topic, 1))
                return FAILED;
        await_deliveries(&producer, 1);
        if (atomic_exchange(&producer.acknowledged, 0) != 1 || puts("ready") < 0 || !fgets(line, sizeof line, stdin))
                return FAILED;
        long sent = 0;
        int64_t start = clock_us();
        for (; clock_us() - start < duration_us; sent += SENDS_PER_CLOCK_READ)
                if (send_unkeyed(&producer, topic, SENDS_PER_CLOCK_READ))
                        return FAILED;
        await_deliveries(&producer, sent);
        printf("sent=%ld acked=%ld elapsed_us=%lld\n", sent, atomic_load(&producer.acknowledged),
               (long long)(clock_us() - start));
        rd_kafka_topic_destroy(topic);
        rd_kafka_destroy(producer.handle);
        free(producer.payload);
        return OK;
}

static int load(char **arg) {
        int64_t duration_us = parse_number(arg[0], 1, 600000) * 1000LL;
        char line[512], bootstrap[128], topic[256], size[16];
        while (fgets(line, sizeof line, stdin)) {
                if (sscanf(line, "%127s %255s %15s", bootstrap, topic, size) != 3)
                        usage(line);
                if (load_once(bootstrap, topic, (size_t)parse_number(size, 1, 1 << 20), duration_us))
                        return FAILED;
        }
        return OK;
}

/* ---- assigned ---------------------------------------------------------------------------------------------------- */

/* Polls until `count` records have arrived or the broker stops responding. Returns how many arrived. */
static long poll_records(rd_kafka_t *handle, long count, struct samples *latency) {
        long received = 0;
        for (int64_t progress_at = clock_us(); received < count && clock_us() - progress_at < RESPONSE_TIMEOUT_US;) {
                rd_kafka_message_t *message = rd_kafka_consumer_poll(handle, 100);
                if (!message)
                        continue;
                if (!message->err && message->len >= sizeof(int64_t)) {
                        struct timeval now;
                        int64_t created_us;
                        gettimeofday(&now, NULL);
                        memcpy(&created_us, message->payload, sizeof created_us);
                        samples_add(latency, now.tv_sec * 1000000LL + now.tv_usec - created_us);
                        received++;
                        progress_at = clock_us();
                }
                rd_kafka_message_destroy(message);
        }
        return received;
}

static int assigned(char **arg) {
        long partitions = parse_number(arg[2], 1, MAX_PARTITIONS), existing = parse_number(arg[3], 1, 100000000);
        long expected = parse_number(arg[4], 1, 100000000);
        rd_kafka_conf_t *conf = default_config(arg[0]);
        set(conf, "group.id", arg[1]);
        rd_kafka_t *handle = client(RD_KAFKA_CONSUMER, conf);
        rd_kafka_poll_set_consumer(handle);
        rd_kafka_topic_partition_list_t *assignment = rd_kafka_topic_partition_list_new((int)partitions);
        for (long p = 0; p < partitions; p++)
                rd_kafka_topic_partition_list_add(assignment, arg[1], (int32_t)p)->offset = 0;
        struct samples ignored = samples_for(0), latency = samples_for((size_t)expected);
        if (load_leaders(handle, rd_kafka_topic_new(handle, arg[1], NULL)) || rd_kafka_assign(handle, assignment) ||
            poll_records(handle, existing, &ignored) != existing)
                return FAILED;
        /* Otherwise, the first automatic commit, which has all partitions, would be part of the measurement. */
        rd_kafka_commit(handle, NULL, 0);
        puts("ready");
        long received = poll_records(handle, expected, &latency);
        printf("assigned received=%ld", received);
        samples_print("e2e", &latency);
        printf("\n");
        return received == expected ? OK : FAILED;
}

/* ---- window ----------------------------------------------------------------------------------------------------- */

static int window(char **arg) {
        long count = parse_number(arg[2], 1, 100000000), in_flight = parse_number(arg[5], 1, 100000), sent = 0;
        size_t size = (size_t)parse_number(arg[4], 1, 1 << 20);
        struct producer producer = {.topic = arg[1], .payload = zeroed(1, size), .size = size};
        rd_kafka_conf_t *conf = base_config(arg[0]);
        set(conf, "batch.num.messages", "1"); /* One record per request, so the window counts requests. */
        producer.latency = samples_for((size_t)count);
        producer_open(&producer, conf, arg[3]);
        if (producer_send(&producer, producer.topic, 0, 0)) /* Untimed: connects and finds the leader. */
                return FAILED;
        for (int64_t since = clock_us(); producer_completed(&producer) < 1 && clock_us() - since < RESPONSE_TIMEOUT_US;)
                rd_kafka_poll(producer.handle, 10);
        if (atomic_load(&producer.acknowledged) != 1)
                return FAILED;
        atomic_store(&producer.acknowledged, 0);
        int64_t start = clock_us();
        while (producer_completed(&producer) < count && clock_us() - start < RUN_TIMEOUT_US) {
                while (sent < count && sent - producer_completed(&producer) < in_flight) {
                        if (producer_send(&producer, producer.topic, 0, 1))
                                return FAILED;
                        sent++;
                }
                rd_kafka_poll(producer.handle, 100);
        }
        printf("window");
        producer_print(&producer, sent, clock_us() - start);
        samples_print("ack", &producer.latency);
        printf("\n");
        return atomic_load(&producer.acknowledged) == count ? OK : FAILED;
}

/* ---- metadata --------------------------------------------------------------------------------------------------- */

static int metadata(char **arg) {
        long count = parse_number(arg[1], 1, 100000), topics = 0;
        struct samples request = samples_for((size_t)count);
        rd_kafka_t *handle = client(RD_KAFKA_PRODUCER, base_config(arg[0]));
        int64_t start = clock_us();
        for (long i = 0; i <= count && clock_us() - start < RUN_TIMEOUT_US; i++) {
                const struct rd_kafka_metadata *response;
                int64_t sent = clock_us();
                if (rd_kafka_metadata(handle, 1, NULL, &response, 20000))
                        continue;
                if (i > 0) /* The first request includes connection setup. */
                        samples_add(&request, clock_us() - sent);
                topics = response->topic_cnt;
                rd_kafka_metadata_destroy(response);
        }
        printf("metadata topics=%ld answers=%zu", topics, request.count);
        samples_print("request", &request);
        printf("\n");
        return request.count == (size_t)count ? OK : FAILED;
}

/* ---- offset commits --------------------------------------------------------------------------------------------- */

/* Maximum number of latency samples per group. */
#define MAX_COMMITS 2000000

struct committer {
        const char *bootstrap, *topic;
        char group[64];
        long in_flight;
        pthread_barrier_t *connected; /* Releases all group threads and the main thread together. */
        int64_t seconds;
        struct samples samples;
        pthread_t thread;
        int failed;
};

/* Returns a list with offset 0 of partition 0. */
static rd_kafka_topic_partition_list_t *first_offset(const char *topic) {
        rd_kafka_topic_partition_list_t *offsets = rd_kafka_topic_partition_list_new(1);
        rd_kafka_topic_partition_list_add(offsets, topic, 0)->offset = 0;
        return offsets;
}

/* Returns a consumer that has committed `offsets`, or NULL. It retries because a new coordinator may not be ready. */
static rd_kafka_t *open_group(const char *bootstrap, const char *group, rd_kafka_topic_partition_list_t *offsets) {
        rd_kafka_conf_t *conf = base_config(bootstrap);
        set(conf, "group.id", group);
        set(conf, "enable.auto.commit", "false");
        rd_kafka_t *handle = client(RD_KAFKA_CONSUMER, conf);
        for (int64_t since = clock_us(); clock_us() - since < RESPONSE_TIMEOUT_US;)
                if (!rd_kafka_commit(handle, offsets, 0))
                        return handle;
        return NULL;
}

/* Thread body for one group: commits offsets synchronously through librdkafka. */
static void *commit_and_wait(void *opaque) {
        struct committer *self = opaque;
        rd_kafka_topic_partition_list_t *offsets = first_offset(self->topic);
        rd_kafka_t *handle = open_group(self->bootstrap, self->group, offsets);
        self->failed = !handle;
        pthread_barrier_wait(self->connected);
        int64_t until = clock_us() + self->seconds * 1000000;
        for (long i = 1; !self->failed && clock_us() < until; i++) {
                int64_t sent = clock_us();
                offsets->elems[0].offset = i;
                self->failed = rd_kafka_commit(handle, offsets, 0) != 0;
                samples_add(&self->samples, clock_us() - sent);
        }
        return NULL;
}

/* Maximum number of partitions in a Fetch request. It determines the size of the frame buffer. */
#define MAX_FETCH_PARTITIONS 15000
struct frame {
        uint8_t bytes[256 + 24 * MAX_FETCH_PARTITIONS];
        size_t length;
};

static void put(struct frame *frame, int64_t value, int width) {
        for (int shift = 8 * (width - 1); shift >= 0; shift -= 8)
                frame->bytes[frame->length++] = (uint8_t)(value >> shift);
}

static void put_string(struct frame *frame, const char *text) {
        size_t length = strlen(text);
        put(frame, (int64_t)length, 2);
        memcpy(frame->bytes + frame->length, text, length);
        frame->length += length;
}

static int64_t get(const uint8_t *bytes, int width) {
        uint64_t value = 0;
        for (int i = 0; i < width; i++)
                value = value << 8 | bytes[i];
        return width == 8 ? (int64_t)value : width == 4 ? (int32_t)value : (int16_t)value;
}

/* Writes a length placeholder and the request header. Writes are unchecked because all names used here are short. */
static void begin_frame(struct frame *frame, int key, int version, int32_t correlation) {
        frame->length = 0;
        put(frame, 0, 4);
        put(frame, key, 2);
        put(frame, version, 2);
        put(frame, correlation, 4);
        put_string(frame, "probe");
}

static int send_frame(int stream, struct frame *frame) {
        size_t length = frame->length;
        frame->length = 0;
        put(frame, (int64_t)length - 4, 4);
        return send(stream, frame->bytes, length, MSG_NOSIGNAL) == (ssize_t)length;
}

/* Sends an OffsetCommit v2 request as a consumer that is not a group member. The offset is also the correlation ID. */
static int send_commit(int stream, struct committer *self, int32_t offset) {
        struct frame frame;
        begin_frame(&frame, 8, 2, offset);
        put_string(&frame, self->group);
        put(&frame, -1, 4); /* generation_id */
        put_string(&frame, ""); /* member_id */
        put(&frame, -1, 8); /* retention_time_ms */
        put(&frame, 1, 4);
        put_string(&frame, self->topic);
        put(&frame, 1, 4);
        put(&frame, 0, 4); /* partition_index */
        put(&frame, offset, 8);
        put_string(&frame, "");
        return send_frame(stream, &frame);
}

/* Reads one response without its length prefix. Returns its size, or 0 if the read fails or it exceeds `capacity`. */
static size_t receive(int stream, uint8_t *bytes, size_t capacity) {
        uint8_t length[4];
        if (recv(stream, length, 4, MSG_WAITALL) != 4)
                return 0;
        size_t size = (size_t)get(length, 4);
        return size <= capacity && recv(stream, bytes, size, MSG_WAITALL) == (ssize_t)size ? size : 0;
}

/*
 * Returns the group's committed offset using OffsetFetch v1, or -1 on failure. The response ends with the offset
 * (8 bytes), an empty metadata string (2 bytes) and the error code (2 bytes).
 */
static int64_t committed_offset(int stream, struct committer *self) {
        struct frame frame;
        uint8_t response[512];
        begin_frame(&frame, 9, 1, 1);
        put_string(&frame, self->group);
        put(&frame, 1, 4);
        put_string(&frame, self->topic);
        put(&frame, 1, 4);
        put(&frame, 0, 4);
        size_t size = send_frame(stream, &frame) ? receive(stream, response, sizeof response) : 0;
        return size > 16 && get(response + size - 2, 2) == 0 ? get(response + size - 12, 8) : -1;
}

static int open_stream(const char *bootstrap) {
        char host[64];
        const char *colon = strrchr(bootstrap, ':');
        if (!colon || (size_t)(colon - bootstrap) >= sizeof host)
                usage("BOOTSTRAP must be HOST:PORT");
        memcpy(host, bootstrap, (size_t)(colon - bootstrap));
        host[colon - bootstrap] = 0;
        struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *address;
        if (getaddrinfo(host, colon + 1, &hints, &address))
                return -1;
        struct timeval timeout = {.tv_sec = RESPONSE_TIMEOUT_US / 1000000};
        int stream = socket(address->ai_family, SOCK_STREAM, 0), on = 1;
        setsockopt(stream, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        setsockopt(stream, SOL_SOCKET, SO_RCVTIMEO, &timeout, sizeof timeout);
        int failed = connect(stream, address->ai_addr, address->ai_addrlen);
        freeaddrinfo(address);
        return failed ? -1 : stream;
}

/* Looks up the group's coordinator with FindCoordinator v0 and connects to it. Returns the socket, or -1. */
static int open_coordinator(struct committer *self) {
        struct frame frame;
        uint8_t response[512];
        char address[300];
        int stream = open_stream(self->bootstrap);
        if (stream < 0)
                return -1;
        begin_frame(&frame, 10, 0, 1);
        put_string(&frame, self->group);
        size_t size = send_frame(stream, &frame) ? receive(stream, response, sizeof response) : 0;
        close(stream);
        int host = size >= 16 ? (int)get(response + 10, 2) : 0;
        if (host <= 0 || (size_t)host + 16 != size || get(response + 4, 2) != 0)
                return -1;
        snprintf(address, sizeof address, "%.*s:%d", host, (const char *)response + 12,
                 (int)get(response + 12 + host, 4));
        return open_stream(address);
}

/* Connects to the coordinator and retries until a commit succeeds, because a new coordinator may not be ready yet. */
static int open_committer(struct committer *self) {
        uint8_t response[512];
        for (int64_t since = clock_us(); clock_us() - since < RESPONSE_TIMEOUT_US; sleep_until_us(clock_us() + 10000)) {
                int stream = open_coordinator(self);
                size_t size =
                    stream >= 0 && send_commit(stream, self, 0) ? receive(stream, response, sizeof response) : 0;
                if (size >= 8 && get(response + size - 2, 2) == 0)
                        return stream;
                if (stream >= 0)
                        close(stream);
        }
        return -1;
}

/* Thread body for one group: pipelines commits on one connection. Each response ends with its error code. */
static void *commit_in_flight(void *opaque) {
        struct committer *self = opaque;
        int64_t *sent_at = zeroed((size_t)self->in_flight, sizeof *sent_at);
        uint8_t response[512];
        int stream = open_committer(self);
        int32_t sent = 0, completed = 0;
        self->failed = stream < 0;
        pthread_barrier_wait(self->connected);
        int64_t until = clock_us() + self->seconds * 1000000;
        while (!self->failed && (completed < sent || clock_us() < until)) {
                while (!self->failed && sent - completed < self->in_flight && clock_us() < until) {
                        sent_at[sent % self->in_flight] = clock_us();
                        self->failed = !send_commit(stream, self, ++sent);
                }
                size_t size = self->failed ? 0 : receive(stream, response, sizeof response);
                completed++;
                self->failed = size < 8 || get(response, 4) != completed || get(response + size - 2, 2) != 0;
                samples_add(&self->samples, clock_us() - sent_at[(completed - 1) % self->in_flight]);
        }
        self->failed |= committed_offset(stream, self) != sent;
        return NULL;
}

static int run_committers(const char *name, char **arg, long count, long in_flight, long seconds,
                          void *(*body)(void *)) {
        struct committer *all = zeroed((size_t)count, sizeof *all);
        struct samples samples = samples_for((size_t)count * MAX_COMMITS);
        pthread_barrier_t connected;
        int failed = 0;
        pthread_barrier_init(&connected, NULL, (unsigned)count + 1);
        for (long i = 0; i < count; i++) {
                all[i] = (struct committer) {.bootstrap = arg[0], .topic = arg[1], .in_flight = in_flight,
                                             .connected = &connected, .seconds = seconds,
                                             .samples = samples_for(MAX_COMMITS)};
                snprintf(all[i].group, sizeof all[i].group, "%s-%ld", name, i);
                if (pthread_create(&all[i].thread, NULL, body, &all[i]))
                        usage("cannot create a thread");
        }
        pthread_barrier_wait(&connected);
        int64_t start = clock_us();
        for (long i = 0; i < count; i++) {
                pthread_join(all[i].thread, NULL);
                failed |= all[i].failed;
                for (size_t k = 0; k < all[i].samples.count; k++)
                        samples_add(&samples, all[i].samples.us[k]);
        }
        printf("%s committed=%zu elapsed_us=%lld", name, samples.count, (long long)(clock_us() - start));
        samples_print("commit", &samples);
        printf("\n");
        return failed || samples.count == 0 ? FAILED : OK;
}

static int commit(char **arg) {
        return run_committers("commit", arg, parse_number(arg[2], 1, 64), 1, parse_number(arg[3], 1, 100),
                              commit_and_wait);
}

static int commits(char **arg) {
        return run_committers("commits", arg, parse_number(arg[2], 1, 64), parse_number(arg[3], 1, 100000),
                              parse_number(arg[4], 1, 100), commit_in_flight);
}

#define PACED_GROUPS 50
#define PACED_MAX_IN_FLIGHT 200
/* Slightly above the required 10,000, because the measured rate cannot exceed the offered one. */
#define PACED_COMMITS_PER_SECOND 10500

struct paced_group {
        rd_kafka_t *handle;
        rd_kafka_queue_t *results;
        long in_flight, acknowledged;
};

static void on_commit(rd_kafka_t *handle, rd_kafka_resp_err_t error, rd_kafka_topic_partition_list_t *offsets,
                      void *opaque) {
        struct paced_group *group = opaque;
        (void)handle;
        group->in_flight--;
        group->acknowledged += !error && !offsets->elems[0].err;
}

/* Handles the results of a group's commits until at most `max_in_flight` remain. */
static void collect_commits(struct paced_group *group, long max_in_flight) {
        while (rd_kafka_queue_poll_callback(group->results, group->in_flight > max_in_flight ? 100 : 0) > 0 ||
               group->in_flight > max_in_flight) {
        }
}

/* Commits the next offset for all groups in each round, and returns the acknowledged commits per second. */
static double commit_rounds(struct paced_group *groups, rd_kafka_topic_partition_list_t *offsets, int64_t duration_us) {
        int64_t start = clock_us();
        long acknowledged = 0;
        for (int64_t round = 0; clock_us() - start < duration_us; round++) {
                sleep_until_us(start + round * PACED_GROUPS * 1000000 / PACED_COMMITS_PER_SECOND);
                offsets->elems[0].offset++;
                for (struct paced_group *group = groups; group < groups + PACED_GROUPS; group++) {
                        collect_commits(group, PACED_MAX_IN_FLIGHT - 1);
                        if (!rd_kafka_commit_queue(group->handle, offsets, group->results, on_commit, group))
                                group->in_flight++;
                }
        }
        for (struct paced_group *group = groups; group < groups + PACED_GROUPS; group++) {
                collect_commits(group, 0);
                acknowledged += group->acknowledged;
                group->acknowledged = 0;
        }
        return (double)acknowledged * 1e6 / (double)(clock_us() - start);
}

static int paced(char **arg) {
        int64_t duration_us = parse_number(arg[2], 1, 1000) * 1000000;
        rd_kafka_topic_partition_list_t *offsets = first_offset(arg[1]), *stored = first_offset(arg[1]);
        struct paced_group groups[PACED_GROUPS] = {0};
        for (int i = 0; i < PACED_GROUPS; i++) {
                char name[32];
                snprintf(name, sizeof name, "paced-%d", i);
                if (!(groups[i].handle = open_group(arg[0], name, offsets)))
                        return FAILED;
                groups[i].results = rd_kafka_queue_new(groups[i].handle);
        }
        commit_rounds(groups, offsets, duration_us / 2);
        printf("ready\n");
        if (getchar() == EOF)
                return FAILED;

        double rate = commit_rounds(groups, offsets, duration_us);
        for (int i = 0; i < PACED_GROUPS; i++) {
                rd_kafka_resp_err_t error = rd_kafka_committed(groups[i].handle, stored, RESPONSE_TIMEOUT_US / 1000);
                if (error || stored->elems[0].offset != offsets->elems[0].offset) {
                        fprintf(stderr, "probe: the group paced-%d lacks its last offset\n", i);
                        return FAILED;
                }
        }
        printf("finished rate=%.1f\n", rate);
        return OK;
}

/* ---- fetch sessions --------------------------------------------------------------------------------------------- */

/* Returns a process's CPU time, or -1. It reads the CPU clock, as the 10 ms ticks in /proc are too coarse. */
static int64_t cpu_us(long process) {
        struct timespec used;
        clockid_t clock;
        if (clock_getcpuclockid((pid_t)process, &clock) || clock_gettime(clock, &used))
                return -1;
        return (int64_t)used.tv_sec * 1000000 + used.tv_nsec / 1000;
}

struct session {
        int stream;
        const char *topic;
        int32_t id, epoch;
};

/*
 * Sends a Fetch v7 request with min_bytes=1 for the first `partitions` partitions. Partition 0 is fetched from
 * `offset`. The other partitions are empty and are fetched from offset 0.
 */
static int send_fetch(struct session *self, int32_t max_wait_ms, long partitions, int64_t offset) {
        static struct frame frame;
        begin_frame(&frame, 1, 7, self->epoch);
        put(&frame, -1, 4); /* replica_id: -1 for a consumer */
        put(&frame, max_wait_ms, 4);
        put(&frame, 1, 4);
        put(&frame, 1 << 20, 4);
        put(&frame, 0, 1); /* isolation_level */
        put(&frame, self->id, 4);
        put(&frame, self->epoch++, 4);
        put(&frame, partitions > 0, 4);
        if (partitions > 0) {
                put_string(&frame, self->topic);
                put(&frame, partitions, 4);
        }
        for (long i = 0; i < partitions; i++) {
                put(&frame, i, 4);
                put(&frame, i == 0 ? offset : 0, 8);
                put(&frame, -1, 8); /* log_start_offset */
                put(&frame, 1 << 20, 4);
        }
        put(&frame, 0, 4); /* forgotten topic count */
        return send_frame(self->stream, &frame);
}

/* Reads a Fetch response and returns its topic count, or -1 if the read fails or the response has an error. */
static int64_t receive_fetch(struct session *self) {
        static uint8_t response[1 << 21];
        size_t size = receive(self->stream, response, sizeof response);
        if (size < 18 || get(response + 8, 2) != 0)
                return -1;
        self->id = (int32_t)get(response + 10, 4);
        return get(response + 14, 4);
}

/* Produces one record and returns true if it is acknowledged. */
static int produce_one(struct producer *producer) {
        long before = atomic_load(&producer->acknowledged);
        int64_t sent = clock_us();
        if (producer_send(producer, producer->topic, 0, 0))
                return 0;
        while (atomic_load(&producer->acknowledged) == before && clock_us() - sent < RESPONSE_TIMEOUT_US)
                rd_kafka_poll(producer->handle, 10);
        return atomic_load(&producer->acknowledged) == before + 1;
}

static int fetches(char **arg) {
        long partitions = parse_number(arg[2], 1, MAX_FETCH_PARTITIONS), count = parse_number(arg[3], 1, 100000);
        long process = parse_number(arg[4], 1, 1L << 30);
        char payload[100] = {0};
        struct producer producer = {.topic = arg[1], .payload = payload, .size = sizeof payload};
        struct session session = {.stream = open_stream(arg[0]), .topic = arg[1]};
        producer_open(&producer, base_config(arg[0]), "1");
        /* Untimed setup: the first record finds the leader, and the first fetches open the logs and the session. */
        int ok = session.stream >= 0 && produce_one(&producer) && send_fetch(&session, 0, partitions, 1) &&
                   receive_fetch(&session) == 1 && session.id != 0 && send_fetch(&session, 0, 0, 0) &&
                   receive_fetch(&session) == 0;
        int64_t start = cpu_us(process);
        for (long i = 0; ok && i < count; i++)
                ok = send_fetch(&session, 0, 0, 0) && receive_fetch(&session) == 0;
        int64_t idle = cpu_us(process);
        for (long i = 0; ok && i < count; i++)
                ok = produce_one(&producer);
        int64_t produced = cpu_us(process);
        /* Advance the fetch offset past the records that were produced with no fetch waiting. */
        ok = ok && send_fetch(&session, 0, 1, 1 + count) && receive_fetch(&session) >= 0;
        int64_t waiting = cpu_us(process);
        for (long i = 0; ok && i < count; i++)
                ok = send_fetch(&session, 10000, 1, 1 + count + i) && produce_one(&producer) &&
                       receive_fetch(&session) == 1;
        int64_t ended = cpu_us(process);
        printf("fetches count=%ld idle_us=%.1f record_us=%.1f awaited_us=%.1f\n", count,
               (double)(idle - start) / (double)count, (double)(produced - idle) / (double)count,
               (double)(ended - waiting) / (double)count);
        return ok && start >= 0 ? OK : FAILED;
}

/* ---- CPU time --------------------------------------------------------------------------------------------------- */

static int cpu(char **arg) {
        int64_t used = cpu_us(parse_number(arg[0], 1, 1L << 30));
        if (used < 0)
                return FAILED;
        printf("cpu used_us=%lld\n", (long long)used);
        return OK;
}

static int version(char **arg) {
        (void)arg;
        printf("version librdkafka=%s\n", rd_kafka_version_str());
        return OK;
}

int main(int count, char **arg) {
        static const struct {
                const char *name;
                int min, max;
                int (*run)(char **);
        } commands[] = {
            {"version", 0, 0, version}, {"ready", 2, 2, ready},     {"create", 6, 7, create},
            {"delete", 2, 1000, delete}, {"fill", 4, 4, fill},       {"consume", 5, 5, consume},
            {"latency", 6, 6, latency}, {"window", 6, 6, window}, {"metadata", 2, 2, metadata},
            {"commit", 4, 4, commit},   {"commits", 5, 5, commits}, {"paced", 3, 3, paced},
            {"fetches", 5, 5, fetches}, {"cpu", 1, 1, cpu},
            {"--load", 1, 1, load},     {"assigned", 5, 5, assigned},
        };
        setvbuf(stdout, NULL, _IOLBF, 0);
        for (size_t i = 0; count > 1 && i < sizeof commands / sizeof *commands; i++)
                if (!strcmp(arg[1], commands[i].name) && count - 2 >= commands[i].min &&
                    count - 2 <= commands[i].max) {
                        int status = commands[i].run(arg + 2);
                        fflush(stdout);
                        _Exit(status); /* Skip client teardown, which can block for a socket timeout. */
                }
        usage("unknown command or wrong number of arguments");
}
