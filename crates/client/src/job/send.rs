//! Makes a job from a plan and the contents of its files.

use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use filch_api::{IngestedFile, StoredBlob, SubmitRequest, routes};
use filch_types::items::{Item, Reader, Writer};
use filch_types::manifest::{InFile, JobSpec, Stdin as Read};
use filch_types::{Mode, paths, text};

use super::files::whole;
use super::plan::{Plan, Task, tasks_of};
use super::sharing::Sharing;
use super::steps::finish;
use super::worker_inputs::WorkerInputs;
use super::{JobError, JobErrorKind, StepsPlan};
use crate::submit::{StoredInput, Submit};
use crate::{Client, ClientError, Values};

/// Standard input of each task of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stdin {
    /// Standard input is empty.
    #[default]
    Empty,
    /// Every read fails, for programs that must not take an empty input for the real one.
    Unreadable,
    /// Bytes of a blob in the node's store ([`Client::put_stream`]).
    Blob(StoredBlob),
}

/// Job that is ready to be submitted. Its files are in the store of the node.
#[derive(Debug)]
pub struct Prepared {
    /// Request to submit the job.
    pub submit: Submit,
    /// Values of the tasks.
    pub values: Values,
}

impl StepsPlan {
    /// Reads the input files into the store of the node, if that sees the same directories. Calls `read` with the
    /// number of files so far.
    pub async fn prepare(
        self,
        client: &Client,
        read: &mut (dyn FnMut(u64) + Send),
    ) -> Result<Prepared, ClientError> {
        let first = self.steps.first().map(|plan| plan.settings.clone()).unwrap_or_default();
        let mut spec = JobSpec { account: crate::account(false), ..first.spec };
        let delivers =
            self.steps.iter().any(|plan| !plan.step.internal && !plan.step.outputs.is_empty());
        let absolute = |dir| {
            let dir: PathBuf = crate::working_dir()?.join(dir).components().collect();
            utf8(&dir).map(str::to_owned)
        };
        let deliver_to = first.deliver_to.filter(|_| delivers).map(absolute).transpose()?;
        let is_above = self.steps.iter().any(|plan| !plan.implicit.base.is_empty());
        let priorities: Vec<i16> = self.steps.iter().map(|plan| plan.settings.priority).collect();
        let (read_ms, absences) = (Some(crate::now_ms()), client.absences.load(Relaxed));
        let pieces = self.steps.iter().flat_map(|plan| plan.settings.kept.iter().cloned());
        let pieces = Vec::from_iter(pieces).into();
        let (mut lists, mut given, mut done) = (Vec::new(), Vec::new(), 0);
        for plan in self.steps {
            let (paths, without) = plan.paths()?;
            let dirs = paths.iter().filter_map(|path| Path::new(path).parent());
            // A single file may be mounted, too.
            let inputs = dirs.chain(paths.iter().map(Path::new));
            client.check_paths(deliver_to.iter().map(Path::new).chain(inputs)).await?;
            let mut files = Vec::with_capacity(paths.len());
            let mut stream = client.ingest(&paths).without(&without);
            while let Some(file) = stream.next().await? {
                files.push(file);
                done += 1;
                read(done);
            }
            given.push(StoredInput::Files { paths, without });
            if let Some(list) = plan.add_to(&mut spec, &files)? {
                client.put_blob(list.clone()).await?;
                given.push(StoredInput::Bytes(list.clone()));
                lists.push(list);
            }
        }
        if priorities.iter().any(|p| Some(p) != priorities.first()) {
            spec.limits.get_or_insert_default().priorities = priorities;
        }
        finish(&mut spec)?;
        let values = Values::new(&spec, lists)?;
        let (nonce, umask, copies) = (crate::nonce()?, crate::umask(), first.copies);
        let real = |dir: &str| std::fs::canonicalize(dir).ok();
        let elsewhere =
            deliver_to.as_deref().is_some_and(|dir| !is_above && real(dir) != real("."));
        let request = SubmitRequest { nonce, spec, deliver_to, umask, read_ms, elsewhere, copies };
        Ok(Prepared { submit: Submit { request, given, pieces, absences }, values })
    }
}

impl Plan {
    /// Returns the absolute paths of the input files, and of what is left out of the directories among them.
    fn paths(&self) -> Result<(Vec<String>, Vec<String>), JobError> {
        let (files, mut bytes) = (self.files.paths(), 0);
        let here = if files.is_empty() { PathBuf::new() } else { crate::working_dir()? };
        let text = |path: PathBuf| text::from_path(&path).into_owned();
        let stale = self.stale()?.into_iter().map(text).take_while(|path| {
            bytes += path.len();
            bytes < routes::MAX_BODY / 4
        });
        Ok((
            files.iter().map(|path| text(here.join(text::to_path(path)))).collect(),
            stale.collect(),
        ))
    }

    /// Adds the step to a job, with the contents of its files, which are in the order of `self.files.paths()`. Returns
    /// the list of its tasks, which must be uploaded before the job.
    pub(super) fn add_to(
        mut self,
        spec: &mut JobSpec,
        files: &[IngestedFile],
    ) -> Result<Option<Bytes>, JobError> {
        let (mut writer, mut shared, mut inputs) =
            (Writer::default(), Sharing::default(), Vec::new());
        let mut fixed = None;
        writer.name(&self.list.as_ref().map_or(Ok(Vec::new()), Reader::names)?)?;
        self.walk(&mut |task| {
            inputs = self.in_files(files, task)?;
            if self.own_inputs {
                let fixed = fixed.get_or_insert_with(|| WorkerInputs::of(&self, task, &inputs));
                fixed.take_from(&mut inputs);
                shared.add(&inputs);
                let (values, inputs) = (task.cx.values.to_vec(), std::mem::take(&mut inputs));
                let number = Some(task.cx.index).filter(|n| *n != task.index);
                writer.push(&Item { values, inputs, number, ..Item::default() })?;
            }
            Ok(self.own_inputs)
        })?;
        if self.own_inputs {
            self.step.tasks = tasks_of(self.list.insert(Reader::new(writer.finish().into())?));
        }
        (self.step.inputs, self.step.shared_inputs) = (inputs, shared.end());
        if let Some(fixed) = fixed {
            fixed.give_to(&mut self.step);
        }
        let stdin = self.stdin_blobs();
        let read = match self.settings.stdin {
            _ if !self.step.program.is_command() => Read::Empty,
            _ if !stdin.is_empty() => Read::Input,
            Stdin::Unreadable => Read::Unreadable,
            _ => Read::Empty,
        };
        let list = self.list.as_ref().map(|list| list.bytes().clone());
        let mut blobs: Vec<_> = files.iter().map(|file| (file.blob, file.len)).collect();
        blobs.extend(self.settings.data.iter().map(|file| (file.blob, file.len)));
        blobs.extend(stdin.iter().map(|piece| (piece.blob, piece.len)));
        let count = u32::try_from(blobs.len() + list.iter().len()).unwrap_or(u32::MAX);
        spec.closure_blobs = spec.closure_blobs.saturating_add(count);
        // Equal files take their room once.
        blobs.sort_unstable();
        blobs.dedup();
        let lengths =
            blobs.iter().map(|(_, len)| *len).chain(list.iter().map(|list| list.len() as u64));
        spec.closure_bytes = lengths.fold(spec.closure_bytes, u64::saturating_add);
        self.step.launch.stdin = read;
        spec.steps.push(self.step);
        Ok(list)
    }

    /// Returns the standard input of each task, or one for all, or none.
    fn stdin_blobs(&self) -> &[StoredBlob] {
        match &self.settings.stdin {
            Stdin::Blob(blob) => std::slice::from_ref(blob),
            _ => &self.settings.pieces,
        }
    }

    /// Returns the files of a task. That for its standard input comes last.
    fn in_files(&self, files: &[IngestedFile], task: &Task<'_>) -> Result<Vec<InFile>, JobError> {
        let mut all = Vec::new();
        for (from, path) in self.all_inputs(task) {
            let file = self.files.get(&from).and_then(|number| files.get(number as usize));
            let file = file.ok_or_else(|| self.bad_input(task.index, &from, "was not read"))?;
            let place = path.trim_end_matches('/');
            let moved = !(from.trim_end_matches('/') == place
                || self.implicit.place(&from).is_some_and(|there| there == place)
                || paths::place(&from).is_ok_and(|(there, _)| there == place)
                || from.starts_with('/') && whole(place) == Path::new(&from));
            all.push(InFile { path, blob: file.blob, len: file.len, mode: file.mode, moved });
        }
        all.extend_from_slice(&self.settings.data);
        let stdin = self.stdin_blobs();
        if let Some(&StoredBlob { blob, len }) = stdin.get(task.index as usize).or(stdin.first()) {
            all.push(InFile { path: "stdin".into(), blob, len, mode: Mode::PLAIN, moved: false });
        }
        Ok(all)
    }
}

/// Returns a path as UTF-8, which JSON needs.
pub(crate) fn utf8(dir: &Path) -> Result<&str, JobError> {
    let wrong =
        || JobErrorKind::Directory.error("", format!("the path `{}` is not UTF-8", dir.display()));
    dir.to_str().ok_or_else(wrong)
}
