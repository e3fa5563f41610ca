//! Reading of blobs, always with a check.

use std::fs::{File, OpenOptions};
use std::io::{self, Cursor, Read, Write};
use std::ops::Range;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use filch_types::{BlobId, BlobRef};

use crate::PIECE;
use crate::error::ReadError;
use crate::layout::{Temp, create_new};
use crate::parallel::{Span, hash_large};
use crate::pieces::{AtStart, Bytes, Pieces, WalkStep};
use crate::state::{Entry, Place};
use crate::store::{BlobStore, Inner};

impl BlobStore {
    fn entry(&self, id: BlobId) -> Result<Entry, ReadError> {
        self.inner.locate(id).ok_or(ReadError::Missing(id))
    }

    /// Reads a whole blob of at most `max` bytes.
    pub fn read(&self, id: BlobId, max: u64) -> Result<Vec<u8>, ReadError> {
        let entry = self.entry(id)?;
        if entry.len > max {
            return Err(ReadError::TooLong { len: entry.len, max });
        }
        if entry.place != Place::File {
            return self.inner.read_small(id, &entry);
        }
        let data = self.inner.open_bytes(id, &entry)?;
        let (file, at) = data.file().ok_or(ReadError::Missing(id))?;
        let mut bytes = Vec::with_capacity(usize::try_from(entry.len).unwrap_or(0));
        let read = AtStart { file, at }.take(entry.len).read_to_end(&mut bytes);
        read.map_err(|e| self.inner.failed_read(id, &entry, &self.inner.layout.file(id), e))?;
        match () {
            () if BlobId::of(&bytes) == id => Ok(bytes),
            () if self.inner.has_moved(id, &data) => self.read(id, max),
            () => Err(self.inner.damaged(id, &entry)),
        }
    }

    /// Returns a reader of a blob from byte `from` to its end. Every piece is checked before its
    /// bytes are returned. At the first one that does not match, the reader fails with
    /// `InvalidData` and the blob is dropped.
    pub fn open_read(&self, id: BlobId, from: u64) -> Result<BlobReader, ReadError> {
        let entry = self.entry(id)?;
        let source = match entry.place {
            Place::File if from < entry.len => {
                let skip = from % PIECE;
                let pieces =
                    Box::new(Pieces::open(&self.inner, id, entry, from - skip..entry.len)?);
                BlobBytes::Large { store: self.clone(), pieces, ready: Vec::new(), at: 0, skip }
            }
            Place::File => BlobBytes::Small(Cursor::default()),
            Place::Segment { .. } => {
                let mut bytes = Cursor::new(self.inner.read_small(id, &entry)?);
                bytes.set_position(from);
                BlobBytes::Small(bytes)
            }
        };
        Ok(BlobReader { source })
    }

    /// Returns the path of a large blob's file after a check of its bytes, which is left out if they
    /// were hashed within the last minute and not written since. `None` for a blob that shares a segment with others. The file
    /// must not be changed, and may be removed at any time.
    pub fn file(&self, id: BlobId) -> Result<Option<PathBuf>, ReadError> {
        let entry = self.entry(id)?;
        if entry.place != Place::File {
            return Ok(None);
        }
        self.inner.check_file(id, &entry)?;
        Ok(Some(self.inner.layout.file(id)))
    }

    /// Makes a new file with the content of the blob. It shares blocks with the store if the file
    /// system can, otherwise it is a copy, but never a link, so that nobody can change the store
    /// through it. The file exists only if all bytes were correct. `mode` is reduced by the umask,
    /// as for any new file. Returns the file, which is open.
    pub fn place(&self, id: BlobId, dest: &Path, mode: u32) -> Result<File, ReadError> {
        let entry = self.entry(id)?;
        match entry.place {
            Place::Segment { .. } => {
                let bytes = self.inner.read_small(id, &entry)?;
                let mut file = create(dest, mode)?;
                file.write_all(&bytes).map_err(|e| abandon(dest, e))?;
                Ok(file)
            }
            Place::File => {
                let source = self.inner.open_bytes(id, &entry)?;
                let file = create(dest, mode)?;
                let found = self.inner.copy_out(&source, entry.len, &file);
                if found.as_ref().is_ok_and(|found| *found == Some(id)) {
                    return Ok(file);
                }
                let _ = std::fs::remove_file(dest);
                found.map_err(|e| self.inner.failed_read(id, &entry, dest, e))?;
                if self.inner.has_moved(id, &source) {
                    return self.place(id, dest, mode);
                }
                Err(self.inner.damaged(id, &entry))
            }
        }
    }

    /// Writes the data that a `Receiver` at offset `from` reads: the blob from there to its end
    /// with the hashes that prove it. `from` is a multiple of `PIECE`. Every piece is checked
    /// before it is written. A damaged blob is dropped; what was written of it before is correct.
    pub fn encode(&self, id: BlobId, from: u64, out: &mut dyn Write) -> Result<(), ReadError> {
        self.encode_span(id, from..u64::MAX, out)
    }

    /// As [`encode`](Self::encode), up to the end of a piece.
    pub fn encode_span(
        &self,
        id: BlobId,
        bytes: Range<u64>,
        out: &mut dyn Write,
    ) -> Result<(), ReadError> {
        let entry = self.entry(id)?;
        if bytes.start == entry.len {
            return Ok(());
        }
        let mut pieces = Pieces::open(&self.inner, id, entry, bytes)?;
        while let Some((_, bytes)) = pieces.next(&self.inner)? {
            out.write_all(bytes).map_err(|e| ReadError::io(Path::new("the transfer"), e))?;
        }
        Ok(())
    }
}

/// Returns the hash and the length of a file.
pub(crate) fn hash(file: &File) -> io::Result<BlobRef> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(AtStart { file, at: 0 })?;
    Ok(BlobRef { id: BlobId(*hasher.finalize().as_bytes()), len: hasher.count() })
}

fn create(dest: &Path, mode: u32) -> Result<std::fs::File, ReadError> {
    let file = OpenOptions::new().read(true).write(true).create_new(true).mode(mode).open(dest);
    file.map_err(|e| ReadError::io(dest, e))
}

fn abandon(dest: &Path, e: io::Error) -> ReadError {
    let _ = std::fs::remove_file(dest);
    ReadError::io(dest, e)
}

impl Inner {
    /// Checks the file of a large blob, unless it is trusted.
    fn check_file(&self, id: BlobId, entry: &Entry) -> Result<(), ReadError> {
        let file = self.open_file(id, entry)?;
        let io = |e| self.failed_read(id, entry, &self.layout.file(id), e);
        let before = file.metadata().map_err(io)?;
        if !self.state().is_trusted(id, &before) {
            if hash(&file).map_err(io)? != (BlobRef { id, len: entry.len }) {
                return Err(self.damaged(id, entry));
            }
            self.state().was_hashed(id, Ok(before));
        }
        Ok(())
    }

    /// Drops a blob if it is here and damaged, or its file may not be read. Who has its bytes once more calls this before they are thrown away.
    pub(crate) fn drop_if_damaged(&self, id: BlobId) {
        let Some(entry) = self.locate(id).filter(|_| !self.state().lent.contains_key(&id)) else {
            return;
        };
        let read = match entry.place {
            Place::File => self.check_file(id, &entry),
            Place::Segment { .. } => self.read_small(id, &entry).map(drop),
        };
        if let Err(ReadError::Io { source, .. }) = read
            && source.kind() == io::ErrorKind::PermissionDenied
        {
            self.damaged(id, &entry);
        }
    }

    /// Returns the error for a read of a blob that has failed at `path`. A bad sector is damage, as is rot on a file system with checksums: both
    /// give `EIO`. So does a disk that is away for a moment, so the blob is dropped only if a second read fails while a file can be made.
    pub(crate) fn failed_read(
        &self,
        id: BlobId,
        entry: &Entry,
        path: &Path,
        e: io::Error,
    ) -> ReadError {
        let is_eio = |e: &io::Error| e.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error());
        let skim =
            |file: &File, at| io::copy(&mut AtStart { file, at }.take(entry.len), &mut io::sink());
        let again = || match entry.place {
            Place::Segment { segment, offset } => {
                skim(&File::open(self.layout.segment(segment))?, offset)
            }
            Place::File => skim(&self.layout.open(id)?, 0),
        };
        let disk_works = || {
            let temp = Temp { path: self.layout.temp() };
            create_new(&temp.path).and_then(|file| file.sync_all()).is_ok()
        };
        if is_eio(&e) && again().is_err_and(|e| is_eio(&e)) && disk_works() {
            return self.damaged(id, entry);
        }
        ReadError::io(path, e)
    }

    /// Copies a blob of `len` bytes to `dest`, and returns the hash of what is there. `None` if there were not as
    /// many bytes.
    fn copy_out(&self, source: &Bytes, len: u64, dest: &File) -> io::Result<Option<BlobId>> {
        let Some((file, at)) = source.file() else { return Ok(None) };
        // Shared blocks are read through the new file, because that is the one that will be used.
        let shared = matches!(source, Bytes::File(_)) && self.reflink(file, dest);
        if shared && dest.metadata()?.len() != len {
            return Ok(None);
        }
        let (file, at, copy) = if shared { (dest, 0, None) } else { (file, at, Some(dest)) };
        match hash_large(Span { file, at, len, copy }, io::sink()) {
            Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => Ok(None),
            found => found.map(Some),
        }
    }
}

/// A reader that checks a blob. See `BlobStore::open_read`.
pub struct BlobReader {
    source: BlobBytes,
}

enum BlobBytes {
    Small(Cursor<Vec<u8>>),
    /// `skip` is the number of bytes of the first piece that were not requested.
    Large {
        store: BlobStore,
        pieces: Box<Pieces>,
        ready: Vec<u8>,
        at: usize,
        skip: u64,
    },
}

impl Read for BlobReader {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let (store, pieces, ready, at, skip) = match &mut self.source {
            BlobBytes::Small(bytes) => return bytes.read(buf),
            BlobBytes::Large { store, pieces, ready, at, skip } => (store, pieces, ready, at, skip),
        };
        while *at == ready.len() {
            match pieces.next(&store.inner) {
                Ok(Some((WalkStep::Node(_), _))) => {}
                Ok(Some((WalkStep::Bytes(_), bytes))) => {
                    ready.clear();
                    ready.extend_from_slice(bytes);
                    *at = usize::try_from(std::mem::take(skip)).unwrap_or(0).min(ready.len());
                }
                Ok(None) => return Ok(0),
                Err(ReadError::Io { source, .. }) => return Err(source),
                Err(e) => return Err(io::Error::new(io::ErrorKind::InvalidData, e)),
            }
        }
        let n = ready.get(*at..).map_or(Ok(0), |mut left| left.read(buf))?;
        *at += n;
        Ok(n)
    }
}
