//! Handle to a submitted job, with its state and results.

use std::sync::Arc;

use filch_api::{Counts, Data, JobDetail, JobState, NodeRef, RevokeAnswer, TaskResult, TaskState};
use filch_types::JobId;

use crate::{Client, ClientError, Follow, Submit, Update, Updates};

/// Maximum size of a task's output that `stdout` and `result` return. [`Client::blob`] streams
/// longer ones.
const MAX_OUTPUT: usize = 256 * 1024 * 1024;

/// A submitted job.
#[derive(Clone, Debug)]
pub struct JobHandle {
    pub(super) client: Client,
    pub(super) job: JobId,
    pub(super) request: Arc<Submit>,
}

impl JobHandle {
    /// Returns the id of the job.
    pub fn id(&self) -> JobId {
        self.job
    }
    /// Waits until enough nodes hold the job, and returns them. Sends the same nonce again, which
    /// does not make a new job.
    pub async fn accepted(&self) -> Result<Vec<NodeRef>, ClientError> {
        self.client.submit(&self.request).await?.accepted().await
    }
    /// Returns everything that the node knows of the job.
    pub async fn detail(&self) -> Result<JobDetail, ClientError> {
        self.client.job(&self.job.to_string()).await
    }
    /// Returns the state of the job and the counts of its tasks.
    pub async fn state(&self) -> Result<(JobState, Counts), ClientError> {
        let detail = self.detail().await?;
        Ok((detail.summary.state, detail.summary.counts))
    }
    /// Returns the results as they arrive, until the end of the job. Waits for a node that has gone away
    /// as long as the client does ([`Client::patient`]).
    pub async fn follow(&self) -> Result<Updates, ClientError> {
        let submit = Some(self.request.clone());
        let how = Follow { follow: true, submit, ..Follow::default() };
        self.client.results(self.job, &how).await
    }
    /// Waits for the end of the job and returns its state. Failed tasks are not an error.
    pub async fn wait(&self) -> Result<(JobState, Counts), ClientError> {
        let mut updates = self.follow().await?;
        loop {
            match updates.next().await? {
                Some(Update::End { counts, state, .. }) => return Ok((state, counts)),
                Some(_) => {}
                None => return Err(ClientError::Lost("before the job's end".into())),
            }
        }
    }
    /// Waits for a job of one task, and returns its stdout or the function's return value.
    pub async fn result(&self) -> Result<Vec<u8>, ClientError> {
        let mut updates = self.follow().await?;
        loop {
            match updates.next().await? {
                Some(Update::Result(result)) => return self.output(&result).await,
                Some(Update::End { .. }) | None => return Err(ClientError::Cancelled),
                Some(_) => {}
            }
        }
    }
    /// Waits for a job of one divided task, and returns its tally.
    pub async fn tally(&self) -> Result<Vec<u64>, ClientError> {
        let line = String::from_utf8_lossy(&self.result().await?).into_owned();
        let numbers: Result<Vec<u64>, _> = line.split_whitespace().map(str::parse).collect();
        match numbers {
            Ok(numbers) if !numbers.is_empty() => Ok(numbers),
            _ => Err(ClientError::Protocol(format!("`{}` is not a tally", line.trim_end()))),
        }
    }
    /// Returns the stdout of a result, or an error with its stderr if the task failed.
    pub async fn output(&self, result: &TaskResult) -> Result<Vec<u8>, ClientError> {
        match (&result.state, &result.cause) {
            (TaskState::Succeeded, _) => self.bytes(&result.stdout.kept).await,
            (_, Some(cause)) => {
                let stderr = self.bytes(&result.stderr.kept).await?;
                let stderr = String::from_utf8_lossy(&stderr).trim_end().to_owned();
                Err(ClientError::TaskFailed { cause: cause.clone(), stderr })
            }
            _ => Err(ClientError::Cancelled),
        }
    }
    /// Returns the bytes of a result, from the result itself or from the store.
    pub async fn bytes(&self, data: &Data) -> Result<Vec<u8>, ClientError> {
        self.client.data_bytes(data, self.job, MAX_OUTPUT).await
    }
    /// Cancels the job.
    pub async fn cancel(&self) -> Result<RevokeAnswer, ClientError> {
        self.client.cancel(self.job).await
    }
    /// Deletes the job on all nodes.
    pub async fn delete(&self) -> Result<RevokeAnswer, ClientError> {
        self.client.delete(self.job).await
    }
}
