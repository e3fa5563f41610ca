//! Options of `map` that cut one stream into the stdin of many tasks.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use filch_client::{Client, ClientError};
use futures::StreamExt;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::read_ahead::{ReadAhead, Room, SHARES};
use super::source_args::SourceArgs;
use super::stream_upload::{Given, Piece, Spool, is_full};
use crate::context::Context;
use crate::error::Error;
use crate::plan::{Cut, Input, Pieces, PlanError, Portions};

/// Size of a piece, unless --block is given.
const BLOCK: usize = 1 << 20;
/// Number of pieces that are sent to the node at the same time.
const AT_ONCE: usize = 4;
/// Number of pieces that are read ahead.
const AHEAD: usize = 4;
/// Number of pieces that wait in the store of the node until they become a job.
const WAITING: usize = 16;
/// Time in which pieces are collected for the first job.
const MOMENT: Duration = Duration::from_millis(20);

/// A piece in the store, with its room if that is bounded.
pub(super) type Stored = (Given, Option<Room>);

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "One stream for many tasks")]
pub(crate) struct PipeArgs {
    /// Cut stdin, or the files of -a, into pieces: each is the stdin of one task
    #[arg(long, visible_aliases = ["pipe-part", "pipepart"])]
    pub(crate) pipe: bool,
    /// Size of a piece, e.g. 100k or 10M [default: 1M]
    #[arg(long, value_name = "SIZE", value_parser = crate::plan::size, requires = "pipe", allow_negative_numbers = true)]
    block: Option<usize>,
    /// Text at the beginning of each record, e.g. '>' for FASTA
    #[arg(long, value_name = "TEXT", value_parser = crate::plan::delimiter, requires = "pipe")]
    recstart: Option<std::vec::Vec<u8>>,
    /// Text at the end of each record [default: a line feed, or nothing with --recstart]; with '', a
    /// piece ends anywhere
    #[arg(long, value_name = "TEXT", value_parser = crate::plan::boundary, requires = "pipe")]
    recend: Option<std::vec::Vec<u8>>,
}

impl PipeArgs {
    /// Begins to put the files of `source`, or stdin, into the store of the node in pieces. With `portions`, those
    /// of each moment can become a job while others still come.
    pub(crate) async fn stream(
        &self,
        cx: &Context,
        source: &SourceArgs,
        portions: bool,
    ) -> Result<Portions<Stored>, Error> {
        let files = source.files.as_slice();
        let start = self.recstart.clone().unwrap_or_default();
        let end = if start.is_empty() { b"\n".to_vec() } else { Vec::new() };
        let how = Cut {
            block: self.block.unwrap_or(BLOCK),
            records: source.max_args,
            lines: source.max_lines.unwrap_or(1),
            start,
            end: self.recend.clone().unwrap_or(end),
            header: source.header.is_some(),
            beyond: !files.is_empty(),
        };
        let stdin = [PathBuf::from("-")];
        let files = if files.is_empty() { &stdin } else { files };
        let spool = Spool::find(&cx.client, portions).await;
        let pieces = read(files.to_vec(), how, spool.clone())?;
        let (to, from) = channel(WAITING);
        let ahead = match portions {
            true => Some(ReadAhead::new(cx.client.node().await?.disk_free, cx.slots().await?)),
            false => None,
        };
        tokio::spawn(store(cx.client.clone(), spool, ahead, pieces, to));
        let size = |(_, room): &Stored| room.as_ref().map_or(0, Room::num_permits);
        // Room comes back job by job.
        let (moment, most) = (portions.then_some(MOMENT), SHARES / 8);
        Ok(Portions { from, moment, longer: 1.25, size, most })
    }
}

/// Puts pieces into the store of the node, several at the same time, while earlier ones become jobs.
async fn store(
    client: Client,
    spool: Spool,
    ahead: Option<ReadAhead>,
    mut pieces: Receiver<Result<Piece, Error>>,
    to: Sender<Result<Stored, Error>>,
) {
    let pieces = futures::stream::poll_fn(|cx| pieces.poll_recv(cx));
    let ahead = ahead.as_ref();
    let pieces = pieces.then(move |piece| async move {
        match ahead.zip(piece.as_ref().ok().map(Piece::len)) {
            Some((ahead, len)) => (piece, ahead.take(len).await),
            None => (piece, None),
        }
    });
    let put = |(piece, room): (Result<Piece, Error>, Option<Room>)| {
        let (client, spool) = (client.clone(), spool.clone());
        let put = tokio::spawn(async move {
            piece?.store(&client).await.map_err(|e| match e {
                ClientError::Io(e) if is_full(&e) => spool.full(),
                e => e.into(),
            })
        });
        async { Ok((put.await.map_err(std::io::Error::from)??, room)) }
    };
    let count = async {
        let Some(ahead) = ahead else { return std::future::pending().await };
        ahead.count_slots(&client).await;
    };
    let mut stored = pin!(pieces.boxed().map(put).buffered(AT_ONCE).take_until(count));
    while let Some(piece) = stored.next().await {
        let failed = piece.is_err();
        if to.send(piece).await.is_err() || failed {
            return;
        }
    }
}

/// Reads the pieces of all files in a thread of its own.
fn read(
    files: Vec<PathBuf>,
    how: Cut,
    spool: Spool,
) -> Result<Receiver<Result<Piece, Error>>, Error> {
    let (to, pieces) = channel(AHEAD);
    let work = move || {
        for path in files {
            if let Err(e) = cut(&path, &how, &spool.for_file(), &to) {
                let _ = to.blocking_send(Err(e));
                return;
            }
        }
    };
    std::thread::Builder::new().name("pieces".into()).spawn(work)?;
    Ok(pieces)
}

/// Cuts a file into pieces.
fn cut(
    path: &Path,
    how: &Cut,
    spool: &Spool,
    to: &Sender<Result<Piece, Error>>,
) -> Result<(), Error> {
    let failed = |source: std::io::Error| match is_full(&source) {
        true => spool.full(),
        false => PlanError::Read { path: path.to_owned(), source }.into(),
    };
    let mut pieces = Pieces::new(Input::open(path)?, how.clone());
    let mut brake = spool.brake();
    while let Some(piece) = pieces.next_piece(|| spool.file()).map_err(failed)? {
        if to.blocking_send(Ok(spool.piece(piece).map_err(failed)?)).is_err() {
            break;
        }
        brake();
    }
    Ok(())
}
