//! Stream multiplexing: yamux with a bounded receive window, which counts bytes.
//!
//! libp2p's own yamux upgrade does not let the receive window (1 GiB) be set.

use std::collections::VecDeque;
use std::future::{Ready, ready};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::{AsyncRead, AsyncWrite};
use libp2p::core::UpgradeInfo;
use libp2p::core::muxing::{StreamMuxer, StreamMuxerEvent};
use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade};

use crate::counters::Counters;

/// Maximum number of streams on a connection, both directions. yamux closes a connection that
/// exceeds it, so it is above what both sides' limits add up to (64 requests and 32 blob streams
/// each way, and a few others).
const MAX_STREAMS: usize = 320;
/// Bytes by which the windows of a connection's streams may grow together, each with what is read per round trip. Without that, a
/// stream carries 256 KiB per round trip: 100 Mbit/s at 20 ms.
const GROWTH: usize = 16 << 20;
/// The receive window of a connection. yamux keeps the initial window of every possible stream free.
const WINDOW: usize = MAX_STREAMS * yamux::DEFAULT_CREDIT as usize + GROWTH;
/// Maximum size of a frame. yamux's default of 16 KiB costs more copies and headers for bulk
/// transfers.
const SPLIT: usize = 64 * 1024;
/// Time for an orderly close. Over a dead link it would take the 15 minutes of TCP's time limit.
const CLOSE_LIMIT: Duration = Duration::from_secs(2);

/// The upgrade of a connection to many streams, whose bytes are counted.
#[derive(Clone)]
pub(crate) struct Yamux(pub Arc<Counters>);

impl UpgradeInfo for Yamux {
    type Info = &'static str;
    type InfoIter = std::iter::Once<Self::Info>;

    fn protocol_info(&self) -> Self::InfoIter {
        std::iter::once("/yamux/1.0.0")
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> InboundConnectionUpgrade<C> for Yamux {
    type Output = Muxer<C>;
    type Error = io::Error;
    type Future = Ready<io::Result<Muxer<C>>>;

    fn upgrade_inbound(self, io: C, _: Self::Info) -> Self::Future {
        ready(Ok(Muxer::new(io, yamux::Mode::Server, self.0)))
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> OutboundConnectionUpgrade<C> for Yamux {
    type Output = Muxer<C>;
    type Error = io::Error;
    type Future = Ready<io::Result<Muxer<C>>>;

    fn upgrade_outbound(self, io: C, _: Self::Info) -> Self::Future {
        ready(Ok(Muxer::new(io, yamux::Mode::Client, self.0)))
    }
}

/// A yamux connection. yamux makes progress only while it is polled for inbound streams, so `poll`
/// does that and keeps new streams for `poll_inbound`.
pub(crate) struct Muxer<C> {
    connection: yamux::Connection<C>,
    inbound: VecDeque<Counted>,
    waiting: Option<Waker>,
    counters: Arc<Counters>,
    /// The end of the time for an orderly close.
    closing: Option<Pin<Box<tokio::time::Sleep>>>,
}

impl<C: AsyncRead + AsyncWrite + Unpin> Muxer<C> {
    fn new(io: C, mode: yamux::Mode, counters: Arc<Counters>) -> Self {
        let mut config = yamux::Config::default();
        // The order matters: each setter checks the pair.
        config.set_max_num_streams(MAX_STREAMS);
        config.set_max_connection_receive_window(Some(WINDOW));
        config.set_split_send_size(SPLIT);
        Self {
            connection: yamux::Connection::new(io, config, mode),
            inbound: VecDeque::new(),
            waiting: None,
            counters,
            closing: None,
        }
    }

    fn next(&mut self, cx: &mut Context<'_>) -> Poll<Result<Counted, yamux::ConnectionError>> {
        let next = ready!(self.connection.poll_next_inbound(cx));
        Poll::Ready(next.unwrap_or(Err(yamux::ConnectionError::Closed)).map(|s| self.counted(s)))
    }

    fn counted(&self, inner: yamux::Stream) -> Counted {
        Counted { inner, counters: self.counters.clone() }
    }
}

impl<C: AsyncRead + AsyncWrite + Unpin> StreamMuxer for Muxer<C> {
    type Substream = Counted;
    type Error = yamux::ConnectionError;

    fn poll_inbound(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::Substream, Self::Error>> {
        let this = self.get_mut();
        if let Some(stream) = this.inbound.pop_front() {
            return Poll::Ready(Ok(stream));
        }
        if let Poll::Ready(result) = this.next(cx) {
            return Poll::Ready(result);
        }
        this.waiting = Some(cx.waker().clone());
        Poll::Pending
    }

    fn poll_outbound(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<Self::Substream, Self::Error>> {
        let this = self.get_mut();
        let stream = ready!(this.connection.poll_new_outbound(cx));
        Poll::Ready(stream.map(|s| this.counted(s)))
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        let this = self.get_mut();
        if let Poll::Ready(result) = this.connection.poll_close(cx) {
            return Poll::Ready(result);
        }
        let limit = this.closing.get_or_insert_with(|| Box::pin(tokio::time::sleep(CLOSE_LIMIT)));
        limit.as_mut().poll(cx).map(Ok)
    }

    fn poll(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Result<StreamMuxerEvent, Self::Error>> {
        let this = self.get_mut();
        let stream = ready!(this.next(cx))?;
        // yamux bounds the number of streams.
        this.inbound.push_back(stream);
        if let Some(waker) = this.waiting.take() {
            waker.wake();
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// A stream whose bytes are counted.
pub(crate) struct Counted {
    inner: yamux::Stream,
    counters: Arc<Counters>,
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let n = ready!(Pin::new(&mut self.inner).poll_read(cx, buf))?;
        self.counters.add(&self.counters.bytes_in, n as u64);
        Poll::Ready(Ok(n))
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let n = ready!(Pin::new(&mut self.inner).poll_write(cx, buf))?;
        self.counters.add(&self.counters.bytes_out, n as u64);
        Poll::Ready(Ok(n))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::{AsyncReadExt, AsyncWriteExt, FutureExt};
    use tokio_util::compat::TokioAsyncReadCompatExt;

    use super::*;

    /// Runs a connection, and returns the first stream that the other side opens.
    async fn run<C>(mut muxer: Muxer<C>) -> Counted
    where
        C: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let first = poll_fn(|cx| muxer.next(cx)).await.unwrap();
        tokio::spawn(async move { while poll_fn(|cx| muxer.next(cx)).await.is_ok() {} });
        first
    }

    #[tokio::test]
    async fn a_stream_to_a_far_node_has_more_on_its_way_than_at_first() {
        let (near, far) = tokio::io::duplex(GROWTH);
        let mut receiver = Muxer::new(near.compat(), yamux::Mode::Client, Arc::default());
        let mut from = poll_fn(|cx| Pin::new(&mut receiver).poll_outbound(cx)).await.unwrap();
        from.write_all(b"?").await.unwrap();
        tokio::spawn(async move { while poll_fn(|cx| receiver.next(cx)).await.is_ok() {} });
        // This is the round trip that the receiver measures.
        tokio::time::sleep(Duration::from_millis(500)).await;
        let mut to = run(Muxer::new(far.compat(), yamux::Mode::Server, Arc::default())).await;
        let (bytes, mut read) = (vec![7; 4 << 20], vec![0; 4 << 20]);
        futures::try_join!(to.write_all(&bytes), from.read_exact(&mut read)).unwrap();
        // Nobody reads any more.
        let mut sent = 0;
        for _ in 0..1000 {
            sent += to.write(&bytes).now_or_never().map_or(0, Result::unwrap);
            tokio::task::yield_now().await;
        }
        assert!((2 * yamux::DEFAULT_CREDIT as usize..=2 * GROWTH).contains(&sent), "{sent}");
    }
}
