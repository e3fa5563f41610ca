//! Jobs of several steps. Each step is a [`JobBuilder`]; a step can wait for earlier ones and get
//! their output files.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use filch_api::SubmitRequest;
use filch_types::manifest::{Edge, EdgeKind, MAIN};
use filch_types::{JobSpec, OutputKind, limits};

use super::declared_outputs::Made;
use super::earlier::Earlier;
use super::implicit_inputs::Steps;
use super::outputs::{Collision, Outputs};
use super::plan::Plan;
use super::{JobBuilder, JobError, Prepared, Tasks};
use crate::submit::{StoredInput, Submit};
use crate::{Client, ClientError, Values};

/// A step that another one waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Need {
    /// Index of the step, which must be an earlier one.
    pub step: usize,
    /// True if each task waits only for the task with the same number, false if it waits for all.
    /// Both steps then have the same number of tasks.
    pub each: bool,
    /// True if the tasks get the output files of those that they wait for, under the same paths.
    pub files: bool,
}

/// A step of a job.
#[derive(Clone, Debug, Default)]
pub struct Step {
    /// Name of the step, unique in the job.
    pub name: String,
    /// Steps that it waits for.
    pub needs: Vec<Need>,
    /// True if its output files are only for later steps and stay on the nodes.
    pub internal: bool,
    /// True if they come back all the same when a file of an earlier run is where one of them would
    /// be: old files must not lie beside new results.
    pub renews: bool,
    /// Tasks of steps with a higher priority start first.
    pub priority: i16,
}

/// Reason why a job of several steps is invalid.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StepsError {
    /// A step is invalid.
    #[error("{error}")]
    Step {
        /// Index of the step.
        step: usize,
        /// The reason.
        error: JobError,
    },
    /// Two steps would write the same file.
    #[error("{} would both write `{path}`", if a == b { "two of its tasks" } else { "two tasks" })]
    SameOutput {
        /// Index of one step.
        a: usize,
        /// Index of the other step.
        b: usize,
        /// Path of the file.
        path: String,
    },
    /// A step names a file of another one that it does not need.
    #[error("`{path}` comes from a step that this one does not need")]
    NotNeeded {
        /// Index of the step.
        step: usize,
        /// Index of the step that makes the file.
        maker: usize,
        /// Path of the file.
        path: String,
    },
    /// The job as a whole is invalid.
    #[error(transparent)]
    Whole(#[from] JobError),
}

/// A job of several steps that was checked as a whole.
#[derive(Debug)]
pub struct StepsPlan {
    steps: Vec<(Step, Plan)>,
    renewed: Vec<(String, String)>,
}

impl JobBuilder {
    /// Gives the job the same tasks and values as another one.
    pub fn tasks_of(mut self, other: &JobBuilder) -> Self {
        self.tasks = other.tasks.clone();
        self
    }
    /// Returns the number of tasks.
    pub fn count(&self) -> u32 {
        match &self.tasks {
            Tasks::Plain(tasks) => tasks.count(),
            Tasks::Rows(rows) => rows.count(),
        }
    }
}

/// A job of one step.
impl From<Plan> for StepsPlan {
    fn from(plan: Plan) -> Self {
        let step = Step { name: MAIN.into(), ..Step::default() };
        Self { steps: vec![(step, plan)], renewed: Vec::new() }
    }
}

impl StepsPlan {
    /// Checks all steps with their tasks. What concerns the whole job (its name, priority, copies,
    /// directory for output files) is taken from the first step. Sends nothing.
    pub fn new(steps: Vec<(Step, JobBuilder)>) -> Result<Self, StepsError> {
        let mut planned: Vec<(Step, Plan)> = Vec::with_capacity(steps.len());
        let mut named = Vec::with_capacity(steps.len());
        for (n, (step, mut job)) in steps.into_iter().enumerate() {
            job.earlier = Earlier::of(&planned, &step.needs);
            named.push(std::mem::take(&mut job.names_files));
            let plan = job.plan().map_err(|error| StepsError::Step { step: n, error })?;
            planned.push((step, plan));
        }
        let total = planned.iter().map(|(_, plan)| u64::from(plan.count())).sum();
        if total > u64::from(limits::MAX_TASKS) {
            return Err(JobError::TooMany(total).into());
        }
        let mut plan = Self { steps: planned, renewed: Vec::new() };
        plan.check_outputs()?;
        if named.contains(&true) {
            plan.go_along(&named)?;
        }
        plan.renew()?;
        Ok(plan)
    }

    /// Brings the files of steps back that an earlier run has left here.
    fn renew(&mut self) -> Result<(), StepsError> {
        for (n, (step, plan)) in self.steps.iter_mut().enumerate() {
            if !(step.internal && step.renews) {
                continue;
            }
            let old = plan.old_output().map_err(|error| StepsError::Step { step: n, error })?;
            if let Some(path) = old {
                step.internal = false;
                self.renewed.push((step.name.clone(), path));
            }
        }
        Ok(())
    }

    /// Returns the steps whose files come back only because an earlier run has left some here, each with
    /// one of these.
    pub fn renewed(&self) -> &[(String, String)] {
        &self.renewed
    }

    /// Lets files go along that the tasks of these steps name, except those that steps make.
    fn go_along(&mut self, named: &[bool]) -> Result<(), StepsError> {
        let mut made = Made::default();
        self.steps.iter().try_for_each(|(_, plan)| made.add(plan))?;
        let made = Arc::new(made);
        let steps = self.steps.iter_mut().zip(named).enumerate();
        for (n, ((step, plan), _)) in steps.filter(|(_, (_, named))| **named) {
            let known: Vec<usize> = step.needs.iter().map(|need| need.step).collect();
            for path in plan.named_paths() {
                if let Some(maker) = made.maker(&path, n, &known) {
                    return Err(StepsError::NotNeeded { step: n, maker, path });
                }
            }
            let is_fed = step.needs.iter().any(|need| need.files);
            let steps = Steps { made: made.clone(), number: n, is_fed };
            plan.name_files(steps).map_err(|error| StepsError::Step { step: n, error })?;
        }
        Ok(())
    }

    /// Returns the steps with their tasks.
    pub fn steps(&self) -> impl Iterator<Item = (&Step, &Plan)> {
        self.steps.iter().map(|(step, plan)| (step, plan))
    }

    /// Returns the number of tasks.
    pub fn count(&self) -> u32 {
        self.steps.iter().map(|(_, plan)| plan.count()).sum()
    }

    /// Returns the directories that a task names and that stay here, because they have too many files to go
    /// along unasked.
    pub fn too_large(&self) -> impl Iterator<Item = &str> {
        self.steps.iter().flat_map(|(_, plan)| plan.too_large())
    }

    /// Returns the number of files that go along only because tasks name them, and their size.
    pub fn named_files(&self) -> (u64, u64) {
        let all = self.steps.iter().map(|(_, plan)| plan.named_files());
        all.fold((0, 0), |(files, bytes), (f, b)| (files + f, bytes + b))
    }

    /// Returns the directory for output files.
    pub fn output_dir(&self) -> Option<&Path> {
        self.steps.first().and_then(|(_, plan)| plan.deliver_to.as_deref())
    }

    /// Returns the number of input files of all steps.
    pub fn input_files(&self) -> usize {
        self.steps.iter().map(|(_, plan)| plan.input_files()).sum()
    }

    /// Checks that no two steps write the same file. Each plan has checked its own tasks.
    fn check_outputs(&self) -> Result<(), StepsError> {
        let writing = self.steps.iter().filter(|(_, plan)| !plan.step.outputs.is_empty());
        if writing.count() < 2 {
            return Ok(());
        }
        let (mut outputs, mut first) = (Outputs::default(), Vec::new());
        let mut tasks = 0u32;
        for (_, plan) in &self.steps {
            first.push(tasks);
            let of = plan.each(&mut |task| {
                for (path, output) in task.outputs.iter().zip(&plan.step.outputs) {
                    if output.kind == OutputKind::Path {
                        outputs.add(tasks + task.number, path);
                    }
                }
                true
            });
            of?;
            tasks += plan.count();
        }
        let Some(collision) = outputs.check() else { return Ok(()) };
        let step = |task: u32| first.partition_point(|lo| *lo <= task).saturating_sub(1);
        let number = |task: u32| task - first.get(step(task)).copied().unwrap_or(0);
        let paths = |task: u32| -> BTreeSet<String> {
            let plan = self.steps.get(step(task)).map(|(_, plan)| plan);
            let task = plan.and_then(|plan| plan.task(number(task)).ok());
            task.into_iter().flat_map(|task| task.outputs).collect()
        };
        Err(match collision {
            Collision::Same(a, b) => {
                let path = paths(a).intersection(&paths(b)).next().cloned().unwrap_or_default();
                StepsError::SameOutput { a: step(a), b: step(b), path }
            }
            Collision::IsDir(task) => {
                let path = paths(task).into_iter().find(|p| outputs.is_dir(p)).unwrap_or_default();
                let error = JobError::OutputIsDir { task: number(task), path };
                StepsError::Step { step: step(task), error }
            }
        })
    }

    /// Reads the input files into the store of the node. Calls `read` with the number of files so
    /// far.
    pub async fn prepare(
        self,
        client: &Client,
        read: &mut (dyn FnMut(u64) + Send),
    ) -> Result<Prepared, ClientError> {
        let (mut whole, mut lists, mut deliver_to): (Option<JobSpec>, _, _) = (None, vec![], None);
        let (mut done, mut copies) = (0, None);
        let priorities: Vec<i16> = self.steps.iter().map(|(step, _)| step.priority).collect();
        let read_ms = Some(crate::now_ms());
        let (absences, mut given) = (client.absences.load(Relaxed), Vec::new());
        for (step, plan) in self.steps {
            let (files, paths) = plan.read(client, &mut |n| read(done + n)).await?;
            given.push(paths);
            done += files.len() as u64;
            if !step.internal {
                deliver_to = deliver_to.or(plan.deliver_to()?);
            }
            copies = copies.or(plan.copies);
            let (mut spec, list) = plan.spec(&files)?;
            if let Some(list) = &list {
                client.put_blob(list.clone()).await?;
                given.push(StoredInput::List(list.clone()));
            }
            lists.extend(list);
            for own in &mut spec.steps {
                own.name.clone_from(&step.name);
                own.internal = step.internal;
                own.needs = step.needs.iter().map(edge).collect();
            }
            match &mut whole {
                None => whole = Some(spec),
                Some(whole) => {
                    whole.steps.append(&mut spec.steps);
                    whole.closure_bytes = whole.closure_bytes.saturating_add(spec.closure_bytes);
                    whole.closure_blobs = whole.closure_blobs.saturating_add(spec.closure_blobs);
                }
            }
        }
        let mut spec = whole.ok_or(JobError::NoCommand)?;
        if priorities.iter().any(|p| Some(p) != priorities.first()) {
            spec.limits.get_or_insert_default().priorities = priorities;
        }
        checked(&spec)?;
        let values = Values::new(&spec, lists)?;
        let (nonce, umask) = (crate::nonce()?, crate::umask());
        let real = |dir: &str| std::fs::canonicalize(dir).ok();
        let elsewhere = deliver_to.as_deref().is_some_and(|dir| real(dir) != real("."));
        let request = SubmitRequest { nonce, spec, deliver_to, umask, read_ms, elsewhere, copies };
        Ok(Prepared { submit: Submit { request, given, absences }, values })
    }
}

fn edge(need: &Need) -> Edge {
    let step = u16::try_from(need.step).unwrap_or(u16::MAX);
    let kind = if need.each { EdgeKind::Elementwise } else { EdgeKind::All };
    Edge { step, kind, files: need.files }
}

/// Checks the rules for a whole job.
fn checked(spec: &JobSpec) -> Result<(), JobError> {
    spec.check()?;
    let encoded = filch_types::codec::encode(spec, usize::MAX).map_or(usize::MAX, |b| b.len());
    if encoded > limits::MAX_MANIFEST - 2048 { Err(JobError::Description) } else { Ok(()) }
}
