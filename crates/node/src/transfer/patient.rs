//! Stream with a limit on silence: a read or write that makes no progress for some time fails.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// Time without progress from which on a stream that is not needed any more counts as stalled.
const STALLED: Duration = Duration::from_millis(500);

/// Returns true if a stream has failed only because it was not needed any more.
pub fn was_ended(e: &io::Error) -> bool {
    e.get_ref().is_some_and(|inner| inner.is::<Unneeded>())
}

/// Error of a stream that is not needed any more.
#[derive(Debug, thiserror::Error)]
#[error("the stream is not needed any more")]
pub struct Unneeded;

/// Stream whose reads and writes fail after some time without progress.
pub struct Patient<S> {
    inner: S,
    patience: Duration,
    alarm: Option<Pin<Box<Sleep>>>,
    end: Option<Pin<Box<WaitForCancellationFutureOwned>>>,
}

impl<S> Patient<S> {
    /// Wraps a stream. Each read or write waits at most `patience`.
    pub fn new(inner: S, patience: Duration) -> Self {
        Self { inner, patience, alarm: None, end: None }
    }

    /// Lets no read or write wait once `end` is cancelled.
    pub fn until(self, end: CancellationToken) -> Self {
        Self { end: Some(Box::pin(end.cancelled_owned())), ..self }
    }

    pub fn into_inner(self) -> S {
        self.inner
    }

    fn outcome<T>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.alarm = None;
            return polled;
        }
        let patience = self.patience;
        let alarm = self.alarm.get_or_insert_with(|| Box::pin(sleep(patience)));
        if self.end.as_mut().is_none_or(|end| end.as_mut().poll(cx).is_pending()) {
            ready!(alarm.as_mut().poll(cx));
        }
        let waited = (Instant::now() + patience).duration_since(alarm.deadline());
        self.alarm = None;
        Poll::Ready(Err(match waited < STALLED.min(patience) {
            true => io::Error::other(Unneeded),
            false => {
                io::Error::new(io::ErrorKind::TimedOut, format!("no progress for {waited:.0?}"))
            }
        }))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Patient<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_read(cx, buf);
        self.outcome(cx, polled)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Patient<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.inner).poll_write(cx, buf);
        self.outcome(cx, polled)
    }
    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_flush(cx);
        self.outcome(cx, polled)
    }
    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.inner).poll_shutdown(cx);
        self.outcome(cx, polled)
    }
}
