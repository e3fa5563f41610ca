//! Connects a stream with a thread that reads or writes the disk. Some buffers lie between them, so the network, the hashes and the disk
//! work at the same time. Otherwise each waits for the others, because a stream has only 256 KiB on its way at first.

use std::io::{self, Read, Write};

use futures::FutureExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;

use super::frame::BUFFER;
use super::patient::Unneeded;

/// Number of full buffers that may wait. Then the side that fills them waits.
const WAITING: usize = 4;

/// Sends what `produce` writes. Fails with the error of the stream, or else with that of `produce`.
pub async fn send(
    stream: &mut (impl AsyncWrite + Unpin),
    produce: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
) -> io::Result<()> {
    let (to, mut full) = mpsc::channel(WAITING);
    let produced = spawn_blocking(move || {
        let mut out = Outgoing { to, buffer: Vec::new() };
        produce(&mut out).and(out.flush())
    });
    while let Some(bytes) = full.recv().await {
        stream.write_all(&bytes).await?;
        stream.flush().await?;
    }
    produced.await?
}

/// Lets `consume` read the stream, and returns its result. The stream is read ahead, so the other side must send nothing but what
/// `consume` reads. The flag is true if the stream is still well.
pub async fn receive<R: Send + 'static>(
    stream: &mut (impl AsyncRead + Unpin),
    consume: impl FnOnce(&mut dyn Read) -> R + Send + 'static,
) -> io::Result<(R, bool)> {
    let ((to, full), (back, mut used)) = (mpsc::channel(WAITING), mpsc::channel(WAITING));
    let mut from = Incoming { full, back, buffer: Vec::new(), at: 0 };
    let mut consumed = spawn_blocking(move || consume(&mut from));
    let mut is_well = true;
    let read = async {
        while is_well && let Ok(place) = to.reserve().await {
            let filled = fill(stream, used.try_recv().unwrap_or_default()).await;
            is_well = filled.is_ok();
            place.send(filled);
        }
        std::future::pending::<()>().await;
    };
    let result = tokio::select! {
        result = &mut consumed => result?,
        () = read => consumed.await?,
    };
    Ok((result, is_well))
}

/// Waits for bytes, and returns a buffer with all that have come.
async fn fill(stream: &mut (impl AsyncRead + Unpin), mut buffer: Vec<u8>) -> io::Result<Vec<u8>> {
    buffer.resize(BUFFER, 0);
    let mut len = stream.read(&mut buffer).await?;
    if len == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    // An error comes again with the next read.
    while let Some(rest) = buffer.get_mut(len..).filter(|rest| !rest.is_empty())
        && let Some(Ok(more @ 1..)) = stream.read(rest).now_or_never()
    {
        len += more;
    }
    buffer.truncate(len);
    Ok(buffer)
}

struct Outgoing {
    to: mpsc::Sender<Vec<u8>>,
    buffer: Vec<u8>,
}

impl Write for Outgoing {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.buffer.len() + bytes.len() > BUFFER {
            self.flush()?;
            self.buffer.reserve(BUFFER);
        }
        self.buffer.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.buffer.is_empty() {
            return Ok(());
        }
        let sent = self.to.blocking_send(std::mem::take(&mut self.buffer));
        sent.map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}

struct Incoming {
    full: mpsc::Receiver<io::Result<Vec<u8>>>,
    /// Takes buffers that were read, to be filled again.
    back: mpsc::Sender<Vec<u8>>,
    buffer: Vec<u8>,
    /// Number of its bytes that were read.
    at: usize,
}

impl Read for Incoming {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.at == self.buffer.len() {
            let next = self.full.blocking_recv().ok_or_else(|| io::Error::other(Unneeded))??;
            let _ = self.back.try_send(std::mem::replace(&mut self.buffer, next));
            self.at = 0;
        }
        let n = Read::read(&mut self.buffer.get(self.at..).unwrap_or_default(), out)?;
        self.at += n;
        Ok(n)
    }
}
