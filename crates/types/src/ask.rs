//! Requests on a blob stream: a length of four bytes (little-endian), then an [`Ask`]. The answers
//! are up to the node; requests are defined here because they are the first thing that is read from
//! a peer.

use serde::{Deserialize, Serialize};

use crate::BlobId;
use crate::codec::{self, CodecError};

/// Maximum number of blobs in one request.
pub const MAX_BLOBS: usize = 256;
/// Maximum length of an encoded request.
pub const MAX_BYTES: usize = 16 * 1024;

/// A request for blobs, each from a given byte on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ask {
    /// The blobs with their first wanted bytes, at most `MAX_BLOBS`.
    pub blobs: Vec<(BlobId, u64)>,
    /// True if the node must send them itself, and not name another one that is getting them from it.
    pub direct: bool,
    /// What the asker has of the blob, if it is the only one and large.
    pub since: Since,
}

/// What a node has of a blob that it asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Since {
    /// Nothing that it knows of. The other side may name an earlier version.
    Unknown,
    /// No earlier version.
    Nothing,
    /// This earlier version.
    Blob(BlobId),
    /// All from this byte on, or others are sending that. Only a node that has the whole blob and sends it to nobody else answers.
    End(u64),
}

impl Ask {
    /// Encodes the length and the request.
    pub fn frame(&self) -> Result<Vec<u8>, CodecError> {
        self.check()?;
        codec::frame(self, MAX_BYTES)
    }

    /// Decodes the request after its length.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let ask: Self = codec::decode(bytes, MAX_BYTES)?;
        ask.check()?;
        Ok(ask)
    }

    fn check(&self) -> Result<(), CodecError> {
        if self.blobs.len() > MAX_BLOBS {
            Err(CodecError::Invalid("more blobs in one ask than allowed"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_ask_fits_and_a_larger_one_is_neither_said_nor_heard() {
        let ask = |count| Ask {
            blobs: vec![(BlobId([255; 32]), u64::MAX); count],
            direct: true,
            since: Since::Blob(BlobId([255; 32])),
        };
        let frame = ask(MAX_BLOBS).frame().unwrap();
        assert_eq!(codec::announced(*frame.first_chunk().unwrap(), MAX_BYTES), Ok(frame.len() - 4));
        assert_eq!(Ask::decode(&frame[4..]), Ok(ask(MAX_BLOBS)));
        let more = ask(MAX_BLOBS + 1);
        assert!(more.frame().is_err());
        assert!(matches!(
            Ask::decode(&codec::encode(&more, MAX_BYTES).unwrap()),
            Err(CodecError::Invalid(_))
        ));
    }
}
