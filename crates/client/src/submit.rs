//! Submits that give their inputs again if the node may have lost them.
//!
//! A node syncs small inputs together with their job. One that is killed before that has lost both.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use filch_api::{Code, SubmitRequest, routes};
use futures::future::BoxFuture;

use crate::http::Body;
use crate::{Client, ClientError, Submission};

/// Request for a job, with the way to give its inputs to the node once more.
#[derive(Debug)]
pub struct Submit {
    /// The request itself.
    pub request: SubmitRequest,
    pub(crate) given: Vec<StoredInput>,
    /// Pieces of a stream, until the job is accepted.
    pub(crate) pieces: Mutex<Vec<Arc<dyn KeptPiece>>>,
    /// Number of times that the client had missed its node before it gave the first input.
    pub(crate) absences: u64,
}

/// Bytes of a stream that the caller has put into the store of the node, and can put there again.
pub trait KeptPiece: std::fmt::Debug + Send + Sync {
    /// Puts the bytes into the store once more.
    fn give<'a>(&'a self, client: &'a Client) -> BoxFuture<'a, Result<(), ClientError>>;
}

impl Submit {
    /// Returns a submit whose only input was read from this absolute path, which ends with `/` for a directory.
    pub fn of_file(request: SubmitRequest, path: String) -> Self {
        let given = vec![StoredInput::Files { paths: vec![path], without: Vec::new() }];
        Self { given, ..request.into() }
    }

    /// Drops the pieces of a stream. From the acceptance of the job on, nobody needs them.
    pub fn accepted(&self) {
        self.pieces.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }
}

/// Inputs that were put into the store of the node.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum StoredInput {
    /// Files and directories by absolute path, and what was left out of the directories.
    Files { paths: Vec<String>, without: Vec<String> },
    /// A list of tasks, or a file of a function.
    Bytes(Bytes),
}

impl From<SubmitRequest> for Submit {
    /// Returns a submit whose inputs cannot be given again.
    fn from(request: SubmitRequest) -> Self {
        Self { request, given: Vec::new(), pieces: Mutex::default(), absences: 0 }
    }
}

impl Client {
    /// Submits a job. Returns as soon as the job has an id. The nonce makes sure that a repeated request gives the same job.
    pub async fn submit(&self, submit: &Submit) -> Result<Submission, ClientError> {
        self.persist(|| async {
            if self.absences.load(Relaxed) == submit.absences {
                match self.submit_once(routes::JOBS, Body::json(&submit.request)?).await {
                    Err(ClientError::Problem(p)) if p.code == Code::InputGone => {}
                    answer => return answer,
                }
            }
            self.submit_with_inputs(submit).await
        })
        .await
    }

    /// Submits a job again after the connection was lost before it was accepted.
    pub async fn submit_again(&self, submit: &Submit) -> Result<Submission, ClientError> {
        self.persist(|| self.submit_with_inputs(submit)).await
    }

    /// Gives the inputs again and submits the job, without waiting for a node that is away.
    pub(crate) async fn submit_with_inputs(
        &self,
        submit: &Submit,
    ) -> Result<Submission, ClientError> {
        // Within a millisecond the job would get the id of the dropped one, whose inputs may just be released.
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
        let hasty = self.impatient();
        // A file that has gone since may still be in the store. If not, the submit says so.
        let go_on = |given: Result<(), _>| {
            given.or_else(|e| if self.has_left(&e) { Err(e) } else { Ok(()) })
        };
        for given in &submit.given {
            go_on(hasty.give(given).await)?;
        }
        let pieces = submit.pieces.lock().unwrap_or_else(PoisonError::into_inner).clone();
        for piece in pieces {
            go_on(piece.give(&hasty).await)?;
        }
        self.submit_once(routes::JOBS, Body::json(&submit.request)?).await
    }

    async fn give(&self, given: &StoredInput) -> Result<(), ClientError> {
        match given {
            StoredInput::Files { paths, without } => {
                let mut files = self.ingest(paths).without(without);
                while files.next().await?.is_some() {}
            }
            StoredInput::Bytes(bytes) => drop(self.put_blob(bytes.clone()).await?),
        }
        Ok(())
    }
}
