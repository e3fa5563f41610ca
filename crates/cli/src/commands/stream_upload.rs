//! Pieces of a stream on their way into the store of the node. Long ones are written into a
//! directory from which the node can move them, so that it need not copy them.

use std::fs::File;
use std::io::{self, Seek, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytes::Bytes;
use filch_client::api::{Code, FilePart, IngestedFile, StoredBlob};
use filch_client::{Client, ClientError, KeptPiece};
use filch_disk::write_sparse_at;
use filch_types::Load;
use futures::future::BoxFuture;
use rustix::fs::{AtFlags, CWD, linkat};
use tokio::sync::mpsc::{Receiver, channel};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::error::Error;
use crate::plan::{self, Begun, FileSpan};
use crate::stdin::chunks;

/// Maximum length of a piece that is sent to the node. A new file costs more time than so few bytes.
const SHORT: usize = 256 << 10;

/// Number of bytes between two looks at the free room on the disk, and the room that a node needs.
const CHECKED: usize = 4 << 20;
const RESERVE: u64 = 64 << 20;
/// Time in which a node removes finished jobs for want of room, and time between two looks at that.
const REMOVAL: Duration = Duration::from_secs(30);
const LOOK: Duration = Duration::from_millis(50);

/// Room for the pieces that this process keeps until their jobs are accepted, in bytes of memory. Further ones are not kept.
static KEPT: Semaphore = Semaphore::const_new(64 << 20);
/// What an open file counts there, and a part of one.
const OPEN_FILE: u32 = 1 << 20;
const PART: usize = 256;

/// Directory from which the node takes files; none if this process cannot use it, because the node
/// runs in a container or for another user.
#[derive(Clone, Debug)]
pub(super) struct Spool {
    dir: Option<PathBuf>,
    /// Whether the pieces serve nobody once this process has ended.
    brief: bool,
    /// False once the node could not open a file of this process.
    open: Arc<AtomicBool>,
    /// Room for the file that is cut, which stays open as long as parts of it are kept.
    source: Option<Arc<SemaphorePermit<'static>>>,
}

/// A piece that the node has, and how to give it again unless too many are kept.
pub(crate) type Given = (StoredBlob, Option<Arc<dyn KeptPiece>>);

/// A piece that is kept, with its room.
#[derive(Debug)]
struct Kept {
    piece: Piece,
    _room: SemaphorePermit<'static>,
}

impl KeptPiece for Kept {
    fn give<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<(), ClientError>> {
        Box::pin(async move {
            let piece = match &self.piece {
                Piece::Long(file, _) => return send(client, file).await.map(drop),
                Piece::Short(bytes) => Piece::Short(bytes.clone()),
                Piece::FileSpan(header, part, spool) => {
                    Piece::FileSpan(header.clone(), part.clone(), spool.clone())
                }
            };
            piece.put(client).await.map(drop)
        })
    }
}

/// Bytes of a piece.
#[derive(Debug)]
pub(super) enum Piece {
    Short(Bytes),
    /// File without a name, so that nothing is left behind if this process is killed. It gets a path
    /// when the node takes it.
    Long(File, Spool),
    /// A line for the beginning, and bytes that the node can read where they are.
    FileSpan(Vec<u8>, FileSpan, Spool),
}

impl Spool {
    /// Asks the node for its directory and tries it out. `brief` means that the pieces serve nobody
    /// once this process has ended.
    pub(super) async fn find(client: &Client, brief: bool) -> Self {
        let open = Arc::new(AtomicBool::new(true));
        let Ok(node) = client.node().await else {
            return Self { dir: None, brief, open, source: None };
        };
        let dir = Path::new(&node.data_dir).join("incoming");
        let usable = client.check_paths([dir.as_path()]).await.is_ok() && {
            let tried = free(&dir)
                .and_then(|path| name(&tempfile::tempfile_in(&dir)?, &path).map(|()| path));
            tried.and_then(std::fs::remove_file).is_ok()
        };
        Self { dir: usable.then_some(dir), brief, open, source: None }
    }

    /// Returns the spool for the pieces of another file.
    pub(super) fn for_file(&self) -> Self {
        Self { source: KEPT.try_acquire_many(OPEN_FILE).ok().map(Arc::new), ..self.clone() }
    }

    /// Returns an empty file for a long piece. `None` if this process cannot use the directory.
    pub(super) fn file(&self) -> io::Result<Option<File>> {
        self.dir.as_deref().map(tempfile::tempfile_in).transpose()
    }

    /// Returns a function that waits while the node removes finished jobs: as long as half of the room that it keeps free is missing, or
    /// half of what is free now. After one wait in vain it waits no more. The function blocks.
    pub(super) fn brake(&self) -> impl FnMut() {
        let space = || self.dir.as_deref().filter(|_| self.brief).and_then(filch_disk::space);
        let mut least = space().map_or(0, |s| Load::kept_free(s.total).min(s.free) / 2);
        move || {
            let until = Instant::now() + REMOVAL;
            while space().is_some_and(|s| s.free < least) {
                std::thread::sleep(LOOK);
                least = if Instant::now() < until { least } else { 0 };
            }
        }
    }

    /// Returns the error for a disk that has no room for a piece.
    pub(super) fn full(&self) -> Error {
        let dir = self.dir.as_deref().unwrap_or(Path::new("the directory of the node"));
        Error::Failed {
            message: format!("the disk is full: {} does not hold what is sent", dir.display()),
            hint: Some("`filch prune` removes finished jobs; or free some space there".into()),
        }
    }

    /// Makes a piece of bytes that may be in a file in part. Blocks.
    pub(super) fn piece(&self, cut: plan::Piece<'_>) -> io::Result<Piece> {
        let plan::Piece { header, begun, rest } = cut;
        let (file, header) = match begun {
            Begun::All(part) => return Ok(Piece::FileSpan(header.to_vec(), part, self.clone())),
            Begun::First(file) => (Some(file), None),
            Begun::No if header.len() + rest.len() > SHORT => (self.file()?, Some(header)),
            Begun::No => (None, Some(header)),
        };
        let header = header.unwrap_or_default();
        let Some(mut file) = file else { return Ok(Piece::Short([header, rest].concat().into())) };
        file.write_all(header)?;
        file.write_all(rest)?;
        Ok(Piece::Long(file, self.clone()))
    }

    /// Copies a part of a file behind its header. Blocks.
    fn copy(&self, header: &[u8], part: &FileSpan) -> io::Result<Piece> {
        let Some(mut file) = self.file()? else {
            let mut bytes = header.to_vec();
            part.copy(&mut bytes)?;
            return Ok(Piece::Short(bytes.into()));
        };
        file.write_all(header)?;
        part.copy(&file)?;
        Ok(Piece::Long(file, self.clone()))
    }

    /// Lets the node read a part of a file. `None` if it cannot open the file.
    async fn show(
        &self,
        client: &Client,
        part: &FileSpan,
    ) -> Result<Option<StoredBlob>, ClientError> {
        let (pid, fd, meta) = (std::process::id(), part.from.as_raw_fd(), part.from.metadata()?);
        let (device, inode) = (meta.dev(), meta.ino());
        let place = FilePart { device, inode, at: part.at, len: part.len };
        match client.put_part(format!("/proc/{pid}/fd/{fd}"), place, self.brief).await {
            Ok(IngestedFile { blob, len, .. }) => Ok(Some(StoredBlob { blob, len })),
            Err(ClientError::Problem(p)) if p.code == Code::FileUnreadable => {
                self.open.store(false, Relaxed);
                Ok(None)
            }
            Err(e) => Err(e),
        }
    }
}

/// Returns a path that is free.
fn free(dir: &Path) -> io::Result<PathBuf> {
    let name = filch_client::nonce().map_err(io::Error::other)?;
    Ok(dir.join(name.to_string()))
}

/// Gives a file its name.
fn name(file: &File, path: &Path) -> io::Result<()> {
    let open = format!("/proc/self/fd/{}", file.as_fd().as_raw_fd());
    Ok(linkat(CWD, open, CWD, path, AtFlags::SYMLINK_FOLLOW)?)
}

/// Sends the bytes of a file.
async fn send(client: &Client, file: &File) -> Result<StoredBlob, ClientError> {
    let (mut file, (to, from)) = (file.try_clone()?, channel(1));
    file.rewind()?;
    let give = move |read: io::Result<Vec<u8>>| {
        let end = matches!(&read, Ok(chunk) if chunk.is_empty());
        !end && to.blocking_send(read.map(Bytes::from)).is_ok()
    };
    drop(tokio::task::spawn_blocking(move || chunks(file, SHORT, give)));
    client.put_stream(from).await
}

/// Lets the node take a file.
async fn give(client: &Client, path: &Path, brief: bool) -> Result<StoredBlob, ClientError> {
    let place = path.to_string_lossy().into_owned();
    let taken = match brief {
        true => client.take_piece(place).await,
        false => client.take_file(place).await,
    };
    if taken.is_err() {
        let _ = std::fs::remove_file(path);
    }
    taken.map(|taken| StoredBlob { blob: taken.blob, len: taken.len })
}

impl Piece {
    /// Returns its number of bytes.
    pub(super) fn len(&self) -> u64 {
        match self {
            Piece::Short(bytes) => bytes.len() as u64,
            Piece::Long(file, _) => file.metadata().map_or(0, |meta| meta.len()),
            Piece::FileSpan(header, part, _) => header.len() as u64 + part.len,
        }
    }

    /// Puts the piece into the store of the node, and keeps it: until a job holds it there, the end of another job
    /// with the same bytes may remove it, and so may a crash.
    pub(super) async fn store(self, client: &Client) -> Result<Given, ClientError> {
        let (stored, piece) = self.put(client).await?;
        let size = match &piece {
            Piece::Short(bytes) => PART + bytes.len(),
            Piece::Long(..) => OPEN_FILE as usize,
            Piece::FileSpan(.., Spool { source: None, .. }) => return Ok((stored, None)),
            Piece::FileSpan(header, ..) => PART + header.len(),
        };
        let room = u32::try_from(size).ok().and_then(|size| KEPT.try_acquire_many(size).ok());
        Ok((stored, room.map(|_room| Arc::new(Kept { piece, _room }) as _)))
    }

    /// Gives the piece to the node, which computes its id. To check that here would take as long as to read the piece.
    /// Returns the piece, too; a long one can only be read from then on.
    async fn put(self, client: &Client) -> Result<(StoredBlob, Self), ClientError> {
        let len = self.len();
        let (stored, piece) = match self {
            Piece::Short(bytes) => {
                let put = || {
                    let (to, from) = channel(1);
                    let _ = to.try_send(Ok(bytes.clone()));
                    client.put_stream(from)
                };
                (client.persist(put).await?, Piece::Short(bytes))
            }
            Piece::FileSpan(header, part, spool) => {
                if header.is_empty()
                    && spool.open.load(Relaxed)
                    && let Some(stored) = spool.show(client, &part).await?
                {
                    return Ok((stored, Piece::FileSpan(header, part, spool)));
                }
                let copy =
                    move || (spool.copy(&header, &part), Piece::FileSpan(header, part, spool));
                let (copy, piece) =
                    tokio::task::spawn_blocking(copy).await.map_err(io::Error::from)?;
                (Box::pin(copy?.put(client)).await?.0, piece)
            }
            Piece::Long(file, spool) => {
                let brief = spool.brief;
                let path = free(spool.dir.as_deref().unwrap_or(Path::new(".")))?;
                name(&file, &path)?;
                // The node takes only what nobody can write to.
                let (file, old) = (File::open(&path)?, file);
                drop(old);
                let (read, mut path) = (&file, Some(path));
                let put = || {
                    let path = path.take();
                    async move {
                        match path {
                            Some(path) => give(client, &path, brief).await,
                            // The node may have taken the file before it ended.
                            None => send(client, read).await,
                        }
                    }
                };
                (client.persist(put).await?, Piece::Long(file, spool))
            }
        };
        if stored.len == len {
            Ok((stored, piece))
        } else {
            Err(ClientError::Protocol("the node has stored a part of a piece only".into()))
        }
    }
}

/// Puts a stream into the store of the node. Keeps its bytes here until then, because the node may end
/// meanwhile and come back without them.
pub(crate) async fn store(
    client: &Client,
    mut bytes: Receiver<io::Result<Bytes>>,
) -> Result<Given, Error> {
    let mut held = Vec::new();
    while held.len() <= SHORT {
        match bytes.recv().await {
            Some(chunk) => held.extend_from_slice(&chunk?),
            None => return Ok(Piece::Short(held.into()).store(client).await?),
        }
    }
    let spool = Spool::find(client, false).await;
    let Some(file) = spool.file()? else {
        let (to, all) = channel(1);
        tokio::spawn(async move {
            let mut next = Some(Ok(held.into()));
            while let Some(chunk) = next
                && to.send(chunk).await.is_ok()
            {
                next = bytes.recv().await;
            }
        });
        return Ok((client.put_stream(all).await?, None));
    };
    let write = move || {
        write_sparse_at(&file, &held, 0)?;
        let (mut unchecked, mut len) = (0, held.len() as u64);
        while let Some(chunk) = bytes.blocking_recv() {
            let chunk = chunk?;
            write_sparse_at(&file, &chunk, len)?;
            len += chunk.len() as u64;
            unchecked += chunk.len();
            if unchecked >= CHECKED {
                unchecked = 0;
                leave_room(&file)?;
            }
        }
        file.set_len(len)?;
        Ok(file)
    };
    let written = tokio::task::spawn_blocking(write).await.map_err(io::Error::from)?;
    let file = written.map_err(|e: io::Error| if is_full(&e) { spool.full() } else { e.into() })?;
    Ok(Piece::Long(file, spool).store(client).await?)
}

/// Returns an error if a stream uses up what the node needs to go on.
fn leave_room(file: &File) -> io::Result<()> {
    let disk = rustix::fs::fstatvfs(file)?;
    let [free, total] = [disk.f_bavail, disk.f_blocks].map(|n| n.saturating_mul(disk.f_frsize));
    if free < RESERVE.min(total / 50) { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
}

/// Returns true if the error says that there is no room on the disk.
pub(super) fn is_full(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
