//! The simulated implementation of `Env`: the clock and network of the `turmoil` simulator crate, a simulated disk, and
//! single-threaded task execution.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use chronik_env::Env;
use chronik_env::clock::Clock;
use chronik_env::net::{BoxFuture, Incoming, ListenOptions, Listener, Net, Stream};
use chronik_env::random::Random;
use chronik_env::sim_disk::SimDisk;
use chronik_env::task::{Job, Tasks};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use turmoil::net::{TcpListener, TcpStream};

use crate::machine::{Machine, TaskKind};
use crate::network_faults;

/// The wall clock time at which every simulation starts (2026-01-01), in milliseconds since the Unix epoch.
const EPOCH_MS: i64 = 1_767_225_600_000;

/// Returns the environment for a broker that runs on `machine` and uses `disk`.
pub fn env(machine: &Machine, disk: &SimDisk, seed: u64) -> Env {
    let random = Random::from_seed(seed);
    Env {
        clock: Arc::new(SimClock(machine.clone())),
        random: random.clone(),
        disk: Arc::new(disk.clone()),
        net: Arc::new(SimNet),
        tasks: Arc::new(SimTasks { machine: machine.clone(), random }),
    }
}

/// Returns the simulated time since the start of the simulation, in milliseconds.
pub fn elapsed_ms() -> u64 {
    turmoil::sim_elapsed().unwrap_or_default().as_millis() as u64
}

/// Returns the true simulated wall clock time, without any machine's offset, in milliseconds since the Unix epoch.
pub fn wall_ms() -> i64 {
    EPOCH_MS + elapsed_ms() as i64
}

struct SimClock(Machine);

impl Clock for SimClock {
    fn wall_ms(&self) -> i64 {
        wall_ms() + self.0.wall_offset_ms()
    }

    fn monotonic_ms(&self) -> u64 {
        elapsed_ms() + self.0.monotonic_offset_ms()
    }
}

/// A task executor with one worker. Blocking jobs run on the simulation thread, one at a time, after a random delay.
struct SimTasks {
    machine: Machine,
    random: Random,
}

impl Tasks for SimTasks {
    fn workers(&self) -> usize {
        1
    }

    fn spawn_on(&self, _worker: usize, future: BoxFuture<'static, ()>) {
        tokio::spawn(self.machine.task(TaskKind::Task, future));
    }

    fn spawn_control(&self, future: BoxFuture<'static, ()>) {
        tokio::spawn(self.machine.task(TaskKind::Task, future));
    }

    fn run_blocking(&self, job: Job) {
        // The delay models disk latency: up to about 4 ms, and 50 ms for one job in 64.
        let micros = match self.random.next_u64() % 64 {
            0 => 50_000,
            n => n * 64,
        };
        let delay = Duration::from_micros(micros) + self.machine.disk_delay();
        let later = async move {
            tokio::time::sleep(delay).await;
            job();
        };
        tokio::spawn(self.machine.task(TaskKind::Job, Box::pin(later)));
    }
}

pub struct SimNet;

impl Net for SimNet {
    fn bind(&self, addr: SocketAddr, _options: ListenOptions) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = TcpListener::bind(addr).await?;
            Ok(Box::new(SimListener(listener)) as Box<dyn Listener>)
        })
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            if network_faults::attempt_is_blocked(addr.ip()) {
                std::future::pending::<()>().await;
            }
            let stream = TcpStream::connect(addr).await?;
            Ok(Box::new(SimStream(stream)) as Box<dyn Stream>)
        })
    }

    fn host_name(&self) -> String {
        Machine::running().map_or_else(|| "localhost".to_owned(), |machine| machine.name().to_owned())
    }

    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(vec![SocketAddr::new(network_faults::resolve(host).await?, port)]) })
    }
}

struct SimListener(TcpListener);

impl Listener for SimListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }

    fn accept(&mut self) -> BoxFuture<'_, io::Result<Box<dyn Incoming>>> {
        Box::pin(async move {
            let (stream, peer) = self.0.accept().await?;
            let local = stream.local_addr()?;
            Ok(Box::new(SimIncoming { stream, peer, local }) as Box<dyn Incoming>)
        })
    }
}

struct SimIncoming {
    stream: TcpStream,
    peer: SocketAddr,
    local: SocketAddr,
}

impl Incoming for SimIncoming {
    fn peer(&self) -> SocketAddr {
        self.peer
    }

    fn local(&self) -> SocketAddr {
        self.local
    }

    fn into_stream(self: Box<Self>) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(SimStream(self.stream)))
    }
}

/// A simulated TCP stream. It has no zero-copy path, so file contents are read into memory and then written.
struct SimStream(TcpStream);

impl Stream for SimStream {}

impl AsyncRead for SimStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
