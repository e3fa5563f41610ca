//! Sending of a large blob that is still on its way here. Who wants it need not wait until it is complete, and the first sender sends it once.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use filch_types::BlobId;

use crate::error::ReadError;
use crate::pieces::{Walk, WalkStep};
use crate::store::BlobStore;
use crate::{PIECE, SMALL_MAX};

/// Time between two looks for more bytes.
const LOOK: Duration = Duration::from_millis(3);
/// Time in which at least so many bytes must come. Otherwise the next node has to find somebody else: the link to this one may be slow.
const TERM: Duration = Duration::from_secs(5);
const LEAST: u64 = 8 << 20;

impl BlobStore {
    /// Returns the length of a large blob that is on its way here and is wanted from byte `from` on. There must be more of it here, so that two nodes
    /// never wait for each other; unless it is `expected`, because its sender has said so.
    pub fn arriving(&self, id: BlobId, from: u64, expected: bool) -> Option<u64> {
        let state = self.inner.state();
        let left = state.leftovers.get(&id).filter(|_| expected);
        let found = state.receiving.get(&id).or(left);
        found.filter(|(len, at)| *len > SMALL_MAX && (expected || *at > from)).map(|(len, _)| *len)
    }

    /// As [`encode`](Self::encode), for a blob that is on its way here: waits for what has not come. Fails if little comes for five seconds.
    pub fn encode_arriving(
        &self,
        id: BlobId,
        (len, from): (u64, u64),
        out: &mut dyn Write,
    ) -> Result<(), ReadError> {
        let open = |path: &Path| File::open(path).map_err(|e| ReadError::io(path, e));
        let layout = &self.inner.layout;
        let (data, nodes) = (open(&layout.partial(id))?, open(&layout.partial_outboard(id))?);
        let (mut walk, mut at, mut here) = (Walk::new(id, len, from..len), from, 0);
        let mut term = (Instant::now(), from);
        loop {
            // An inner node comes before the piece that follows it.
            let next = at.saturating_add(PIECE).min(len);
            if here < next {
                here = self.wait_for(id, next, &mut term)?;
            }
            let step = walk.next(|step, buf| match step {
                WalkStep::Node(at) => nodes.read_exact_at(buf, at),
                WalkStep::Bytes(at) => data.read_exact_at(buf, at),
            });
            match step.map_err(|e| ReadError::io(&layout.partial(id), e))? {
                None => return Ok(()),
                Some((_, false)) => return Err(ReadError::Damaged(id)),
                Some((WalkStep::Bytes(_), true)) => at += walk.buf.len() as u64,
                Some((WalkStep::Node(_), true)) => {}
            }
            out.write_all(&walk.buf).map_err(|e| ReadError::io(Path::new("the transfer"), e))?;
        }
    }

    /// Waits until so many bytes of a blob are here. Returns how many there are. `term` is when the last term has begun, and with how many.
    fn wait_for(
        &self,
        id: BlobId,
        bytes: u64,
        term: &mut (Instant, u64),
    ) -> Result<u64, ReadError> {
        loop {
            let here = {
                let mut state = self.inner.state();
                if state.receiving.contains_key(&id) {
                    state.relayed.insert(id);
                }
                let partly = state.receiving.get(&id).or(state.leftovers.get(&id)).map(|p| p.1);
                partly.or_else(|| self.inner.locate_in(&state, id).map(|whole| whole.len))
            };
            let here = here.ok_or(ReadError::Missing(id))?;
            if here >= bytes {
                return Ok(here);
            }
            if term.0.elapsed() > TERM {
                if here.saturating_sub(term.1) < LEAST {
                    let why = io::Error::new(io::ErrorKind::TimedOut, "little arrives here");
                    return Err(ReadError::io(&self.inner.layout.partial(id), why));
                }
                *term = (Instant::now(), here);
            }
            std::thread::sleep(LOOK);
        }
    }
}
