//! Makes a job from a plan and the contents of its files.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use filch_api::{IngestedFile, StoredBlob};
use filch_types::items::{Item, Reader, Writer};
use filch_types::manifest::{InFile, JobSpec, Program, Stdin as Read};
use filch_types::{Mode, paths, text};

use super::JobError;
use super::plan::{Plan, list_of};
use super::sharing::Sharing;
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

impl Plan {
    /// Reads the input files into the store of the node, if that sees the same directories. Calls `read`
    /// with the number of files so far.
    pub(super) async fn read(
        &self,
        client: &Client,
        read: &mut (dyn FnMut(u64) + Send),
    ) -> Result<(Vec<IngestedFile>, StoredInput), ClientError> {
        let files = self.files.paths();
        let here = if files.is_empty() { PathBuf::new() } else { crate::working_dir()? };
        let paths = files.iter().map(|p| here.join(text::to_path(p)));
        let paths: Vec<String> = paths.map(|p| text::from_path(&p).into_owned()).collect();
        let deliver_to = self.deliver_to()?;
        let dirs = paths.iter().filter_map(|path| Path::new(path).parent());
        client.check_directories(deliver_to.iter().map(Path::new).chain(dirs)).await?;
        let stale = self.stale(self.files.paths())?;
        let without: Vec<String> = stale.iter().map(|p| text::from_path(p).into_owned()).collect();
        let mut files = Vec::with_capacity(paths.len());
        let mut stream = client.ingest(&paths).without(&without);
        while let Some(file) = stream.next().await? {
            files.push(file);
            read(files.len() as u64);
        }
        Ok((files, StoredInput::Files { paths, without }))
    }

    /// Returns the absolute path of the directory for output files, if there are any.
    pub(super) fn deliver_to(&self) -> Result<Option<String>, ClientError> {
        Ok(match &self.deliver_to {
            Some(dir) if !self.step.outputs.is_empty() => {
                Some(utf8(crate::working_dir()?.join(dir).components().collect())?)
            }
            _ => None,
        })
    }

    /// Adds the contents of the files, which are in the order of `self.files.paths()`. The list
    /// must be uploaded before.
    pub(super) fn spec(
        mut self,
        files: &[IngestedFile],
    ) -> Result<(JobSpec, Option<Bytes>), JobError> {
        let mut bytes = files.iter().fold(0u64, |n, f| n.saturating_add(f.len));
        bytes = self.data.0.iter().fold(bytes, |n, file| n.saturating_add(file.len));
        let mut blobs = u32::try_from(files.len() + self.data.0.len()).unwrap_or(u32::MAX);
        if matches!(self.step.program, Program::Command { .. } | Program::Shell { .. }) {
            let stdin = &mut self.step.launch.stdin;
            *stdin = match self.stdin {
                Stdin::Empty => Read::Empty,
                Stdin::Unreadable => Read::Unreadable,
                Stdin::Blob(blob) => {
                    bytes = bytes.saturating_add(blob.len);
                    blobs = blobs.saturating_add(1);
                    Read::Input
                }
            };
            if !self.pieces.is_empty() {
                bytes = self.pieces.iter().fold(bytes, |n, piece| n.saturating_add(piece.len));
                blobs = blobs.saturating_add(u32::try_from(self.pieces.len()).unwrap_or(u32::MAX));
                *stdin = Read::Input;
            }
        }
        if !self.own_inputs() {
            self.step.inputs = self.in_files(files, 0, &[])?;
        }
        if self.own_inputs() {
            let list = self.pack(files)?;
            (self.tasks, self.list) = (list_of(&list), Some(list));
        }
        if let Some(list) = &self.list {
            bytes = bytes.saturating_add(list.bytes().len() as u64);
            blobs = blobs.saturating_add(1);
        }
        self.step.tasks = self.tasks.clone();
        let limits = self.limits();
        let spec = JobSpec {
            name: self.name,
            account: crate::account(false),
            program: String::new(),
            priority: self.priority,
            attended: self.attended,
            steps: vec![self.step],
            closure_bytes: bytes,
            closure_blobs: blobs,
            after: vec![],
            after_any: false,
            limits,
            data: None,
            sources: crate::data::sources(self.data.1),
        };
        spec.check()?;
        Ok((spec, self.list.map(|list| list.bytes().clone())))
    }

    /// Returns the packed list of tasks that have inputs of their own, and notes which of them share large ones.
    fn pack(&mut self, files: &[IngestedFile]) -> Result<Reader<Bytes>, JobError> {
        let (mut writer, mut shared) = (Writer::default(), Sharing::default());
        if let Some(list) = &self.list {
            let named = list.names().and_then(|names| writer.name(&names));
            named.map_err(|e| JobError::List(e.to_string()))?;
        }
        self.walk(&mut |plan, task, values| {
            let inputs = plan.in_files(files, task, values)?;
            shared.add(&inputs);
            let number = Some(plan.number(task)).filter(|n| *n != task);
            let item = Item { values: values.to_vec(), inputs, number, ..Item::default() };
            writer.push(&item).map_err(|e| JobError::List(e.to_string()))?;
            Ok(true)
        })?;
        self.step.shared_inputs = shared.end();
        Reader::new(writer.finish().into()).map_err(|e| JobError::List(e.to_string()))
    }

    fn in_files(
        &self,
        files: &[IngestedFile],
        task: u32,
        values: &[String],
    ) -> Result<Vec<InFile>, JobError> {
        // The file for standard input comes last.
        let shared = match self.stdin {
            Stdin::Blob(blob) => Some(blob),
            _ => None,
        };
        let stdin =
            self.pieces.get(task as usize).copied().or(shared).map(|StoredBlob { blob, len }| {
                Ok(InFile { path: "stdin".into(), blob, len, mode: Mode::PLAIN, moved: false })
            });
        let mut places: Vec<String> = Vec::new();
        if !self.implicit.is_off() {
            places.extend(self.inputs_of(task, values).filter_map(|(_, place)| place.ok()));
            places.extend(self.written(task, values, &places, !self.own_inputs()));
        }
        let values_here = if self.implicit.varies { values } else { &[] };
        let named = self.implicit.files((values_here, self.number(task)), &places, &self.files);
        self.inputs_of(task, values)
            .chain(named.into_iter().map(|(from, place)| (from, Ok(place))))
            .map(|(from, place)| {
                let bad = |why: &str| JobError::Input {
                    task: Some(task),
                    path: from.clone(),
                    why: why.to_owned(),
                };
                let number = self.files.get(&from).ok_or_else(|| bad("was not read"))?;
                let file = files.get(number as usize).ok_or_else(|| bad("was not read"))?;
                let mut path = place.map_err(|why| bad(&why))?;
                let same = |there: &str| there == path;
                let from_here = |here: PathBuf| here.join(&path) == Path::new(&from);
                let moved = !(same(from.trim_end_matches('/'))
                    || paths::place(&from).is_ok_and(|(there, _)| same(&there))
                    || from.starts_with('/') && crate::working_dir().is_ok_and(from_here));
                path.push_str(if self.files.is_directory(&from) { "/" } else { "" });
                Ok(InFile { path, blob: file.blob, len: file.len, mode: file.mode, moved })
            })
            .chain(self.data.0.iter().cloned().map(Ok))
            .chain(stdin)
            .collect()
    }
}

/// Returns a path as UTF-8, which JSON needs.
fn utf8(path: PathBuf) -> Result<String, JobError> {
    path.into_os_string().into_string().map_err(|p| JobError::NotUtf8(Path::new(&p).to_owned()))
}
