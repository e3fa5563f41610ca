//! What concerns a whole job.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use filch_client::JobBuilder;
use filch_types::Halt;

use super::SELDOM;
use super::at_once::AtOnce;

/// Options of a whole job. At the top of a job file, their long names are keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub(crate) struct JobOptions {
    /// Run at most so many tasks of the job at once, in the whole cluster, or on a part of its
    /// slots: 8, 50%, -1 for all but one [default: as many as there are slots]
    #[arg(short, long, alias = "max-procs", short_alias = 'P', value_name = "N")]
    #[arg(allow_negative_numbers = true)]
    pub(crate) jobs: Option<AtOnce>,
    /// End the job after so many tasks: now,fail=1 soon,fail=3 now,success=1 soon,done=50%; `soon` lets
    /// running tasks end
    #[arg(long, value_name = "WHEN")]
    pub(crate) halt: Option<Halt>,
    /// Directory for output files [default: the working directory]
    #[arg(long, value_name = "DIR", value_parser = crate::usage::path, help_heading = SELDOM)]
    pub(crate) output_dir: Option<PathBuf>,
    /// Start at most one task of the job in this time, in the whole cluster, e.g. 500ms
    #[arg(long, value_name = "TIME", value_parser = crate::usage::limit, help_heading = SELDOM)]
    pub(crate) delay: Option<Duration>,
    /// Name of the job for display
    #[arg(long, help_heading = SELDOM)]
    name: Option<String>,
    /// Priority; jobs with a higher one run first [default: 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true, help_heading = SELDOM)]
    priority: Option<i16>,
    /// Number of copies until the job is accepted [default: 3, or as many as there are nodes]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=8), help_heading = SELDOM)]
    copies: Option<u8>,
}

impl JobOptions {
    /// Sets the options that were given, for a cluster with so many slots.
    pub(crate) fn write(&self, mut job: JobBuilder, slots: u32) -> JobBuilder {
        job = self.output_dir.iter().fold(job, JobBuilder::deliver_to);
        job = self.name.iter().fold(job, JobBuilder::name);
        job = self.copies.into_iter().fold(job, JobBuilder::copies);
        job.whole(|spec| spec.priority = self.priority.unwrap_or(spec.priority)).limits(|limits| {
            limits.at_once = self.jobs.map_or(limits.at_once, |jobs| jobs.of(slots));
            limits.halt = self.halt.or(limits.halt);
            let ms = |delay: Duration| u32::try_from(delay.as_millis()).unwrap_or(u32::MAX);
            limits.delay_ms = self.delay.map_or(limits.delay_ms, ms);
        })
    }
}
