//! A job that is checked as a whole. Each of its steps comes from a [`JobBuilder`], and can wait for earlier ones
//! and get their output files.

use std::path::Path;
use std::sync::Arc;

use filch_types::manifest::JobLimits;
use filch_types::{JobSpec, codec, limits};

use super::outputs::Outputs;
use super::plan::Plan;
use super::{JobBuilder, JobError, JobErrorKind};

/// A job of one or more steps that was checked as a whole.
#[derive(Debug)]
pub struct StepsPlan {
    pub(super) steps: Vec<Plan>,
    /// Steps whose files come back only because an earlier run has left some here, each with one of these.
    pub renewed: Vec<(String, String)>,
}

impl From<Plan> for StepsPlan {
    fn from(plan: Plan) -> Self {
        Self { steps: vec![plan], renewed: Vec::new() }
    }
}

impl StepsPlan {
    /// Checks all steps with their tasks. What concerns the whole job (its name, priority, copies,
    /// directory for output files) is taken from the first step. Sends nothing.
    pub fn new(jobs: Vec<JobBuilder>) -> Result<Self, JobError> {
        let (mut steps, mut made) = (Vec::<Plan>::new(), Outputs::default());
        let mut spec = jobs.first().map(|job| job.settings.spec.clone()).unwrap_or_default();
        for (n, job) in jobs.into_iter().enumerate() {
            let plan = Plan::parse(job, &steps).map_err(|e| e.of_step(n))?;
            let total = u64::from(spec.total()) + u64::from(plan.count());
            if total > u64::from(limits::MAX_TASKS) {
                return Err(JobError::too_many(total).of_step(n));
            }
            spec.steps.push(plan.step.clone());
            finish(&mut spec).and_then(|()| made.add(&plan)).map_err(|e| e.of_step(n))?;
            steps.push(plan);
        }
        made.check(&steps)?;
        let names: Vec<String> = spec.steps.iter().map(|step| step.name.clone()).collect();
        let (made, mut renewed) = (Arc::new(made), Vec::new());
        for (n, plan) in steps.iter_mut().enumerate() {
            plan.made = made.clone();
            plan.find_inputs(&names).map_err(|e| e.of_step(n))?;
            let mut needs = spec.steps.iter().flat_map(|step| &step.needs);
            let is_needed = needs.any(|need| need.files && usize::from(need.step) == n);
            let old =
                if is_needed && plan.settings.keep.is_none() { plan.old_output()? } else { None };
            plan.step.internal = !plan.settings.keep.unwrap_or(!is_needed || old.is_some());
            renewed.extend(old.map(|path| (plan.step.name.clone(), path)));
        }
        Ok(Self { steps, renewed })
    }

    /// Returns the steps with their tasks.
    pub fn steps(&self) -> &[Plan] {
        &self.steps
    }

    /// Returns the steps, to give them further variables with [`Plan::env`].
    pub fn steps_mut(&mut self) -> &mut [Plan] {
        &mut self.steps
    }

    /// Returns the directory for output files.
    pub fn output_dir(&self) -> Option<&Path> {
        self.steps.first().and_then(|plan| plan.settings.deliver_to.as_deref())
    }

    /// Returns the number of different input files of each step, together.
    pub fn input_files(&self) -> usize {
        self.steps.iter().map(|plan| plan.files.paths().len()).sum()
    }
}

/// Tidies a job and checks the limits of a manifest. Leaves some room for additions by the node.
pub(super) fn finish(spec: &mut JobSpec) -> Result<(), JobError> {
    spec.limits.take_if(|limits| *limits == JobLimits::default());
    spec.sources = crate::data::sources(std::mem::take(&mut spec.sources));
    spec.check()?;
    if codec::encode(spec, limits::MAX_MANIFEST - 2048).is_ok() {
        return Ok(());
    }
    let most = limits::MAX_MANIFEST / 1024;
    let why = format!(
        "the job's description is longer than {most} KiB: put what is long into a file that goes along"
    );
    Err(JobErrorKind::TooLong.error("", why))
}
