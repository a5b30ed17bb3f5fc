//! A connection that speaks TLS. What is in files goes through it in copies: the kernel has no key to send them with.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use chronik_env::net::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;

/// Whether the peer may still be spoken to.
type Recheck = Box<dyn FnMut() -> io::Result<()> + Send>;

pub(crate) struct Secured(pub(crate) TlsStream<Box<dyn Stream>>, pub(crate) Option<Recheck>);

impl Secured {
    fn recheck(&mut self) -> io::Result<()> {
        self.1.as_mut().map_or(Ok(()), |recheck| recheck())
    }
}

impl Stream for Secured {
    fn adopt(&mut self) -> io::Result<()> {
        self.0.get_mut().0.adopt()
    }

    fn forget_unsent_at_end(&self) -> io::Result<()> {
        self.0.get_ref().0.forget_unsent_at_end()
    }
}

impl AsyncRead for Secured {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(cx, buf)
    }
}

impl AsyncWrite for Secured {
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

impl Drop for Secured {
    /// Tells the peer that this is the end and nobody cut it off, if it can be told at once.
    fn drop(&mut self) {
        let _ = Pin::new(&mut self.0).poll_shutdown(&mut Context::from_waker(Waker::noop()));
    }
}
