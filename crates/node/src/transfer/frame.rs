//! The blob protocol, version 1. The client sends one request at a time. The answer has for each
//! blob, in the order of the request, a [`Head`], and behind `HERE` and `CHANGES` its verified pieces from the offset on. A provider that
//! finds its copy damaged on the way closes the stream.

use std::io::{self, Read, Write};

use filch_types::ask::{self, Ask};
use filch_types::{BlobId, NodeId, codec};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Number of bytes that are read from a stream, or written to it, at a time.
pub const BUFFER: usize = 128 * 1024;

const MISSING: u8 = 0;
const HERE: u8 = 1;
const ELSEWHERE: u8 = 2;
const EARLIER: u8 = 3;
const CHANGES: u8 = 4;

/// What precedes the pieces of a blob, or comes in their place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Head {
    /// The node does not have it.
    Missing,
    /// The blob has this length. Its pieces follow.
    Here(u64),
    /// This node is getting it, and sends it on.
    Elsewhere(NodeId),
    /// The blob is the next version of this one. Whoever has that should say so.
    Earlier(BlobId),
    /// The blob has this length. What has changed since the version that the request named follows.
    Changes(u64),
}

fn bad(what: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.to_string())
}

pub fn write_ask(to: &mut dyn Write, ask: &Ask) -> io::Result<()> {
    to.write_all(&ask.frame().map_err(bad)?)?;
    to.flush()
}

/// Reads the next request; `None` if the client has closed the stream.
pub async fn read_ask<S: AsyncRead + Unpin>(from: &mut S) -> io::Result<Option<Ask>> {
    let bytes = read(from, ask::MAX_BYTES).await?;
    bytes.map(|bytes| Ask::decode(&bytes).map_err(bad)).transpose()
}

/// Reads a length of four bytes and what follows; `None` if the other side has closed the stream.
pub async fn read<S: AsyncRead + Unpin>(from: &mut S, max: usize) -> io::Result<Option<Vec<u8>>> {
    let mut len = [0; 4];
    match from.read_exact(&mut len).await {
        Ok(_) => {}
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(e) => return Err(e),
    }
    let mut bytes = vec![0; codec::announced(len, max).map_err(bad)?];
    from.read_exact(&mut bytes).await?;
    Ok(Some(bytes))
}

pub fn write_head(to: &mut dyn Write, head: Head) -> io::Result<()> {
    match head {
        Head::Missing => to.write_all(&[MISSING]),
        Head::Elsewhere(node) => to.write_all(&[&[ELSEWHERE][..], &node.0].concat()),
        Head::Earlier(blob) => to.write_all(&[&[EARLIER][..], &blob.0].concat()),
        Head::Here(len) => to.write_all(&[&[HERE][..], &len.to_le_bytes()].concat()),
        Head::Changes(len) => to.write_all(&[&[CHANGES][..], &len.to_le_bytes()].concat()),
    }
}

fn array<const N: usize>(from: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

/// Reads what [`write_head`] wrote.
pub fn read_head(from: &mut dyn Read) -> io::Result<Head> {
    let mut kind = [0];
    from.read_exact(&mut kind)?;
    match kind[0] {
        MISSING => Ok(Head::Missing),
        ELSEWHERE => Ok(Head::Elsewhere(NodeId(array(from)?))),
        EARLIER => Ok(Head::Earlier(BlobId(array(from)?))),
        HERE => Ok(Head::Here(u64::from_le_bytes(array(from)?))),
        CHANGES => Ok(Head::Changes(u64::from_le_bytes(array(from)?))),
        other => Err(bad(format_args!("unknown kind of answer: {other}"))),
    }
}

#[cfg(test)]
mod tests {
    use filch_types::ask::Since;

    use super::*;

    #[tokio::test]
    async fn asks_come_back_and_arbitrary_bytes_are_refused() {
        let blobs = vec![(BlobId([3; 32]), 16_384), (BlobId([4; 32]), u64::MAX)];
        let ask = Ask { blobs, direct: false, since: Since::Unknown };
        let mut wire = Vec::new();
        write_ask(&mut wire, &ask).unwrap();
        let mut from = wire.as_slice();
        assert_eq!(read_ask(&mut from).await.unwrap(), Some(ask));
        assert_eq!(read_ask(&mut from).await.unwrap(), None);
        for bytes in [
            &[255, 255, 255, 255][..],
            &[3, 0, 0, 0, 9, 9, 9],
            &[2, 0, 0, 0, 1, 200],
            &[9, 0, 0, 0, 1],
        ] {
            assert!(!matches!(read_ask(&mut &bytes[..]).await, Ok(Some(_))), "{bytes:?}");
        }
    }

    #[test]
    fn heads() {
        let mut wire = Vec::new();
        let (elsewhere, earlier) =
            (Head::Elsewhere(NodeId([7; 32])), Head::Earlier(BlobId([8; 32])));
        for head in [Head::Missing, Head::Here(0), Head::Changes(u64::MAX), elsewhere, earlier] {
            wire.clear();
            write_head(&mut wire, head).unwrap();
            assert_eq!(read_head(&mut wire.as_slice()).unwrap(), head);
        }
        assert!(read_head(&mut &[7u8][..]).is_err());
    }
}
