//! Connections to the HTTP listener: few, none of them for long, and with TLS where that is set.

use std::collections::VecDeque;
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
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Mutex, oneshot};
use tokio::time::{Instant, Sleep, sleep};
use tracing::{debug, warn};

use super::caller::Caller;
use crate::network::{self, Debtors, Network};
use crate::origin::Origin;

/// Connections served at once. One more takes the place of the oldest from the address that has most: those that say nothing keep
/// no health check out.
const MAX_CONNECTIONS: usize = 128;
/// Of them from one address, where the network is not trusted; more are closed.
const MAX_CONNECTIONS_PER_IP: usize = 8;
/// Of a request, which has no body.
const MAX_HEAD_BYTES: usize = 64 * 1024;
/// How long a connection may take from the first byte of a request to that of its answer, and from there to the next request. Longer
/// than metrics may take, so that a client hears of it when they take too long.
const STEP: Duration = Duration::from_secs(20);

/// Accepts connections for ever.
pub(super) async fn accept(network: &Arc<Network>, mut listener: Box<dyn Listener>, routes: Router) {
    let (mut debtors, checking) = (Debtors::default(), Arc::<Mutex<()>>::default());
    // The oldest first. A connection ends when its sender is dropped.
    let mut open = VecDeque::<(IpAddr, oneshot::Sender<()>)>::new();
    let security = network.settings.config().http_security_listener;
    loop {
        let incoming = match listener.accept().await {
            Ok(incoming) => incoming,
            Err(e) => {
                warn!("cannot accept an HTTP connection: {e}");
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let peer = incoming.peer();
        open.retain(|(_, place)| !place.is_closed());
        if security.is_some() {
            let of_ip = open.iter().filter(|(ip, _)| *ip == peer.ip()).count();
            if of_ip >= MAX_CONNECTIONS_PER_IP || debtors.owes_too_much(peer.ip()) {
                continue;
            }
            // Each may be a guess at a password, and nobody who belongs here comes so often.
            debtors.charge(peer.ip());
        }
        if open.len() == MAX_CONNECTIONS {
            let of_its_address = |at: &usize| open.iter().filter(|(ip, _)| *ip == open[*at].0).count();
            open.remove((0..open.len()).rev().max_by_key(of_its_address).unwrap_or(0));
        }
        let (place, evicted) = oneshot::channel();
        open.push_back((peer.ip(), place));
        let origin = security.map(|listener| Origin::new(peer, incoming.local(), listener, 0));
        let caller = origin.map(|origin| Caller { network: network.clone(), origin, checking: checking.clone() });
        let (routes, mut stop) = (routes.clone(), network.stop.clone());
        let served = Box::pin(async move {
            tokio::select! {
                biased;
                () = stop.wait() => {}
                _ = evicted => {}
                served = serve(incoming, caller, routes) => served.unwrap_or_else(|e| debug!(%peer, "connection lost: {e}")),
            }
        });
        // Neither beside elections, nor in the lobby: no health check is to wait behind a flood on another port.
        network.env.tasks.spawn_on(0, served);
    }
}

async fn serve(incoming: Box<dyn Incoming>, mut caller: Option<Caller>, routes: Router) -> io::Result<()> {
    let mut stream = incoming.into_stream()?;
    if let Some(Caller { network, origin, .. }) = &mut caller {
        (stream, _) = network::secure(network, stream, origin).await.ok_or(io::ErrorKind::PermissionDenied)?;
    }
    let mut server = http1::Builder::new();
    server.keep_alive(caller.is_none()).max_buf_size(MAX_HEAD_BYTES);
    let service = TowerToHyperService::new(routes.layer(Extension(caller)));
    server.serve_connection(TokioIo::new(Socket::new(stream)), service).await.map_err(io::Error::other)
}

/// A connection that ends when its peer does not ask, or read, in time.
struct Socket {
    stream: Box<dyn Stream>,
    deadline: Pin<Box<Sleep>>,
    /// Whether a request is under way: what comes of it puts off no deadline.
    is_asking: bool,
}

impl Socket {
    fn new(stream: Box<dyn Stream>) -> Self {
        Socket { stream, deadline: Box::pin(tokio::time::sleep(STEP)), is_asking: true }
    }

    fn poll_deadline<T>(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<T>> {
        self.deadline.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match Pin::new(&mut *self.stream).poll_read(cx, buf) {
            Poll::Pending => self.poll_deadline(cx),
            read => {
                if !std::mem::replace(&mut self.is_asking, true) {
                    self.deadline.as_mut().reset(Instant::now() + STEP);
                }
                read
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match Pin::new(&mut *self.stream).poll_write(cx, buf) {
            Poll::Pending => self.poll_deadline(cx),
            written => {
                if std::mem::take(&mut self.is_asking) {
                    self.deadline.as_mut().reset(Instant::now() + STEP);
                }
                written
            }
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.stream).poll_flush(cx)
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
    async fn an_answer_that_nobody_reads_ends_its_connection() {
        let (ours, _theirs) = tokio::io::duplex(64);
        let mut socket = Socket::new(Box::new(ours));
        socket.write_all(&[0; 64]).await.expect("as much as there is room for");
        socket.deadline.as_mut().reset(Instant::now());
        let written = tokio::time::timeout(2 * STEP, socket.write_all(&[0])).await;
        assert_eq!(written.expect("an end").map_err(|e| e.kind()), Err(io::ErrorKind::TimedOut));
    }
}
