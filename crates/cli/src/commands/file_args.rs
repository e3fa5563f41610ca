//! Options for files besides `-i` and `-o`: those that go along by themselves, and the ones that GNU
//! parallel has.

use clap::Args;
use filch_client::{JobBuilder, Plan};
use filch_types::template::Template;
use filch_types::text;

use super::shell_context;
use crate::context::Context;
use crate::error::Error;
use crate::options::TaskOptions;
use crate::plan::Names;
use crate::render::words;

/// Size of the files that go along without being asked for.
const MOST: u64 = 4 << 30;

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

    /// Says how many files go along, what is too large for that, which old ones stay, and which values are read as code.
    /// Refuses too many that nobody asked for.
    pub(crate) fn check(&self, cx: &Context, steps: &[Plan]) -> Result<(), Error> {
        steps.iter().try_for_each(shell_context::check_values)?;
        if let Some(warning) = steps.iter().find_map(shell_context::value_as_code) {
            cx.warn(warning);
        }
        for old in steps.iter().filter_map(Plan::may_stay) {
            cx.say(format_args!(
                "filch: `{old}` is here already: files that are not made again stay beside the new ones"
            ));
        }
        if let Some((first, count)) = steps.iter().find_map(Plan::left_out) {
            let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            cx.say(format_args!(
                "filch: taken for old results, and not sent with their directory: `{first}`{more}; name your own files as inputs"
            ));
        }
        for pattern in steps.iter().filter_map(Plan::matches_inputs) {
            cx.say(format_args!(
                "filch: `{pattern}` matches files that go along: they count as results, also if no task makes them again; if they are old ones, remove them, or give their directory to -o"
            ));
        }
        for value in steps.iter().filter_map(Plan::value_among_outputs) {
            cx.say(format_args!(
                "filch: `{value}` gets a task, though it is where the outputs go; if it is an old result, remove it, or choose values that leave it out"
            ));
        }
        if let Some((path, why)) = steps.iter().find_map(Plan::unreadable) {
            cx.warn(format_args!("filch: the tasks do not have `{path}`: it {why}"));
        }
        let sum = |(files, bytes), (f, b)| (files + f, bytes + b);
        let (files, bytes) = steps.iter().map(Plan::named_files).fold((0, 0), sum);
        let too_large = steps.iter().flat_map(Plan::too_large);
        let too_large: Vec<String> = too_large.take(4).map(|dir| format!("`{dir}`")).collect();
        if !too_large.is_empty() {
            cx.warn(format_args!(
                "filch: the tasks do not have {}: too large to go along unasked, or with something that cannot be sent; -i sends it, --here runs the tasks in this directory if all nodes share it",
                too_large.join(", ")
            ));
        }
        let what = format!("{} ({})", words::count(files, "file"), words::bytes(bytes));
        if bytes > MOST {
            return Err(Error::usage(
                format!("the command names {what}, which would go along"),
                "nothing was sent; say -i {} if the tasks need them, --no-files if not, or --here if all nodes share this directory",
            ));
        }
        if files > 0 {
            cx.say(format_args!("filch: {what} go{} along", if files == 1 { "es" } else { "" }));
        }
        Ok(())
    }
}
