//! A [`Stream`] that is encrypted with TLS. It does not support `sendfile`, because encryption happens in user space.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use chronik_env::net::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

/// A check that runs before each write and fails if the peer's certificate is no longer trusted.
type Recheck = Box<dyn FnMut() -> io::Result<()> + Send>;

pub(crate) struct SecureStream(pub(crate) TlsStream<Box<dyn Stream>>, pub(crate) Option<Recheck>);

impl SecureStream {
    fn recheck(&mut self) -> io::Result<()> {
        self.1.as_mut().map_or(Ok(()), |recheck| recheck())
    }
}

impl Stream for SecureStream {
    fn move_to_current_runtime(&mut self) -> io::Result<()> {
        self.0.get_mut().0.move_to_current_runtime()
    }

    fn discard_unsent_on_close(&self) -> io::Result<()> {
        self.0.get_ref().0.discard_unsent_on_close()
    }
}

impl AsyncRead for SecureStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for SecureStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.recheck()?;
        Pin::new(&mut self.0).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.recheck()?;
        Pin::new(&mut self.0).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}

impl Drop for SecureStream {
    /// Sends a TLS `close_notify` alert if that is possible without blocking, so that the peer can distinguish a clean
    /// close from truncation.
    fn drop(&mut self) {
        let _ = Pin::new(&mut self.0).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }
}
