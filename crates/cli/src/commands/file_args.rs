//! Options for files besides `-i` and `-o`: those that go along by themselves, and the ones that GNU
//! parallel has.

use clap::Args;
use filch_client::JobBuilder;
use filch_types::template::Template;
use filch_types::text;

use super::shell_context;
use crate::error::Error;
use crate::options::TaskOptions;
use crate::plan::Names;

#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
#[command(next_help_heading = "Files")]
pub(crate) struct FileArgs {
    /// Bring back every file that a task makes or changes, and remove those that it removes: as if
    /// it had run here
    #[arg(long)]
    pub(crate) collect: bool,
    /// Send no files but those of -i. Otherwise files and directories go along if the command or a
    /// value names them by a relative path
    #[arg(long)]
    no_files: bool,
    /// Run the tasks in this directory, which all nodes share, with this environment, and copy no
    /// files: as GNU parallel does
    #[arg(long, conflicts_with_all = ["inputs", "outputs", "collect", "workdir", "output_dir"])]
    pub(crate) here: bool,
    /// Run the tasks in this directory of their node; it may have placeholders
    #[arg(long, visible_alias = "wd", value_name = "DIR")]
    pub(crate) workdir: Option<String>,
    /// As -i, for users of GNU parallel [repeatable]
    #[arg(long, aliases = ["tf", "basefile", "bf"], value_name = "FILE")]
    transferfile: Vec<String>,
    /// As -i {}, for users of GNU parallel
    #[arg(long, hide = true)]
    transfer: bool,
    /// As -o, for users of GNU parallel [repeatable]
    #[arg(long = "return", value_name = "FILE")]
    returned: Vec<String>,
    /// As -i {} -o FILE, for users of GNU parallel [repeatable]
    #[arg(long, value_name = "FILE")]
    trc: Vec<String>,
}

impl FileArgs {
    /// Adds the inputs and outputs that these options name.
    pub(crate) fn add_to(&self, mut options: TaskOptions) -> TaskOptions {
        let value = (self.transfer || !self.trc.is_empty()).then(|| "{}".to_owned());
        options.inputs.extend(self.transferfile.iter().cloned().chain(value));
        let all = self.collect.then(|| "+".to_owned());
        options.outputs.extend(self.returned.iter().chain(&self.trc).cloned().chain(all));
        options
    }

    /// Returns true if each task has a directory of its own.
    pub(crate) fn is_apart(&self) -> bool {
        !self.here && self.workdir.as_deref().is_none_or(|dir| dir == "...")
    }

    /// Refuses files for tasks that start elsewhere than these are. `options` have all of them.
    pub(crate) fn check_place(&self, options: &TaskOptions) -> Result<(), Error> {
        if self.is_apart() || options.inputs.is_empty() && options.outputs.is_empty() {
            return Ok(());
        }
        Err(Error::usage(
            "inputs and outputs are in a directory that each task has for itself, and with --here or --wd it starts in another one",
            "leave that option out; a line of shell can `cd`, and $FILCH_DIR is the task's directory",
        ))
    }

    /// Lets the tasks start in their directory, or lets files go along to their own one.
    pub(crate) fn write(
        &self,
        job: JobBuilder,
        names: Option<&Names>,
    ) -> Result<JobBuilder, Error> {
        // Nothing takes permissions away later, as when files come back.
        let umask = (!self.is_apart()).then(filch_client::umask);
        let job = job.each(|step| step.launch.umask = umask);
        if self.here {
            let dir = std::env::current_dir()?;
            let token = super::here::mark(&dir)?;
            let [dir, token] = [&dir, &token].map(|path| text::from_path(path).into_owned());
            let mut env = shell_context::environment(true);
            let zone = super::here::zone().filter(|_| std::env::var_os("TZ").is_none());
            env.extend(zone.map(|zone| ("TZ".to_owned(), zone)));
            return Ok(shell_context::set(job, env).each(|step| {
                step.launch.workdir = vec![Template::literal(dir)];
                step.launch.shared_by = Some(token);
            }));
        }
        Ok(match self.workdir.as_ref().filter(|_| !self.is_apart()) {
            Some(dir) => job.workdir(names.map_or(Ok(dir.clone()), |names| names.resolve(dir))?),
            None if self.no_files => job,
            None => job.named_files(),
        })
    }
}
