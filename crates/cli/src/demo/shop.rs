//! The topics, groups and records of the demo. A record depends only on its sequence number.

use std::f64::consts::TAU;

use chronik_client::NewTopic;
use chronik_env::random::Random;

/// The highest mean rate in the backfilled history, in records per second. It keeps the start short. It must not be
/// below the rate of a slow group's topic, because that group would otherwise catch up.
const MAX_HISTORY_RATE: f64 = 6.0;
const FIRST_ORDER: u64 = 1_000;
/// The number of orders that arrive between an order and its payment.
const PAYMENT_DELAY: u64 = 10;
const CUSTOMERS: u64 = 500;
/// The name and the price in cents of each product.
const PRODUCTS: &[(&str, u64)] = &[
    ("espresso-beans", 1_490),
    ("green-tea", 690),
    ("hand-grinder", 5_900),
    ("kettle", 4_450),
    ("milk-jug", 1_250),
    ("paper-filters", 390),
    ("travel-mug", 2_200),
];
const COUNTRIES: &[&str] = &["BR", "CA", "DE", "FR", "IN", "JP", "US"];

/// A topic and the behavior of its producer.
pub struct DemoTopic {
    pub name: &'static str,
    pub client_id: &'static str,
    partitions: i32,
    configs: &'static [(&'static str, &'static str)],
    /// The mean number of records per second.
    rate: f64,
    /// The period of the slower of the two waves that vary the rate.
    period_seconds: f64,
    generate: fn(u64, &Random) -> DemoRecord,
}

/// A consumer group and the behavior of its members.
pub struct DemoGroup {
    pub name: &'static str,
    pub topic: &'static str,
    /// The prefix of the members' client IDs.
    pub client_id: &'static str,
    pub members: u8,
    /// The processing limit of each member, or `None` if the members keep up.
    pub max_records_per_second: Option<usize>,
    pub initial_lag_minutes: i64,
}

/// The contents of a record. A value of `None` is a tombstone.
pub struct DemoRecord {
    pub key: Option<String>,
    pub value: Option<Vec<u8>>,
    pub headers: Vec<(&'static str, String)>,
}

/// Retention deletes only closed segments, so every topic rolls its segments by time.
pub const TOPICS: &[DemoTopic] = &[
    DemoTopic {
        name: "orders",
        client_id: "checkout-service",
        partitions: 6,
        configs: &[("retention.ms", "10800000"), ("segment.ms", "1800000"), ("min.insync.replicas", "2")],
        rate: 6.0,
        period_seconds: 600.0,
        generate: order,
    },
    DemoTopic {
        name: "payments",
        client_id: "payment-gateway",
        partitions: 3,
        configs: &[("retention.ms", "21600000"), ("segment.ms", "1800000"), ("min.insync.replicas", "2")],
        rate: 6.0,
        period_seconds: 600.0,
        generate: payment,
    },
    DemoTopic {
        name: "page-views",
        client_id: "storefront",
        partitions: 4,
        configs: &[("retention.ms", "3600000"), ("segment.ms", "900000")],
        rate: 60.0,
        period_seconds: 420.0,
        generate: page_view,
    },
    DemoTopic {
        name: "customers",
        client_id: "account-service",
        partitions: 2,
        configs: &[("cleanup.policy", "compact"), ("delete.retention.ms", "3600000"), ("segment.ms", "1800000")],
        rate: 2.0,
        period_seconds: 900.0,
        generate: customer,
    },
    DemoTopic {
        name: "app-logs",
        client_id: "log-shipper",
        partitions: 1,
        configs: &[("retention.ms", "3600000"), ("retention.bytes", "16777216"), ("segment.ms", "900000")],
        rate: 25.0,
        period_seconds: 260.0,
        generate: log_line,
    },
    DemoTopic {
        name: "warehouse-scans",
        client_id: "barcode-scanner",
        partitions: 1,
        configs: &[("retention.ms", "21600000"), ("segment.ms", "3600000")],
        rate: 0.5,
        period_seconds: 780.0,
        generate: scan,
    },
];

pub const GROUPS: &[DemoGroup] = &[
    DemoGroup {
        name: "order-fulfillment",
        topic: "orders",
        client_id: "fulfillment-worker",
        members: 3,
        max_records_per_second: None,
        initial_lag_minutes: 0,
    },
    DemoGroup {
        name: "web-analytics",
        topic: "page-views",
        client_id: "analytics-loader",
        members: 1,
        max_records_per_second: None,
        initial_lag_minutes: 0,
    },
    DemoGroup {
        name: "fraud-detection",
        topic: "payments",
        client_id: "fraud-scorer",
        members: 1,
        max_records_per_second: Some(3),
        initial_lag_minutes: 8,
    },
    DemoGroup {
        name: "crm-export",
        topic: "customers",
        client_id: "crm-exporter",
        members: 0,
        max_records_per_second: None,
        initial_lag_minutes: 2,
    },
];

impl DemoTopic {
    pub fn to_new_topic(&self) -> NewTopic {
        let configs = self.configs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        NewTopic { name: self.name.to_owned(), partitions: Some(self.partitions), configs, ..NewTopic::default() }
    }

    pub fn record(&self, sequence: u64) -> DemoRecord {
        (self.generate)(sequence, &Random::from_seed(sequence))
    }

    /// Returns the time from a record at `timestamp_ms` to the next one. The rate stays within 40% of its mean.
    pub fn interval_ms(&self, timestamp_ms: i64, is_history: bool) -> i64 {
        let angle = TAU * timestamp_ms as f64 / (self.period_seconds * 1_000.0);
        let mean = if is_history { self.rate.min(MAX_HISTORY_RATE) } else { self.rate };
        let rate = mean * (1.0 + 0.28 * angle.sin() + 0.12 * (4.3 * angle).sin());
        (1_000.0 / rate).round() as i64
    }
}

impl DemoRecord {
    fn text(key: Option<String>, value: String) -> Self {
        DemoRecord { key, value: Some(value.into_bytes()), headers: Vec::new() }
    }
}

fn pick<T: Copy>(random: &Random, choices: &[T]) -> T {
    choices[random.next_u64() as usize % choices.len()]
}

/// The facts that an order and its payment share.
struct Purchase {
    customer: u64,
    product: &'static str,
    quantity: u64,
    total_cents: u64,
    trace_id: String,
}

impl Purchase {
    fn of_order(number: u64) -> Self {
        let random = Random::from_seed(!number);
        let (product, price_cents) = pick(&random, PRODUCTS);
        let quantity = pick(&random, &[1, 1, 1, 2, 3]);
        let customer = random.next_u64() % CUSTOMERS;
        let trace_id = format!("{:016x}", random.next_u64());
        Purchase { customer, product, quantity, total_cents: price_cents * quantity, trace_id }
    }
}

fn order(sequence: u64, random: &Random) -> DemoRecord {
    let number = FIRST_ORDER + sequence;
    let Purchase { customer, product, quantity, total_cents, trace_id } = Purchase::of_order(number);
    let items = format!(r#"[{{"product":"{product}","quantity":{quantity}}}]"#);
    let shipping =
        format!(r#"{{"country":"{}","express":{}}}"#, country(customer), random.next_u64().is_multiple_of(5));
    let details = format!(r#""items":{items},"total_cents":{total_cents},"shipping":{shipping}"#);
    let value = format!(r#"{{"id":{number},"customer":"customer-{customer}",{details}}}"#);
    let channel = pick(random, &["web", "web", "ios", "android"]).to_owned();
    let headers = vec![("content-type", "application/json".to_owned()), ("channel", channel), ("trace-id", trace_id)];
    DemoRecord { headers, ..DemoRecord::text(Some(format!("order-{number}")), value) }
}

fn payment(sequence: u64, random: &Random) -> DemoRecord {
    let number = FIRST_ORDER + sequence - PAYMENT_DELAY;
    let Purchase { total_cents, trace_id, .. } = Purchase::of_order(number);
    let method = pick(random, &["card", "card", "wallet", "invoice"]);
    let status = if random.next_u64().is_multiple_of(20) { "declined" } else { "captured" };
    let value = format!(r#"{{"order":{number},"amount_cents":{total_cents},"method":"{method}","status":"{status}"}}"#);
    DemoRecord { headers: vec![("trace-id", trace_id)], ..DemoRecord::text(Some(format!("order-{number}")), value) }
}

fn page_view(_: u64, random: &Random) -> DemoRecord {
    let path = match random.next_u64() % 3 {
        0 => pick(random, &["/", "/", "/search", "/cart", "/checkout"]).to_owned(),
        _ => format!("/products/{}", pick(random, PRODUCTS).0),
    };
    let device = pick(random, &["desktop", "phone", "phone", "tablet"]);
    let load_ms = 40 + random.next_u64() % 400;
    let value = format!(r#"{{"path":"{path}","device":"{device}","load_ms":{load_ms}}}"#);
    DemoRecord::text(Some(format!("session-{:03x}", random.next_u64() % 0x1000)), value)
}

fn country(customer: u64) -> &'static str {
    COUNTRIES[customer as usize % COUNTRIES.len()]
}

fn customer(sequence: u64, random: &Random) -> DemoRecord {
    const NAMES: &[&str] =
        &["Amara", "Björn", "Chen", "Dalia", "Emil", "Farah", "Goran", "Hana", "Inés", "Jun", "Kofi"];
    let id = random.next_u64() % CUSTOMERS;
    let key = Some(format!("customer-{id}"));
    if sequence % 40 == 39 {
        return DemoRecord { key, value: None, headers: vec![("reason", "account closed".to_owned())] };
    }
    let name = NAMES[id as usize % NAMES.len()];
    let country = country(id);
    let points = random.next_u64() % 5_000;
    let email = format!("customer-{id}@example.com");
    DemoRecord::text(key, format!(r#"{{"name":"{name}","email":"{email}","country":"{country}","points":{points}}}"#))
}

fn log_line(_: u64, random: &Random) -> DemoRecord {
    let product = pick(random, PRODUCTS).0;
    let ms = 3 + random.next_u64() % 120;
    let line = match random.next_u64() % 100 {
        0 => format!("ERROR payment-gateway: the card issuer did not respond within {} ms", 5_000 + ms),
        1..=5 => format!("WARN  checkout-service: only {} units of {product} are in stock", 2 + ms % 8),
        6..=30 => format!("INFO  checkout-service: added {product} to a cart in {ms} ms"),
        _ => format!("INFO  storefront: GET /products/{product} returned 200 in {ms} ms"),
    };
    DemoRecord::text(None, line)
}

/// Returns a binary record: a two-byte tag, a big-endian scan number and an eight-byte parcel ID.
fn scan(sequence: u64, random: &Random) -> DemoRecord {
    let value = [&[0xca, 0xfe][..], &sequence.to_be_bytes(), &random.bytes(8)].concat();
    let headers = vec![("content-type", "application/octet-stream".to_owned())];
    DemoRecord { key: Some(format!("dock-{}", 1 + random.next_u64() % 4)), value: Some(value), headers }
}
