//! Output of tasks while they run, from any node that runs them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use filch_exec::LiveStream;
use filch_net::BlobStream;
use filch_types::look::{self, Look, Question, Seen};
use filch_types::{NodeId, codec};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::tasks::earlier_outputs;
use crate::tasks::failures::Reasons;
use crate::tools::Tools;
use crate::transfer::{Patient, frame};

/// How long a peer can be silent before the stream to it ends, in both directions.
const PATIENCE: Duration = Duration::from_secs(20);

/// Finds the output of running tasks.
pub struct Live {
    pub tools: Arc<Tools>,
    /// Causes of failures, of jobs that this node keeps.
    pub reasons: Reasons,
}

/// Time limit for the answers of all nodes to one question.
const SOON: Duration = Duration::from_millis(700);

/// Stream to another node that answers questions.
pub type Line = Patient<BlobStream>;

/// Node that runs a task.
pub enum QuestionStream {
    /// The task runs on this node.
    Here,
    /// The task runs on another node, at the other end of this stream.
    There(Box<Line>),
}

impl Live {
    /// Returns what this node knows about the task.
    pub async fn seen(&self, look: Look) -> Seen {
        let wanted = |attempt| look.attempt.is_none_or(|a| a == attempt);
        let running = self.tools.exec.running();
        let task = running
            .into_iter()
            .find(|r| r.job == look.job && r.index == look.task && wanted(r.attempt));
        let Some(task) = task else {
            return match self.stopped(look).await {
                Some(seen) => seen,
                None => self.lent_to(look).await,
            };
        };
        let attempt = task.attempt;
        let nothing = Seen::Output { attempt, written: look.from, bytes: Vec::new() };
        if task.live.is_none() {
            // A function, or its program has ended: the rest comes with its result, if it gets one.
            return self.stopped(look).await.unwrap_or(nothing);
        }
        let which = if look.stderr { LiveStream::Stderr } else { LiveStream::Stdout };
        let exec = self.tools.exec.clone();
        let read =
            move || exec.read_live((look.job, look.task, attempt), which, look.from, look::CHUNK);
        match tokio::task::spawn_blocking(read).await {
            Ok(Some(Ok(filch_exec::LivePiece { bytes, written }))) => {
                Seen::Output { attempt, written, bytes }
            }
            Ok(Some(Err(_))) => nothing,
            Ok(None) | Err(_) => self.stopped(look).await.unwrap_or(Seen::Not),
        }
    }

    /// Returns what a task had written when it was cancelled on this node.
    async fn stopped(&self, look: Look) -> Option<Seen> {
        let which = if look.stderr { LiveStream::Stderr } else { LiveStream::Stdout };
        let task = (look.job, look.task);
        let (attempt, found) = self.tools.exec.read_stopped(task, which, look.from, look::CHUNK)?;
        // A task that only went to another node goes on there.
        let standing = self.tools.driver.read(move |n| n.standing(look.job)).await.ok()?;
        let over = standing.is_none_or(|(_, state)| state.is_over());
        let more = look.attempt.is_none() || look.from < found.written;
        let filch_exec::LivePiece { bytes, written } = found;
        (over && more).then_some(Seen::Output { attempt, written, bytes })
    }

    /// Finds the node on which a task was cancelled, and what it had written.
    pub async fn find_stopped(&self, look: Look) -> Option<(QuestionStream, Seen)> {
        if let Some(seen) = self.stopped(look).await {
            return Some((QuestionStream::Here, seen));
        }
        let answers: Vec<(NodeId, Seen)> = self.ask_others(&Question::Output(look)).await;
        let output = |(_, seen): &(NodeId, Seen)| matches!(seen, Seen::Output { .. });
        let (node, seen) = answers.into_iter().find(output)?;
        Some((self.at(node).await?, seen))
    }

    /// Asks all other living nodes a question. Leaves out those that do not answer soon.
    pub async fn ask_others<T: DeserializeOwned>(&self, question: &Question) -> Vec<(NodeId, T)> {
        let me = self.tools.net.id();
        let living = move |n: &filch_core::Node| {
            let others = n.peers().into_iter().filter(|p| p.alive && p.id != me);
            others.map(|p| p.id).collect::<Vec<_>>()
        };
        let nodes = self.tools.driver.read(living).await.unwrap_or_default();
        let ask = async |id: NodeId| {
            let mut line = self.line(id).await?;
            Some((id, exchange(&mut line, question).await.ok()??))
        };
        let answers = nodes.into_iter().map(|id| tokio::time::timeout(SOON, ask(id)));
        let answers = futures::future::join_all(answers).await;
        answers.into_iter().filter_map(|answer| answer.ok().flatten()).collect()
    }

    async fn lent_to(&self, look: Look) -> Seen {
        let holder = self.tools.driver.read(move |n| {
            let leases = n.leases(look.job)?;
            leases.held.iter().find(|(r, _)| (r.lo..r.hi).contains(&look.task)).map(|(_, n)| *n)
        });
        match holder.await {
            Ok(Some(node)) if node != self.tools.net.id() && look.attempt.is_none() => {
                Seen::At(node)
            }
            _ => Seen::Not,
        }
    }

    /// Finds the node that runs a task, and its answer to `look`. The error is the node that has
    /// the task but cannot be reached.
    pub async fn find(
        &self,
        look: Look,
        steward: NodeId,
    ) -> Result<(QuestionStream, Seen), NodeId> {
        let me = self.tools.net.id();
        let (mut place, mut seen) = (QuestionStream::Here, self.seen(look).await);
        if seen == Seen::Not && steward != me {
            let Some(there) = self.at(steward).await else { return Ok((place, seen)) };
            place = there;
            seen = place.ask(self, look).await;
        }
        match seen {
            // The steward does not know yet that the task has left this node.
            Seen::At(node) if node == me => Ok((place, Seen::Not)),
            Seen::At(node) => {
                let mut place = self.at(node).await.ok_or(node)?;
                let seen = place.ask(self, look).await;
                Ok((place, seen))
            }
            seen => Ok((place, seen)),
        }
    }

    async fn at(&self, node: NodeId) -> Option<QuestionStream> {
        Some(QuestionStream::There(Box::new(self.line(node).await?)))
    }

    /// Opens a stream to another node.
    pub async fn line(&self, node: NodeId) -> Option<Line> {
        Some(patient(self.tools.net.open_output(node).await.ok()?))
    }

    /// Opens a stream to the API of another node.
    pub async fn api(&self, node: NodeId) -> io::Result<BlobStream> {
        let mut stream = self.tools.net.open_output(node).await.map_err(io::Error::other)?;
        write(&mut stream, &Question::Api).await?;
        Ok(stream)
    }

    /// Answers a peer until it closes the stream, is silent for too long or sends something
    /// invalid. Returns the stream if the peer wants to use the API.
    pub async fn serve(&self, stream: BlobStream) -> io::Result<Option<BlobStream>> {
        let mut stream = patient(stream);
        while let Some(question) = read::<Question, _>(&mut stream).await? {
            match question {
                Question::Output(look) => write(&mut stream, &self.seen(look).await).await?,
                Question::Files { job, tasks } => {
                    write(&mut stream, &earlier_outputs::known(&self.tools, job, tasks).await)
                        .await?;
                }
                Question::Activity(since) => {
                    write(&mut stream, &self.tools.exec.activity(since)).await?;
                }
                Question::Failures(job) => write(&mut stream, &self.reasons.of(job).await).await?,
                Question::Api => return Ok(Some(stream.into_inner())),
            }
        }
        Ok(None)
    }
}

impl QuestionStream {
    /// Asks again. A node that does not answer counts as not running the task.
    pub async fn ask(&mut self, live: &Live, look: Look) -> Seen {
        match self {
            QuestionStream::Here => live.seen(look).await,
            QuestionStream::There(stream) => {
                match exchange(stream, &Question::Output(look)).await {
                    Ok(Some(seen)) => seen,
                    Ok(None) | Err(_) => Seen::Not,
                }
            }
        }
    }
}

/// Returns the stream with a limit on the silence of the peer.
pub fn patient(stream: BlobStream) -> Line {
    Patient::new(stream, PATIENCE)
}

/// Sends a question and returns the answer, whose type is that of [`Question`]; `None` if the peer has
/// closed the stream.
pub async fn exchange<T: DeserializeOwned, S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    question: &Question,
) -> io::Result<Option<T>> {
    write(stream, question).await?;
    read(stream).await
}

async fn write<T: Serialize, S: AsyncWrite + Unpin>(to: &mut S, value: &T) -> io::Result<()> {
    to.write_all(&codec::frame(value, look::MAX_BYTES).map_err(io::Error::other)?).await?;
    to.flush().await
}

/// Reads the next frame; `None` if the other side has closed the stream.
async fn read<T: DeserializeOwned, S: AsyncRead + Unpin>(from: &mut S) -> io::Result<Option<T>> {
    let bytes = frame::read(from, look::MAX_BYTES).await?;
    bytes.map(|b| codec::decode(&b, look::MAX_BYTES).map_err(io::Error::other)).transpose()
}
