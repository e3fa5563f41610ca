//! NDJSON answers, read line by line.

use std::marker::PhantomData;
use std::time::Duration;

use bytes::{Buf, BytesMut};

use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;

use crate::ClientError;

/// Maximum length of a line: more than a result with all inline files can have.
const MAX_LINE: usize = 16 * 1024 * 1024;
/// Maximum time without a line. Nodes send one every second, but may be suspended for a while.
const SILENCE: Duration = Duration::from_secs(150);

/// The lines of an NDJSON answer. Dropping the value ends the request.
#[derive(Debug)]
pub struct Lines<T> {
    body: Incoming,
    buf: BytesMut,
    scanned: usize,
    ended: bool,
    kind: PhantomData<fn() -> T>,
}

impl<T: DeserializeOwned> Lines<T> {
    pub(crate) fn new(body: Incoming) -> Self {
        Self { body, buf: BytesMut::new(), scanned: 0, ended: false, kind: PhantomData }
    }

    /// Returns the rest of the lines, which are of another type.
    pub(crate) fn then<U: DeserializeOwned>(self) -> Lines<U> {
        let Self { body, buf, scanned, ended, .. } = self;
        Lines { body, buf, scanned, ended, kind: PhantomData }
    }

    /// Returns the next line, or `None` at the end of the answer. Cancel-safe: dropping the future
    /// loses nothing.
    pub async fn next(&mut self) -> Result<Option<T>, ClientError> {
        loop {
            if let Some(line) = self.buffered()? {
                return Ok(Some(line));
            }
            if self.ended {
                return if self.buf.is_empty() {
                    Ok(None)
                } else {
                    Err(ClientError::Lost("within a line".into()))
                };
            }
            match crate::http::within(SILENCE, self.body.frame()).await? {
                None => self.ended = true,
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.buf.extend_from_slice(&data);
                    }
                }
                Some(Err(e)) => return Err(ClientError::Lost(e.to_string())),
            }
        }
    }

    /// Returns the next line if it has arrived already.
    pub fn buffered(&mut self) -> Result<Option<T>, ClientError> {
        loop {
            let Some(at) = self.buf[self.scanned..].iter().position(|b| *b == b'\n') else {
                self.scanned = self.buf.len();
                if self.scanned > MAX_LINE {
                    return Err(ClientError::Protocol(format!(
                        "a line of more than {MAX_LINE} bytes"
                    )));
                }
                return Ok(None);
            };
            let line = self.buf.split_to(self.scanned + at);
            self.buf.advance(1);
            self.scanned = 0;
            if line.iter().all(u8::is_ascii_whitespace) {
                continue;
            }
            return serde_json::from_slice(&line)
                .map(Some)
                .map_err(|e| ClientError::Protocol(e.to_string()));
        }
    }
}
