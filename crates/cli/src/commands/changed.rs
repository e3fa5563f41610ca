//! What has changed since the job that `--resume` finds in a log, whose tasks then run anew, and between the parts of slow input.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path, PathBuf};

use filch_api::JobDetail;
use filch_client::{Plan, Rows, Values};
use filch_disk::links;
use filch_types::manifest::{InFile, Step};
use filch_types::template::{Template, is_wild};
use filch_types::{BlobId, JobId, Output, text};

use super::data;
use super::job_args::JobArgs;
use crate::context::Context;
use crate::error::Error;
use crate::plan::{Names, split};
use crate::render::words::tame;
use crate::submit::{utf8, working_dir};

/// Files that all tasks of a command get, as its last part had them. Each part reads them anew.
#[derive(Default)]
pub(super) struct SharedFiles {
    last: Option<BTreeSet<(String, BlobId)>>,
    named: BTreeSet<String>,
}

impl SharedFiles {
    /// Number of files that are named, each once.
    const NAMED: usize = 8;

    /// Warns of those that are other ones in this part, new or gone.
    pub(super) async fn compare(&mut self, cx: &Context, part: JobId) {
        let Some(spec) = cx.client.job(&part.to_string()).await.ok().and_then(|job| job.spec)
        else {
            return;
        };
        let inputs = spec.steps.into_iter().flat_map(|step| step.inputs);
        let now: BTreeSet<_> = inputs.map(|file| (file.path, file.blob)).collect();
        for (path, _) in self.last.iter().flat_map(|last| last.symmetric_difference(&now)) {
            if self.named.len() < Self::NAMED && self.named.insert(path.clone()) {
                cx.warn(format_args!(
                    "filch: `{}` has changed while values arrive: the tasks from here on find it as it is now",
                    tame(path, 200)
                ));
            }
        }
        self.last = Some(now);
    }
}

/// Returns which of these tasks of an earlier job would get other files or variables now, after the first
/// that differs. A file that a job has written here, or that is gone, is no change. With --collect only the single files of a task count,
/// and it warns of others: a second run would build on what the first one has changed.
pub(super) async fn changed(
    cx: &Context,
    args: &JobArgs,
    detail: &JobDetail,
    (values, names): (&Values, &Names),
    tasks: &BTreeSet<u32>,
) -> Result<(String, BTreeSet<u32>), Error> {
    let steps = detail.spec.as_ref().map(|spec| spec.steps.as_slice());
    let Some([step]) = steps else { return Ok(Default::default()) };
    let here = working_dir()?;
    let is_here = |file: &InFile| here.join(text::to_path(&file.path)).exists();
    let now = args.plan_again(values, names, tasks);
    let local = |index, files| with_local_paths(files, now.as_ref(), index);
    let shared = local(0, step.inputs.clone());
    let own: Vec<(u32, Vec<InFile>)> =
        tasks.iter().zip(0..).map(|(task, n)| (*task, local(n, values.files(*task)))).collect();
    let all = shared.iter().chain(own.iter().flat_map(|(_, files)| files));
    let was: BTreeMap<&str, BlobId> =
        all.filter(|file| is_here(file)).map(|file| (file.path.as_str(), file.blob)).collect();
    let paths: Vec<String> =
        was.keys().map(|path| utf8(absolute(&here, path))).collect::<Result<_, _>>()?;
    let collects = step.outputs.iter().any(Output::is_changes);
    let outputs =
        now.as_ref().filter(|_| !collects).and_then(|plan| outputs(args, plan, tasks.len()));
    let may_write = |path| outputs.as_ref().is_none_or(|all| meets(all, &absolute(&here, path)));
    let (mut files, mut other) = (cx.client.ingest(&paths), BTreeSet::new());
    for (path, blob) in &was {
        let Some(file) = files.next().await? else { break };
        let by_job = file.written_ms.is_some_and(|ms| ms <= detail.summary.created_ms);
        // The times of a directory's files do not tell that one is gone.
        if file.blob != *blob && !(by_job && (!path.ends_with('/') || may_write(path))) {
            other.insert(*path);
        }
    }
    let differs = |file: &&InFile| other.contains(file.path.as_str());
    let other =
        |files: &[InFile]| files.iter().find(differs).map(|file| format!("`{}`", file.path));
    let for_all = args.other_variable(&step.env, now.as_ref());
    let for_all = for_all.or(args.other_data(cx, step).await).or_else(|| other(&shared));
    let (mut what, mut stays, mut changed) = (None, None, BTreeSet::new());
    // A task cannot run again once its result has removed its files.
    for (task, files) in own.iter().filter(|(_, files)| files.iter().all(is_here)) {
        let Some(found) = other(files).or_else(|| for_all.clone()) else { continue };
        if collects && files.iter().filter(differs).all(|file| file.path.ends_with('/')) {
            stays.get_or_insert(found);
        } else {
            what.get_or_insert(found);
            changed.insert(*task);
        }
    }
    if let Some(what) = stays {
        let job = detail.summary.job.short();
        cx.warn(format_args!(
            "filch: {what} has changed since job {job} of this log. Its results count all the same: with --collect, a second run would build on them"
        ));
    }
    Ok((what.unwrap_or_default(), changed))
}

/// Returns the absolute paths of the outputs of a plan's tasks, each up to its first wildcard.
fn outputs(args: &JobArgs, plan: &Plan, tasks: usize) -> Option<BTreeSet<PathBuf>> {
    let to = links::real(args.task.whole.output_dir.as_deref().unwrap_or(Path::new("."))).ok()?;
    let mut all = BTreeSet::new();
    for task in (0..).take(tasks) {
        for output in plan.task(task).ok()?.outputs {
            let names = output.split('/');
            let plain = names.take_while(|name| !name.contains(is_wild));
            all.insert(plain.fold(to.clone(), |path, name| path.join(text::to_path(name))));
        }
    }
    Some(all)
}

/// Returns true if one of these paths is in a directory, or the directory is in it.
fn meets(paths: &BTreeSet<PathBuf>, dir: &Path) -> bool {
    let next = paths.range(dir.to_owned()..).next();
    next.is_some_and(|path| path.starts_with(dir)) || dir.ancestors().any(|at| paths.contains(at))
}

/// Returns the input files of a task with the paths that they have here, as far as the plan knows them.
fn with_local_paths(mut files: Vec<InFile>, plan: Option<&Plan>, task: u32) -> Vec<InFile> {
    let task = plan.filter(|_| !files.is_empty()).and_then(|plan| plan.task(task).ok());
    let inputs = task.iter().flat_map(|task| &task.inputs);
    let local: BTreeMap<&str, &str> =
        inputs.map(|(path, at)| (at.trim_end_matches('/'), path.trim_end_matches('/'))).collect();
    for file in &mut files {
        if let Some(path) = local.get(file.path.trim_end_matches('/')) {
            file.path = format!("{path}{}", if file.path.ends_with('/') { "/" } else { "" });
        }
    }
    files
}

/// Returns a path as the node knows those that it has written: absolute, and without `..` at its beginning.
fn absolute(here: &Path, path: &str) -> PathBuf {
    let ups = Path::new(path).components().take_while(|part| *part == Component::ParentDir).count();
    match (here.ancestors().nth(ups), path.strip_prefix(&"../".repeat(ups))) {
        (Some(above), Some(below)) => above.join(below),
        _ => here.join(path),
    }
}

impl JobArgs {
    /// Returns the plan that this command makes of some tasks of an earlier job, unless their files are gone.
    fn plan_again(&self, values: &Values, names: &Names, tasks: &BTreeSet<u32>) -> Option<Plan> {
        let mut rows = Rows::default();
        tasks.iter().try_for_each(|t| rows.push_as(values.number(*t), &values.of(*t))).ok()?;
        (rows.width, rows.ragged) = (names.width, names.ragged);
        rows.only_named = self.source.is_array();
        let job = self.task.job(split(self.words.clone()).0, Some(names)).ok()?;
        self.task.plan(job.rows(rows)).ok()
    }

    /// Returns `--data` if it names a version that the step did not have.
    async fn other_data(&self, cx: &Context, step: &Step) -> Option<String> {
        let now = data::inputs(cx, &self.task.data).await.ok()?;
        let is_new = |(file, _): &(InFile, _)| step.inputs.iter().all(|old| old.blob != file.blob);
        now.iter().any(is_new).then(|| "--data".to_owned())
    }

    /// Returns a variable that has another value here than tasks got. If they get the whole environment, only
    /// those count that the command names: others differ from one terminal to the next.
    fn other_variable(&self, old: &[(String, Template)], now: Option<&Plan>) -> Option<String> {
        let options = &self.task.options.env;
        let whole = self.task.files.here || options.iter().any(|variable| variable == "_");
        let is_given = |name: &str| {
            options.iter().any(|text| text.split_once('=').is_some_and(|(n, _)| n == name))
        };
        let exported = old.iter().filter(|(name, was)| {
            !is_given(name)
                && super::shell_context::exported(name).is_some_and(|now| !was.is_text(&now))
        });
        let planned = now.iter().flat_map(|plan| &plan.step().env).filter(|one| !old.contains(one));
        let counts = |name: &&String| {
            !whole || is_given(name) || self.words.iter().any(|word| word.contains(name.as_str()))
        };
        exported.chain(planned).map(|(name, _)| name).find(counts).map(|name| format!("${name}"))
    }
}
