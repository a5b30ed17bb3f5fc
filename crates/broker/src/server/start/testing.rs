//! A broker on a simulated disk, for this crate's tests.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;

use chronik_config::{BrokerConfig, Entry, EntryLocation, Layer, Settings};
use chronik_env::net::Net;
use chronik_env::real::{self, Options, RealNet, RealTasks};
use chronik_env::sim_disk::SimDisk;
use chronik_protocol::request::{self, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Broker;
use crate::context::settings::NoLoggers;
use crate::network::Network;

/// Returns the default test configuration with `overrides` applied.
pub(crate) fn test_config(overrides: &[(&str, &str)]) -> (Settings, BrokerConfig) {
    let entries = [("listeners", "PLAINTEXT://127.0.0.1:0"), ("http.listener", ""), ("log.dirs", "/data")];
    let entries =
        entries.iter().chain(overrides).map(|(key, value)| Entry::new(*key, *value, EntryLocation::Unknown)).collect();
    let (settings, _) =
        Settings::parse(&[Layer::new(chronik_config::ConfigOrigin::Flag, entries)]).expect("these settings are valid");
    let config = BrokerConfig::resolve(&settings).expect("these settings are valid");
    (settings, config)
}

pub(crate) struct TestBroker {
    pub(crate) broker: Arc<Broker>,
    pub(crate) disk: SimDisk,
    tasks: Arc<RealTasks>,
}

impl TestBroker {
    pub(crate) fn start() -> Self {
        TestBroker::start_on(SimDisk::new(1))
    }

    pub(crate) fn start_on(disk: SimDisk) -> Self {
        let (settings, config) = test_config(&[]);
        let (mut env, tasks) =
            real::env(&Options { workers: 1, ..Options::default() }).expect("the environment starts");
        env.disk = Arc::new(disk.clone());
        let started = tasks.run(async { Broker::start(env, Arc::new(NoLoggers), settings, config).await });
        TestBroker { broker: started.expect("startup does not panic").expect("the broker starts"), disk, tasks }
    }

    pub(crate) fn network(&self) -> Arc<Network> {
        self.broker.node.network.clone()
    }

    /// Sends a request to the broker on a new connection and returns the response.
    pub(crate) async fn send_request<R: Request>(address: SocketAddr, request: R, version: i16) -> R::Response {
        let mut stream = RealNet.connect(address).await.expect("the broker accepts the connection");
        let frame = request::encode(&request, version, 1, "test").expect("the request encodes");
        stream.write_all(&frame).await.expect("the request is sent");
        let length = stream.read_u32().await.expect("a response arrives");
        let mut response = vec![0; length as usize];
        stream.read_exact(&mut response).await.expect("the whole response arrives");
        request::decode_response::<R>(response.into(), version).expect("the response decodes").1
    }

    /// Runs a future on one of the broker's async runtimes and blocks until it completes.
    pub(crate) fn run<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> T {
        self.tasks.run(future).expect("the future does not panic")
    }

    pub(crate) fn stop(self) {
        let broker = self.broker.clone();
        self.run(async move { broker.shutdown().await });
        self.into_disk();
    }

    /// Stops the threads of a broker that has been shut down, and returns its disk.
    pub(crate) fn into_disk(self) -> SimDisk {
        self.tasks.shutdown();
        self.disk
    }
}
