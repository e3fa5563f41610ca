//! Submits that survive a broken connection, and the end of this process.

use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use filch_api::{Code, JobState, RetryRequest, SubmitLine};
use filch_client::{Client, ClientError, Prepared, StepsPlan, Submission, Submit, Updates, Values};
use filch_types::JobId;

use crate::context::Context;
use crate::error::Error;
use crate::follow::Progress;

/// Time that the reason for a dropped job may take from a busy node.
const ON_ITS_WAY: Duration = Duration::from_secs(5);

/// Job that the node has given an id.
pub(crate) struct Submitted {
    pub(crate) pending: Pending,
    pub(crate) values: Values,
}

type Answer = dyn Future<Output = Result<Submission, ClientError>>;

/// Submit that is not accepted yet.
pub(crate) struct Pending {
    /// What the node last said of the job. If the node ends before the job is on its disk, the job has
    /// another id afterwards.
    pub(crate) submission: Submission,
    /// The request, which can be sent again if this is a submit.
    pub(crate) request: Option<Arc<Submit>>,
    /// The old job and the request, which can be sent again if this is a retry.
    pub(crate) retry: Option<(String, RetryRequest)>,
    client: Client,
    /// The same request once more, after the connection or an input was lost.
    again: Option<Pin<Box<Answer>>>,
    /// True once the node has dropped the job for a lost input. The second time is an error.
    lost_input: bool,
}

impl Pending {
    pub(crate) fn new(
        submission: Submission,
        request: Option<Arc<Submit>>,
        client: Client,
    ) -> Self {
        Self { submission, request, retry: None, client, again: None, lost_input: false }
    }

    /// Returns the next line of the answer. If the connection or an input is lost, repeats the request: the same
    /// nonce gives the same job. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<SubmitLine, ClientError> {
        loop {
            self.answered().await?;
            match self.submission.next().await {
                Err(error) => self.repeat(error)?,
                Ok(line) => {
                    if let (SubmitLine::Accepted { .. }, Some(request)) = (&line, &self.request) {
                        request.accepted();
                    }
                    return Ok(line);
                }
            }
        }
    }

    /// Begins to send the request again if that can help against this error. If not, returns the error.
    fn repeat(&mut self, error: ClientError) -> Result<(), ClientError> {
        let helps = match &error {
            ClientError::Lost(_) => self.client.is_patient(),
            // The end of another job with the same input can remove it just before this one holds it.
            ClientError::Problem(p) if p.code == Code::InputGone => {
                !std::mem::replace(&mut self.lost_input, true)
            }
            _ => false,
        };
        let (client, job) = (self.client.clone(), self.submission.job);
        self.again = Some(match (self.request.clone(), self.retry.clone()) {
            (Some(request), _) if helps => {
                Box::pin(async move { client.submit_again(&request).await })
            }
            (_, Some((old, request))) if helps => Box::pin(async move {
                // Of a retry that has failed or was cancelled meanwhile, the same request would make another one.
                match client.job(&job.to_string()).await {
                    Err(ClientError::Problem(p)) if p.code == Code::NoSuchJob => {
                        client.retry(&old, &request).await
                    }
                    _ => Err(error),
                }
            }),
            _ => return Err(error),
        });
        Ok(())
    }

    /// Waits for the id if the request is being sent again.
    async fn answered(&mut self) -> Result<(), ClientError> {
        if let Some(again) = &mut self.again {
            let answer = again.await;
            self.again = None;
            self.submission = answer?;
        }
        Ok(())
    }

    /// Returns the job that takes the place of one that has ended as deleted, if the node has only lost an input of it.
    /// Returns the reason as an error if the node has dropped the job for good.
    pub(crate) async fn successor(
        &mut self,
        job: JobId,
        end: JobState,
    ) -> Result<Option<JobId>, ClientError> {
        if end != JobState::Deleted {
            return Ok(None);
        }
        if self.again.is_none() && self.replacement_of(job).is_none() {
            match self.dropped().await {
                // With another id, it was sent again already when its results were asked for.
                Err(error) if self.submission.job == job => self.repeat(error)?,
                reason => reason?,
            }
        }
        self.answered().await?;
        Ok(self.replacement_of(job))
    }

    /// Does the same for the job of `updates`. If the first answer has no reason, looks in that to the submit which they have sent again.
    pub(crate) async fn successor_by_either(
        &mut self,
        updates: &mut Updates,
        end: JobState,
    ) -> Result<Option<JobId>, ClientError> {
        let next = self.successor(updates.job(), end).await?;
        let (None, Some(again)) = (next, updates.take_submission()) else { return Ok(next) };
        self.submission = again;
        self.successor(updates.job(), end).await
    }

    /// Returns the id that the job has since its inputs were given again, or since a retry was repeated, unless that is `job`.
    pub(crate) fn replacement_of(&self, job: JobId) -> Option<JobId> {
        Some(self.submission.job)
            .filter(|next| (self.lost_input || self.retry.is_some()) && *next != job)
    }

    /// Returns the reason as an error if the node has dropped the job, which is gone. Waits for the last line of the answer.
    async fn dropped(&mut self) -> Result<(), ClientError> {
        let until = tokio::time::Instant::now() + ON_ITS_WAY;
        while let Ok(line) = tokio::time::timeout_at(until, self.submission.next()).await {
            match line {
                Err(error) if is_dropped(&error) => return Err(error),
                Ok(SubmitLine::Accepted { .. }) | Err(_) => break,
                Ok(_) => {}
            }
        }
        Ok(())
    }

    /// Leaves it to others to say that the node is away.
    pub(crate) fn silent(self) -> Self {
        Self { client: self.client.on_absence(|_| ()), ..self }
    }
}

/// Replaces "no such job" by the reason for which the node has dropped the job, if it has.
pub(crate) async fn explain_missing_job<T>(
    result: Result<T, impl Into<Error>>,
    pending: Option<&mut Pending>,
) -> Result<T, Error> {
    let result = result.map_err(Into::into);
    if let (Err(Error::Client(ClientError::Problem(p))), Some(pending)) = (&result, pending)
        && matches!(p.code, Code::NoSuchJob | Code::JobDeleted)
    {
        pending.dropped().await?;
    }
    result
}

/// Returns true if the node has dropped a new job, because it has no room for it or lacks an input.
pub(crate) fn is_dropped(error: &ClientError) -> bool {
    matches!(error, ClientError::Problem(p) if matches!(p.code, Code::DiskFull | Code::InputGone | Code::Refused))
}

pub(crate) fn working_dir() -> Result<PathBuf, Error> {
    filch_client::working_dir().map_err(|e| ClientError::from(e).into())
}

/// Returns the directory for output files: the given one, which is made if it is missing, or the
/// working directory.
pub(crate) fn delivery_dir(given: Option<&Path>) -> Result<String, Error> {
    let dir = match given {
        Some(dir) => {
            utf8(dir.to_owned())?;
            filch_disk::links::real(dir).and_then(|_| std::fs::create_dir_all(dir)).map_err(
                |e| {
                    Error::usage(
                        format!("cannot make the directory {}: {e}", dir.display()),
                        "choose another directory",
                    )
                },
            )?;
            std::path::absolute(dir)?
        }
        None => working_dir()?,
    };
    utf8(dir)
}

/// Returns a path as UTF-8, which JSON needs.
pub(crate) fn utf8(path: PathBuf) -> Result<String, Error> {
    path.into_os_string().into_string().map_err(|p| {
        Error::usage(
            format!("the path `{}` is not UTF-8", p.display()),
            "rename it, or work in another directory",
        )
    })
}

/// Sends the job and its files. The job starts once the jobs in `after` have succeeded.
pub(crate) async fn submit(
    cx: &Context,
    plan: impl Into<StepsPlan>,
    after: Vec<JobId>,
) -> Result<Submitted, Error> {
    let plan = plan.into();
    let mut progress = Progress::files(cx, plan.input_files() as u64);
    let prepared = plan.prepare(&cx.client, &mut |n| progress.files_read(n)).await;
    progress.finish();
    let Prepared { mut submit, values } = prepared?;
    submit.request.spec.after = after;
    Ok(Submitted { pending: send(cx, submit).await?, values })
}

/// Sends a submit, and repeats it after a broken connection. The same nonce gives the same job.
pub(crate) async fn send(cx: &Context, request: Submit) -> Result<Pending, Error> {
    let (request, client) = (Arc::new(request), cx.client.clone());
    match client.submit(&request).await {
        Ok(submission) => Ok(Pending::new(submission, Some(request), client)),
        Err(e) if e.may_pass() && !matches!(e, ClientError::NoNode { .. }) => {
            Err(Error::Unanswered(e))
        }
        Err(e) => Err(e.into()),
    }
}
