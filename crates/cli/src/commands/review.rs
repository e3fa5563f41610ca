//! The last look at a planned job: what is refused, and what the user hears before it is sent.

use std::collections::BTreeSet;

use filch_client::{Plan, StepsPlan};

use super::shell_context;
use crate::context::Context;
use crate::error::Error;
use crate::plan::preview;
use crate::render::words;

/// Size of the files that go along without being asked for.
const MOST: u64 = 4 << 30;

/// Reviews a job as if it were sent, and prints its commands; `is_file` is true for a job file.
pub(crate) fn dry_run(cx: &Context, plan: &StepsPlan, is_file: bool) -> Result<u8, Error> {
    Review::new(cx).check(plan.steps())?;
    preview(cx, plan, is_file)
}

/// Review of the jobs of one command. Input that arrives slowly makes many: each is checked, and
/// each kind of note is given once.
pub(crate) struct Review<'a> {
    cx: &'a Context,
    /// Kinds of notes that were given, each with its step.
    said: BTreeSet<(&'static str, usize)>,
    /// Variables that were named.
    variables: BTreeSet<String>,
}

impl<'a> Review<'a> {
    pub(crate) fn new(cx: &'a Context) -> Self {
        Self { cx, said: BTreeSet::new(), variables: BTreeSet::new() }
    }

    /// Says what goes along with the steps of a job and what does not, which old files stay, and which values are
    /// read as code. Refuses values that bash would run, and too many files that nobody asked for.
    pub(crate) fn check(&mut self, steps: &[Plan]) -> Result<(), Error> {
        steps.iter().try_for_each(shell_context::check_values)?;
        if let Some(warning) = self.first("code", steps, shell_context::value_as_code) {
            self.cx.warn(warning);
        }
        self.old_files(steps);
        self.missing_files(steps);
        self.files(steps)?;
        self.variables(steps);
        Ok(())
    }

    fn old_files(&mut self, steps: &[Plan]) {
        for old in self.each("stay", steps, Plan::may_stay) {
            self.cx.warn(format_args!(
                "filch: `{old}` is here already: files that are not made again stay beside the new ones"
            ));
        }
        for file in self.each("appended", steps, Plan::begins_anew) {
            self.cx.warn(format_args!(
                "`{file}` is an output, so `>>` begins with an empty one, which replaces yours; to add to it, name it as an input, too"
            ));
        }
        if let Some((first, count)) = self.first("left out", steps, Plan::left_out) {
            let more = if count > 1 { format!(" and {} more", count - 1) } else { String::new() };
            self.cx.say(format_args!(
                "filch: taken for old results, and not sent: `{first}`{more}; name your own files as inputs"
            ));
        }
        for pattern in self.each("pattern", steps, Plan::matches_inputs) {
            self.cx.say(format_args!(
                "filch: `{pattern}` matches files that go along: they count as results, also if no task makes them again; if they are old ones, remove them, or give their directory to -o"
            ));
        }
        for dir in self.each("empty", steps, Plan::begins_empty) {
            self.cx.say(format_args!(
                "filch: `{dir}/` is an output, so its old files stay here; if the tasks read them, name it as an input, too"
            ));
        }
        for file in self.each("word", steps, Plan::word_among_outputs) {
            self.cx.say(format_args!(
                "filch: `{file}` goes along, though it is where the outputs go; name it as an input if it is one, or as an output if it is an old result"
            ));
        }
        for value in self.each("value", steps, Plan::value_among_outputs) {
            self.cx.say(format_args!(
                "filch: `{value}` gets a task, though it is where the outputs go; if it is an old result, remove it, or choose values that leave it out"
            ));
        }
    }

    fn missing_files(&mut self, steps: &[Plan]) {
        if let Some((path, why)) = self.first("unreadable", steps, Plan::unreadable) {
            self.cx.warn(format_args!("filch: the tasks do not have `{path}`: it {why}"));
        }
        if let Some(link) = self.first("link", steps, Plan::copied_link) {
            self.cx.warn(format_args!(
                "filch: `{}` is a link to another input, but the tasks get a copy in its place; a relative link stays one if -i names a directory that has both",
                link.display()
            ));
        }
        let too_large = steps.iter().flat_map(Plan::too_large);
        let too_large: Vec<String> = too_large.take(4).map(|dir| format!("`{dir}`")).collect();
        if !too_large.is_empty() && self.said.insert(("too large", 0)) {
            self.cx.warn(format_args!(
                "filch: the tasks do not have {}: too large to go along unasked, or with something that cannot be sent; -i sends it, --here runs the tasks in this directory if all nodes share it",
                too_large.join(", ")
            ));
        }
    }

    fn files(&mut self, steps: &[Plan]) -> Result<(), Error> {
        let sum = |(files, bytes), (f, b)| (files + f, bytes + b);
        let (files, bytes) = steps.iter().map(Plan::named_files).fold((0, 0), sum);
        let what = format!("{} ({})", words::count(files, "file"), words::bytes(bytes));
        if bytes > MOST {
            return Err(Error::usage(
                format!("the command names {what}, which would go along"),
                "they were not sent; say -i {} if the tasks need them, --no-files if not, or --here if all nodes share this directory",
            ));
        }
        if files > 0 && self.said.insert(("files", 0)) {
            let ending = if files == 1 { "es" } else { "" };
            self.cx.say(format_args!("filch: {what} go{ending} along"));
        }
        Ok(())
    }

    /// Names the variables that only scripts or values ask for. One may be a password, and every member can read it.
    fn variables(&mut self, steps: &[Plan]) {
        let all = steps.iter().flat_map(Plan::script_variables);
        let new: Vec<_> = all.filter(|name| self.variables.insert((*name).clone())).collect();
        let Some(first) = new.first() else { return };
        let names: Vec<String> = new.iter().map(|name| format!("${name}")).collect();
        self.cx.warn(format_args!(
            "filch: the tasks get your {}, named by a script or a value; `env -u {first} filch …` keeps one here, and `--env {first}` says that it is meant",
            names.join(", ")
        ));
    }

    /// Returns what `find` finds in each step for which this kind of note was not given yet.
    fn each<'p, T>(
        &mut self,
        kind: &'static str,
        steps: &'p [Plan],
        find: impl Fn(&'p Plan) -> Option<T>,
    ) -> Vec<T> {
        let found = steps.iter().enumerate().filter_map(|(n, step)| Some((n, find(step)?)));
        found.filter(|(n, _)| self.said.insert((kind, *n))).map(|(_, found)| found).collect()
    }

    /// Returns the first of those.
    fn first<'p, T>(
        &mut self,
        kind: &'static str,
        steps: &'p [Plan],
        find: impl Fn(&'p Plan) -> Option<T>,
    ) -> Option<T> {
        self.each(kind, steps, find).into_iter().next()
    }
}
