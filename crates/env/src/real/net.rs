//! The [`Net`] implementation for TCP.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
#[cfg(target_os = "linux")]
use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};
#[cfg(target_os = "linux")]
use tokio::io::Interest;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};

use crate::fs::FileSlice;
use crate::net::{BoxFuture, Closer, Incoming, ListenOptions, Listener, Net, Stream};

/// The default maximum number of connections waiting to be accepted.
const DEFAULT_BACKLOG: u32 = 1024;

/// Returns whether a listener can currently be bound to `address`.
pub fn can_bind(address: SocketAddr) -> bool {
    let bind = || {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(1)
    };
    bind().is_ok()
}

/// An unused port that the operating system chose, for a child process that must know its address before it starts.
#[derive(Debug)]
pub struct ReservedPort {
    /// The reserved address.
    pub address: SocketAddr,
    /// On Linux, a socket that is bound but not listening keeps the kernel from assigning the port to anyone else, and
    /// still lets [`RealNet`] bind it. Other systems reject the second bind, so the socket is closed there.
    _socket: Option<Socket>,
}

impl ReservedPort {
    /// Reserves a port on the IPv4 loopback address until the returned value is dropped.
    ///
    /// # Errors
    ///
    /// Returns an error if no port or file descriptor is available.
    pub fn on_loopback() -> io::Result<Self> {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into())?;
        let address = socket.local_addr()?.as_socket().ok_or(io::ErrorKind::AddrNotAvailable)?;
        Ok(ReservedPort { address, _socket: cfg!(target_os = "linux").then_some(socket) })
    }
}

/// The TCP network. Every connection sets `TCP_NODELAY`, because frames are written whole and Nagle's algorithm would
/// only delay them.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealNet;

impl Net for RealNet {
    /// Binds with `SO_REUSEADDR`, so that a restarted broker does not have to wait for old connections to time out.
    /// Must be called from within an async runtime.
    ///
    /// As in Java, both `0.0.0.0` and `::` accept IPv4 and IPv6 connections, unless the system has no IPv6.
    fn bind(&self, addr: SocketAddr, options: ListenOptions) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let (socket, bound) = match addr.ip().is_unspecified().then(dual_stack_socket) {
                Some(Ok(socket)) => (socket, SocketAddr::from((Ipv6Addr::UNSPECIFIED, addr.port()))),
                _ => (Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?, addr),
            };
            socket.set_reuse_address(true)?;
            // Accepted connections inherit both buffer sizes. They are set before listening because the receive buffer
            // limits the window that the TCP handshake negotiates.
            if let Some(bytes) = options.send_buffer_bytes {
                socket.set_send_buffer_size(bytes as usize)?;
            }
            if let Some(bytes) = options.receive_buffer_bytes {
                socket.set_recv_buffer_size(bytes as usize)?;
            }
            socket.bind(&bound.into())?;
            socket.listen(i32::try_from(options.backlog.unwrap_or(DEFAULT_BACKLOG)).unwrap_or(i32::MAX))?;
            socket.set_nonblocking(true)?;
            let socket = TcpListener::from_std(socket.into())?;
            let mut address = socket.local_addr()?;
            if addr.ip() == Ipv4Addr::UNSPECIFIED {
                address.set_ip(addr.ip());
            }
            Ok(Box::new(RealListener { socket, address }) as Box<dyn Listener>)
        })
    }

    fn connect(&self, addr: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            let stream = TcpStream::connect(addr).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }

    fn proxy_variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok().filter(|value| !value.is_empty())
    }

    fn host_name(&self) -> String {
        rustix::system::uname().nodename().to_string_lossy().into_owned()
    }

    fn resolve<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move { Ok(tokio::net::lookup_host((host, port)).await?.collect()) })
    }
}

fn dual_stack_socket() -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, Some(Protocol::TCP))?;
    socket.set_only_v6(false)?;
    Ok(socket)
}

/// Converts the IPv4-mapped address that a dual-stack socket reports for an IPv4 connection.
fn canonical(mut address: SocketAddr) -> SocketAddr {
    address.set_ip(address.ip().to_canonical());
    address
}

impl Stream for TcpStream {
    fn move_to_current_runtime(&mut self) -> io::Result<()> {
        *self = TcpStream::from_std(socket2::SockRef::from(&*self).try_clone()?.into())?;
        Ok(())
    }

    fn discard_unsent_on_close(&self) -> io::Result<()> {
        socket2::SockRef::from(self).set_linger(Some(Duration::ZERO))
    }

    #[cfg(target_os = "linux")]
    fn poll_send_file(&mut self, cx: &mut Context<'_>, bytes: &FileSlice) -> Option<Poll<io::Result<usize>>> {
        let file = bytes.file.descriptor()?;
        loop {
            match self.poll_write_ready(cx) {
                Poll::Ready(Ok(())) => {}
                other => return Some(other.map_ok(|()| 0)),
            }
            let mut offset = bytes.offset;
            let send = || Ok(rustix::fs::sendfile(&*self, file, Some(&mut offset), bytes.len)?);
            match self.try_io(Interest::WRITABLE, send) {
                // Some file systems and sandboxes do not support `sendfile`.
                Err(e) if matches!(Errno::from_io_error(&e), Some(Errno::INVAL | Errno::NOSYS | Errno::OPNOTSUPP)) => {
                    return None;
                }
                // The socket was reported as writable but no longer is. The next `poll_write_ready` call registers the
                // waker.
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Ok(0) => return Some(Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()))),
                sent => return Some(Poll::Ready(sent)),
            }
        }
    }
}

struct RealListener {
    socket: TcpListener,
    /// The configured IP address and the bound port.
    address: SocketAddr,
}

impl Listener for RealListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.address)
    }

    /// Waits for the next connection, skipping any that closed before setup completed. The listener remains usable
    /// after an error such as too many open files.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Box<dyn Incoming>>> {
        Box::pin(async move {
            loop {
                match self.socket.accept().await {
                    Ok((stream, peer)) => {
                        if let Ok(incoming) = AcceptedStream::new(stream, peer) {
                            return Ok(Box::new(incoming) as Box<dyn Incoming>);
                        }
                    }
                    Err(e) if e.kind() == io::ErrorKind::ConnectionAborted => {}
                    Err(e) => return Err(e),
                }
            }
        })
    }
}

/// An accepted connection, both before and after it is handed to a thread. The lock is contended only by its
/// [`Closer`].
struct AcceptedStream {
    /// `None` only after the socket could not be registered with a runtime.
    socket: Arc<Mutex<Option<TcpStream>>>,
    peer: SocketAddr,
    local: SocketAddr,
}

impl AcceptedStream {
    fn new(stream: TcpStream, peer: SocketAddr) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let peer = canonical(peer);
        let local = canonical(stream.local_addr()?);
        Ok(AcceptedStream { socket: Arc::new(Mutex::new(Some(stream))), peer, local })
    }

    fn poll<T>(&self, poll: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        poll(Pin::new(self.socket.lock().as_mut().ok_or(io::ErrorKind::NotConnected)?))
    }
}

impl Incoming for AcceptedStream {
    fn peer(&self) -> SocketAddr {
        self.peer
    }

    fn local(&self) -> SocketAddr {
        self.local
    }

    fn peek<'a>(&'a mut self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<usize>> {
        Box::pin(std::future::poll_fn(move |cx| self.poll(|socket| socket.poll_peek(cx, &mut ReadBuf::new(buffer)))))
    }

    fn closer(&self) -> Closer {
        let socket = Arc::downgrade(&self.socket);
        Box::new(move || {
            // The lock can be held for long by a `sendfile` call that waits for the disk.
            if let Some(socket) = socket.upgrade()
                && let Some(socket) = socket.try_lock().as_deref().and_then(Option::as_ref)
            {
                // An error means that the connection is already closed.
                let _ = socket2::SockRef::from(socket).shutdown(Shutdown::Both);
            }
        })
    }

    fn into_stream(self: Box<Self>) -> io::Result<Box<dyn Stream>> {
        let mut socket = self.socket.lock();
        // `into_std` deregisters the socket from the listener's runtime. The socket stays non-blocking.
        *socket = socket.take().map(|socket| TcpStream::from_std(socket.into_std()?)).transpose()?;
        drop(socket);
        Ok(self)
    }
}

impl Stream for AcceptedStream {
    fn poll_send_file(&mut self, cx: &mut Context<'_>, bytes: &FileSlice) -> Option<Poll<io::Result<usize>>> {
        self.socket.lock().as_mut()?.poll_send_file(cx, bytes)
    }

    fn move_to_current_runtime(&mut self) -> io::Result<()> {
        self.socket.lock().as_mut().map_or(Ok(()), Stream::move_to_current_runtime)
    }

    fn discard_unsent_on_close(&self) -> io::Result<()> {
        self.socket.lock().as_ref().map_or(Ok(()), Stream::discard_unsent_on_close)
    }
}

impl AsyncRead for AcceptedStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.poll(|socket| socket.poll_read(cx, buf))
    }
}

impl AsyncWrite for AcceptedStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(|socket| socket.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll(|socket| socket.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|socket| socket.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|socket| socket.poll_shutdown(cx))
    }
}
