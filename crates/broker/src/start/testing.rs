//! A broker for tests inside this crate, on a simulated disk.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;

use chronik_config::{BrokerConfig, Entry, Layer, Place, Settings};
use chronik_env::net::Net;
use chronik_env::real::{self, Options, RealNet, RealTasks};
use chronik_env::sim_disk::SimDisk;
use chronik_protocol::request::{self, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::Broker;
use crate::settings::NoLoggers;

/// The settings of tests, and `more`.
pub(crate) fn configured(more: &[(&str, &str)]) -> (Settings, BrokerConfig) {
    let entries = [("listeners", "PLAINTEXT://127.0.0.1:0"), ("http.listener", ""), ("log.dirs", "/data")];
    let entries = entries.iter().chain(more).map(|(key, value)| Entry::new(*key, *value, Place::Unknown)).collect();
    let (settings, _) =
        Settings::parse(&[Layer::new(chronik_config::Origin::Flag, entries)]).expect("these settings are valid");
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
        let (settings, config) = configured(&[]);
        let (mut env, tasks) = real::env(&Options { workers: 1, ..Options::default() }).expect("threads");
        env.disk = Arc::new(disk.clone());
        let started = tasks.run(async { Broker::start(env, Arc::new(NoLoggers), settings, config).await });
        TestBroker { broker: started.expect("the threads run").expect("the broker starts"), disk, tasks }
    }

    /// Asks the broker as a client does, on a connection of its own.
    pub(crate) async fn ask<R: Request>(address: SocketAddr, request: R, version: i16) -> R::Response {
        let mut stream = RealNet.connect(address).await.expect("the broker listens");
        let frame = request::encode(&request, version, 1, "test").expect("a request");
        stream.write_all(&frame).await.expect("a connection");
        let length = stream.read_u32().await.expect("an answer");
        let mut answer = vec![0; length as usize];
        stream.read_exact(&mut answer).await.expect("a whole answer");
        request::decode_response::<R>(answer.into(), version).expect("an answer of this version").1
    }

    /// Runs something on the broker's threads.
    pub(crate) fn run<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> T {
        self.tasks.run(future).expect("no panic")
    }

    pub(crate) fn stop(self) {
        let broker = self.broker.clone();
        self.run(async move { broker.shutdown().await });
        self.end();
    }

    /// Ends the threads of a broker that was shut down. Returns its disk.
    pub(crate) fn end(self) -> SimDisk {
        self.tasks.shutdown();
        self.disk
    }
}
