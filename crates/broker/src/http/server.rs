//! Accepts HTTP connections and applies connection limits, timeouts and, if configured, TLS.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::{Extension, Router};
use chronik_env::net::{Incoming, Listener, Stream};
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep, sleep, timeout};
use tracing::debug;

use super::caller::HttpConnection;
use super::unsent::{ResponseMeter, UnsentResponses};
use crate::context::log_limit::log_limited;
use crate::context::origin::Origin;
use crate::metrics::Limit;
use crate::network::{self, Network};

/// The maximum size of an HTTP request line and headers.
const MAX_HEAD_BYTES: usize = 64 * 1024;
/// The HTTP connection timeout. It limits the time from a request's first byte to its response's first byte, the time
/// to send each part of a response, and the time until the next part or request. It exceeds `SCRAPE_TIMEOUT`, so that a
/// slow scrape gets a partial response instead of a disconnect.
const IO_TIMEOUT: Duration = Duration::from_secs(20);
/// The time for which the server discards a client's bytes after it has closed its own side of the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of bytes that the server discards at most during [`CLOSE_TIMEOUT`].
const MAX_DISCARDED_BYTES: u64 = 32 << 20;

/// Runs the accept loop. Never returns.
pub(super) async fn accept(
    network: Arc<Network>,
    mut listener: Box<dyn Listener>,
    routes: Router,
    unsent: Arc<UnsentResponses>,
) {
    let check_lock = Arc::new(tokio::sync::Mutex::new(()));
    // The open connections, oldest first, each as its peer's IP address and a channel sender. Removing an entry drops
    // the sender, which closes the connection.
    let mut open = VecDeque::<(IpAddr, oneshot::Sender<()>)>::new();
    let user_listener = network.settings.config().http_api_listener();
    loop {
        let incoming = match listener.accept().await {
            Ok(incoming) => incoming,
            Err(e) => {
                log_limited!(
                    network.env.log_limiter,
                    warn,
                    (),
                    "failed to accept an HTTP connection; retrying in 100 ms: {e}"
                );
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let peer = incoming.peer();
        open.retain(|(_, handle)| !handle.is_closed());
        // Evict the oldest connection of the address that has the most, so that health checks are never locked out.
        if open.len() >= network.connections.http_limit {
            let mut counts = BTreeMap::<IpAddr, usize>::new();
            open.iter().for_each(|(ip, _)| *counts.entry(*ip).or_default() += 1);
            let most = counts.values().max();
            open.remove(open.iter().position(|(ip, _)| counts.get(ip) == most).unwrap_or(0));
            network.connections.evicted.inc();
        }
        let (handle, evicted) = oneshot::channel();
        open.push_back((peer.ip(), handle));
        let origin = Origin::new(peer, incoming.local(), user_listener, 0);
        let connection =
            HttpConnection { network: network.clone(), origin, chain: Arc::default(), check_lock: check_lock.clone() };
        let routes = routes.clone();
        let mut stop = network.stop.clone();
        let meter = ResponseMeter::new(unsent.clone());
        let served = Box::pin(async move {
            let routes = routes.layer(Extension(meter.clone()));
            tokio::select! {
                biased;
                () = stop.wait() => {}
                _ = evicted => {}
                () = meter.evicted() => {}
                served = serve(incoming, connection, routes) => served.unwrap_or_else(|e| debug!(%peer, "HTTP connection lost: {e}")),
            }
        });
        // Serve the HTTP connection on a worker thread. The thread that runs the controller and the metadata quorum
        // must stay free for elections. The thread for TLS and SASL handshakes may be overloaded by clients of another
        // listener.
        network.env.tasks.spawn_on(0, served);
    }
}

async fn serve(incoming: Box<dyn Incoming>, mut connection: HttpConnection, routes: Router) -> io::Result<()> {
    let mut stream = incoming.into_stream()?;
    if connection.has_tls() {
        let limiter = &connection.network.connections.https_handshakes;
        let ip = connection.origin.peer.ip();
        limiter.in_turn(ip, &[], async { limiter.charge(ip) }).await;
        let handshake = network::tls_handshake(&connection.network, stream, &mut connection.origin);
        let handshake = timeout(IO_TIMEOUT, handshake).await?;
        (stream, *connection.chain.lock()) = handshake.ok_or(io::ErrorKind::PermissionDenied)?;
    }
    let mut server = http1::Builder::new();
    server.max_buf_size(MAX_HEAD_BYTES);
    let metrics = connection.network.metrics.clone();
    let service = TowerToHyperService::new(routes.layer(Extension(connection)));
    let mut stream = TimeoutStream::new(stream);
    let served = server.serve_connection(TokioIo::new(&mut stream), service).await;
    if served.as_ref().is_err_and(hyper::Error::is_parse_too_large) {
        metrics.limit_hits.record(Limit::HttpHeaders);
    } else if stream.deadline.is_elapsed() {
        metrics.limit_hits.record(Limit::HttpProgress);
    }
    served.map_err(io::Error::other)?;
    // A request can be rejected before its body has been read. Closing the socket with unread bytes would reset the
    // connection, and the client would not see the response (RFC 9112, section 9.6).
    drop(timeout(CLOSE_TIMEOUT, tokio::io::copy(&mut stream.take(MAX_DISCARDED_BYTES), &mut tokio::io::sink())).await);
    Ok(())
}

/// A stream that times out if the peer is too slow to send a request or read a response.
struct TimeoutStream {
    stream: Box<dyn Stream>,
    deadline: Pin<Box<Sleep>>,
    /// Whether a request is being received. Further bytes of that request do not extend the deadline.
    in_request: bool,
    /// Whether bytes have been written since the last flush.
    has_unflushed_bytes: bool,
}

impl TimeoutStream {
    fn new(stream: Box<dyn Stream>) -> Self {
        let deadline = Box::pin(tokio::time::sleep(IO_TIMEOUT));
        TimeoutStream { stream, deadline, in_request: true, has_unflushed_bytes: false }
    }

    fn poll_deadline<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        self.deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for TimeoutStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut *self.stream).poll_read(cx, buf) {
            Poll::Pending => self.poll_deadline(cx),
            read => {
                if !std::mem::replace(&mut self.in_request, true) {
                    self.deadline.as_mut().reset(Instant::now() + IO_TIMEOUT);
                }
                read
            }
        }
    }
}

impl AsyncWrite for TimeoutStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match Pin::new(&mut *self.stream).poll_write(cx, buf) {
            Poll::Pending => self.poll_deadline(cx),
            written => {
                self.has_unflushed_bytes = true;
                if std::mem::take(&mut self.in_request) {
                    self.deadline.as_mut().reset(Instant::now() + IO_TIMEOUT);
                }
                written
            }
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut *self.stream).poll_flush(cx) {
            Poll::Pending => self.poll_deadline(cx),
            flushed => {
                // An event stream stays open for as long as the client accepts its events.
                if std::mem::take(&mut self.has_unflushed_bytes) {
                    self.deadline.as_mut().reset(Instant::now() + IO_TIMEOUT);
                }
                flushed
            }
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn connection_times_out_if_response_is_not_read() {
        let (ours, _theirs) = tokio::io::duplex(64);
        let mut socket = TimeoutStream::new(Box::new(ours));
        socket.write_all(&[0; 64]).await.expect("write should fit in the stream's buffer");
        socket.deadline.as_mut().reset(Instant::now());
        let written = tokio::time::timeout(2 * IO_TIMEOUT, socket.write_all(&[0])).await;
        assert_eq!(
            written.expect("blocked write should fail at the deadline").map_err(|e| e.kind()),
            Err(io::ErrorKind::TimedOut)
        );
    }
}
