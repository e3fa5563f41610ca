//! `filch data`: files and directories that the cluster keeps under a name. Each version is a job with that input, which nobody removes for want
//! of room. Jobs that read it pin its content, whatever comes later.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use clap::{Args, Subcommand};
use filch_api::{IngestedFile, JobSummary, Member, NodeRef, SubmitRequest};
use filch_client::{Client, ClientError, Submit, Version, Versions};
use filch_types::manifest::{DATA_DIR, InFile, JobSpec, NamedData, Program, Step};
use filch_types::usage::Load;
use filch_types::{BlobId, JobId, NodeId, limits};
use tokio::signal::unix::{SignalKind, signal};

use super::fetch::{self, FetchArgs};
use super::submit::copies_of;
use crate::context::Context;
use crate::error::Error;
use crate::follow::{Progress, code};
use crate::render::table::table;
use crate::render::words::{self, age, bytes, tame};
use crate::submit::{send, utf8};

/// Time that the node has to withdraw a version after Ctrl-C.
const ANSWER: Duration = Duration::from_secs(5);

/// Keep files and directories in the cluster, under a name and in versions
///
/// Tasks of `run`, `map` and `submit` read them with --data NAME, as $FILCH_DATA/NAME. A job has the version that
/// was the newest when it was submitted. Nothing is removed until you say so.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch data put hg38.fa --name hg38
  filch map --data hg38 'bwa mem $FILCH_DATA/hg38 {} > {.}.sam' ::: reads/*.fq
  filch data log hg38
  filch data get hg38@1")]
pub(crate) struct DataArgs {
    #[command(subcommand)]
    what: What,
}

impl DataArgs {
    /// Returns true if the command waits for nodes that are away.
    pub(crate) fn waits(&self) -> bool {
        matches!(self.what, What::Put { .. } | What::Get { .. } | What::Rm { .. })
    }
}

#[derive(Debug, Subcommand)]
enum What {
    /// Add a file or directory, or its next version
    Put {
        /// The file or directory
        #[arg(value_parser = crate::usage::plain_path)]
        path: PathBuf,
        /// Its name in the cluster [default: that of the file]
        #[arg(long)]
        name: Option<String>,
        /// Number of copies [default: 3, or as many as there are nodes]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8))]
        copies: Option<u8>,
    },
    /// List all names, with their newest versions
    Ls,
    /// List the versions of a name, the newest first
    Log {
        /// The name
        name: String,
    },
    /// Write data into a directory
    Get {
        /// The name, as in hg38, or a version of it, as in hg38@1
        name: String,
        /// The directory [default: the working directory]
        #[arg(value_parser = crate::usage::plain_path)]
        dir: Option<PathBuf>,
        /// Replace an existing file
        #[arg(long)]
        force: bool,
    },
    /// Remove a version; jobs that have it keep it until they end
    Rm {
        /// A version, as in hg38@1, or the name for all of them
        name: String,
    },
}

pub(crate) async fn run(args: DataArgs, cx: &mut Context) -> Result<u8, Error> {
    match args.what {
        What::Put { path, name, copies } => return put(&path, name, copies, cx).await,
        What::Ls => {
            let mut seen = BTreeSet::new();
            let found = cx.client.versions(None).await?;
            warn_of_away(cx, &found);
            let mut all = found.all;
            all.retain(|(data, _)| seen.insert(data.name.clone()));
            all.sort_by(|(a, _), (b, _)| a.name.cmp(&b.name));
            print(&all, cx)?;
        }
        What::Log { name } => print(&named(cx, &name, "").await?.all, cx)?,
        What::Get { name, dir, force } => {
            let (_, job) = one(cx, &name).await?;
            content(&cx.client, &job).await?;
            let args = FetchArgs::data(job.job, dir, force);
            return fetch::run(args, cx).await;
        }
        What::Rm { name } => {
            let all = match name.contains('@') {
                true => vec![one(cx, &name).await?],
                false => named(cx, &name, "").await?.all,
            };
            for (data, job) in all {
                let answer = cx.client.delete(job.job).await?;
                cx.print(&answer, |_| format!("{}@{} is removed\n", data.name, data.version))?;
            }
        }
    }
    Ok(0)
}

/// Says if versions may be missing.
fn warn_of_away(cx: &Context, found: &Versions) {
    if !found.away.is_empty() {
        let away = words::names(&found.away);
        cx.warn(format_args!("{away} did not answer: versions that only they keep are missing"));
    }
}

/// Returns the versions of a name that has some. Waits for members that are away if `version` may be with them.
async fn named(cx: &Context, name: &str, version: &str) -> Result<Versions, Error> {
    let found = cx.client.versions_with(name, version).await?;
    warn_of_away(cx, &found);
    match found.all.is_empty() {
        true => {
            let text = format!("there are no data `{name}`");
            Err(Error::usage(text, "`filch data ls` lists the names"))
        }
        false => Ok(found),
    }
}

/// Returns the version that a text names: `hg38`, `hg38@2`, or `hg38@1a2b3c` with the id of its job.
async fn one(cx: &Context, text: &str) -> Result<Version, Error> {
    let (name, version) = text.split_once('@').unwrap_or((text, ""));
    if text.ends_with('@') {
        let hint = format!("`filch data log {name}` lists the versions");
        return Err(Error::usage(format!("`{text}` has no version after its `@`"), &hint));
    }
    let all = named(cx, name, version).await?;
    match all.named(version)[..] {
        [one] => {
            if version.is_empty() && !all.away.is_empty() {
                let found = format!("{name}@{}", one.0.version);
                cx.warn(format_args!("taking {found}, which may not be the newest version"));
            }
            if let Some(other) = all.overtaken().filter(|_| version.is_empty()) {
                let (taken, other) = (one.0.version, other.version);
                cx.warn(format_args!("taking {name}@{taken}, but {name}@{other} seems to be newer; name one, or remove the wrong one with `filch data rm`"));
            }
            Ok(one.clone())
        }
        [] => Err(Error::usage(
            format!("there is no version `{text}`"),
            &format!("`filch data log {name}` lists them"),
        )),
        ref some => {
            let ids = some.iter().map(|(_, job)| format!("{name}@{}", job.job.short()));
            let ids = ids.collect::<Vec<_>>().join(" or ");
            Err(Error::usage(
                format!("`{text}` are {} versions", some.len()),
                &format!(
                    "two nodes have added one without knowing of each other; say {ids}, or remove the wrong one with `filch data rm`"
                ),
            ))
        }
    }
}

fn print(all: &[Version], cx: &Context) -> Result<(), Error> {
    let jobs: Vec<&JobSummary> = all.iter().map(|(_, job)| job).collect();
    cx.print_all(&jobs, |_| {
        let mut rows = vec![
            ["NAME", "VERSION", "SIZE", "COPIES", "AGE", "FROM", "JOB"].map(str::to_owned).to_vec(),
        ];
        rows.extend(all.iter().map(|(data, job)| {
            let copies = format!("{}/{}", job.copies, job.want_copies);
            let (size, from) = (bytes(data.bytes), tame(&words::node(&job.owner), 20));
            let (name, version) = (tame(&data.name, 30), data.version.to_string());
            vec![name, version, size, copies, age(job.created_ms), from, job.job.short()]
        }));
        table(&rows)
    })
}

/// Returns the data's files as the tasks of a job get them, each with the nodes that have it.
pub(super) async fn inputs(
    cx: &Context,
    names: &[String],
) -> Result<Vec<(InFile, Vec<NodeId>)>, Error> {
    let mut out: Vec<(InFile, Vec<NodeId>)> = Vec::new();
    for name in names {
        let (_, job) = one(cx, name).await?;
        let (file, nodes) = content(&cx.client, &job).await?;
        let file = InFile { path: format!("{DATA_DIR}{}", file.path), moved: true, ..file };
        let place = |file: &InFile| file.path.trim_end_matches('/').to_owned();
        if out.iter().any(|(other, _)| place(other) == place(&file) && *other != file) {
            return Err(Error::usage(
                format!("--data {name}: a job can have only one version of these data"),
                "get the other one with `filch data get`, and send it along with -i",
            ));
        }
        out.push((file, nodes));
    }
    Ok(out)
}

/// Returns the file of a version, and the nodes that have it.
async fn content(client: &Client, job: &JobSummary) -> Result<(InFile, Vec<NodeId>), Error> {
    let found = client.file_of(job).await?;
    found.filter(|(_, nodes)| !nodes.is_empty()).ok_or_else(|| {
        Error::failed(
            format!("no node that answers has `{}`", job.name),
            &format!(
                "try again when its machines are back; if its put was interrupted, put it again or `filch data rm {}`",
                tame(&job.name, 120)
            ),
        )
    })
}

/// Returns a name without anything that means something in a path, a shell or `NAME@VERSION`.
fn checked(name: &str) -> Result<(), Error> {
    if NamedData::is_name(name) {
        return Ok(());
    }
    Err(Error::usage(
        format!("`{name}` cannot be the name of data"),
        "give one with --name: up to 100 letters, digits, `.`, `_`, `-` and `+`, beginning with a letter or digit",
    ))
}

async fn put(
    path: &Path,
    name: Option<String>,
    copies: Option<u8>,
    cx: &mut Context,
) -> Result<u8, Error> {
    let path = utf8(std::path::absolute(path)?)?;
    let last = Path::new(&path).file_name().unwrap_or_default().to_string_lossy();
    let name = name.unwrap_or_else(|| last.into_owned());
    checked(&name)?;
    let before = cx.client.versions_for(&name, "").await?;
    warn_of_away(cx, &before);
    if before.total >= Versions::MOST {
        let what = format!("the cluster has {} versions of data, and takes no more", before.total);
        return Err(Error::failed(what, "remove old ones: `filch data rm NAME@VERSION`"));
    }
    if Path::new(&path).metadata().is_ok_and(|meta| !meta.is_file() && !meta.is_dir()) {
        let what = format!("`{}` is a pipe or a device", tame(&path, 200));
        return Err(Error::usage(what, "write it to a file, and put that"));
    }
    let end = if Path::new(&path).is_dir() { "/" } else { "" };
    let mut file = read(cx, format!("{path}{end}")).await?;
    let (newest, only) = (before.all.first(), before.named("").len() == 1);
    let known = match newest {
        // The new version does not need the old one, so nobody waits for its keepers.
        Some((_, job)) => content(&cx.client.impatient(), job).await.ok(),
        None => None,
    };
    let is_same =
        known.as_ref().is_some_and(|(known, _)| (known.blob, known.mode) == (file.blob, file.mode));
    let me = cx.client.node().await?.id;
    if is_same && !is_whole(cx, file.blob).await {
        cx.say("the copy that this node had was damaged");
        file = read(cx, format!("{path}{end}")).await?;
    } else if let Some((data, job)) = newest
        && is_same
        && only
        // A node that is away may have a later version.
        && before.away.is_empty()
        // Only here a copy was checked.
        && let Some((_, holders)) = known.as_ref().filter(|(_, nodes)| nodes.contains(&me))
        // A put that was interrupted, or had fewer copies, is none to rely on.
        && job.copies >= copies.unwrap_or(job.want_copies)
        && (copies.is_some() || has_usual_copies(job, holders, cx).await?)
    {
        cx.say(format_args!("{name} has not changed since version {}", data.version));
        cx.print(job, |_| String::new())?;
        return Ok(0);
    }
    let version = newest.map_or(1, |(data, _)| data.version.saturating_add(1));
    let (before, sources) = known.map(|(file, nodes)| (file.blob, nodes)).unzip();
    let before = before.filter(|before| *before != file.blob);
    let place = format!("{name}{end}");
    let data = NamedData { name, version, bytes: file.len, before };
    let mut spec = spec(place, &file, data.clone(), cx).await?;
    spec.sources = sources.unwrap_or_default();
    spec.sources.truncate(limits::MAX_REPLICAS);
    let request = SubmitRequest {
        nonce: filch_client::nonce()?,
        spec,
        deliver_to: None,
        umask: filch_client::umask(),
        read_ms: None,
        elsewhere: false,
        copies,
    };
    let (job, holders) = match kept(Submit::of_file(request, format!("{path}{end}")), cx).await? {
        ControlFlow::Continue(kept) => kept,
        ControlFlow::Break(code) => return Ok(code),
    };
    let answer = serde_json::json!({ "job": job, "data": data, "holders": holders });
    cx.print(&answer, |_| {
        let (size, copies) = (bytes(data.bytes), words::copies(&holders));
        format!("{}@{}: {size}, {copies}\n", data.name, data.version)
    })?;
    Ok(0)
}

/// Returns true if a version has as many copies as a put without `--copies` would make now, for nodes may have come since. One that is short of room
/// does not count: each put would add a version, but no copy.
async fn has_usual_copies(
    job: &JobSummary,
    holders: &[NodeId],
    cx: &Context,
) -> Result<bool, Error> {
    let need = job.data.as_ref().map_or(0, |data| data.bytes.saturating_mul(2));
    let has_room = |load: Load| load.disk_free > need.saturating_add(Load::kept_free(load.disk));
    let could_keep =
        |node: &Member| node.alive && !holders.contains(&node.id) && node.load.is_none_or(has_room);
    Ok(job.copies >= filch_node::DEFAULT_COPIES
        || !cx.client.nodes().await?.nodes.iter().any(could_keep))
}

/// Returns false if a blob of this node cannot be read to its end. The node drops a damaged one.
async fn is_whole(cx: &Context, blob: BlobId) -> bool {
    let Ok(mut chunks) = cx.client.blob(blob, None).await else { return false };
    loop {
        match chunks.next().await {
            Ok(Some(_)) => {}
            end => return end.is_ok(),
        }
    }
}

/// Adds a version and waits for its copies. If they cannot be made, removes it: the one before stays the newest. So does a signal, which
/// gives an exit code.
async fn kept(
    request: Submit,
    cx: &Context,
) -> Result<ControlFlow<u8, (JobId, Vec<NodeRef>)>, Error> {
    let (mut interrupt, mut terminate) =
        (crate::signals::CtrlC::new()?, signal(SignalKind::terminate())?);
    let mut stopped = pin!(async {
        tokio::select! {
            () = interrupt.recv() => code::DETACHED,
            _ = terminate.recv() => code::TERMINATED,
        }
    });
    let mut sent = pin!(send(cx, request));
    let pending = tokio::select! {
        pending = &mut sent => pending?,
        code = &mut stopped => {
            withdraw(async { Some(sent.await.ok()?.submission.job) }, cx).await;
            return Ok(ControlFlow::Break(code));
        }
    };
    let job = pending.submission.job;
    let copies = tokio::select! {
        copies = copies_of(pending, cx) => copies,
        code = stopped => {
            withdraw(async { Some(job) }, cx).await;
            return Ok(ControlFlow::Break(code));
        }
    };
    match copies {
        Err(ClientError::Problem(problem)) if cx.client.delete(job).await.is_ok() => {
            let hint = "nothing was added; make room on the nodes or start them, or ask for fewer --copies";
            Err(ClientError::Problem(Box::new(problem.hint(hint))).into())
        }
        kept => Ok(ControlFlow::Continue(kept?)),
    }
}

/// Removes a version whose put was interrupted, once its job is known.
async fn withdraw(job: impl Future<Output = Option<JobId>>, cx: &Context) {
    let delete = async { cx.client.delete(job.await?).await.ok() };
    match tokio::time::timeout(ANSWER, delete).await {
        Ok(Some(_)) => cx.say("interrupted: nothing was added"),
        _ => cx.warn("interrupted: `filch data ls` shows whether the version was added"),
    }
}

/// Reads a file or directory into the store of the node.
async fn read(cx: &Context, path: String) -> Result<IngestedFile, Error> {
    cx.client.check_paths([Path::new(&path)]).await?;
    let mut progress = Progress::files(cx, 1);
    let paths = [path];
    let file = cx.client.ingest(&paths).next().await;
    progress.files_read(1);
    progress.finish();
    file?.ok_or_else(|| ClientError::Lost("before the file was read".into()).into())
}

/// Returns the job that keeps the data. Its only task does nothing; it runs here, so that no further node fetches the file for it.
async fn spec(
    place: String,
    file: &IngestedFile,
    data: NamedData,
    cx: &Context,
) -> Result<JobSpec, Error> {
    let input =
        InFile { path: place, blob: file.blob, len: file.len, mode: file.mode, moved: true };
    let program = Program::Function { name: "noop".to_owned(), args: Vec::new() };
    let mut step = Step { inputs: vec![input], ..Step::new(program) };
    step.nodes.on = vec![cx.client.node().await?.name];
    let name = format!("{}@{}", data.name, data.version);
    Ok(JobSpec { name, steps: vec![step], data: Some(data), ..JobSpec::default() })
}
