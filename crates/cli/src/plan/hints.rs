//! Hints for invalid jobs, in terms of the command line.

use filch_client::JobError;
use filch_types::template::{TemplateError, is_wild};

/// Returns advice for the user, if there is any.
pub(crate) fn hint(error: &JobError) -> Option<&'static str> {
    Some(match error {
        JobError::NoCommand => "say what to run, as in `filch map -i {} -- wc -l {in} ::: *.txt`",
        JobError::Template(TemplateError::Unknown { .. }) => {
            "where a brace stands for itself write two: `{{x}` gives `{x}`"
        }
        JobError::Template(TemplateError::Missing { name, .. })
            if name.chars().all(|c| c.is_ascii_digit()) =>
        {
            "where a brace stands for itself, as in a regular expression, write two: `[a-z]{{4}`"
        }
        JobError::SameOutput { .. } => {
            "put something that differs into -o: {#}, {/} or {/.}; a directory that all of them add to ends with a `/`"
        }
        JobError::OutputIsDir { .. } => "give one of the two another name in -o",
        JobError::TwiceOutput { .. } => "give every -o another name",
        JobError::InputPlace { .. } => "give one of them another name there: `-i PATH=NAME`",
        JobError::Output { .. } => {
            "outputs appear under the working directory (or --output-dir); give relative paths without `..`"
        }
        JobError::OutputBlocked { .. } => {
            "nothing was sent: files are never written through a link; take it away, or give another name or --output-dir"
        }
        JobError::Home { .. } => {
            "nothing was sent; `--env HOME` gives the tasks your home, on nodes that have it; `-i ~/FILE=FILE` sends a file into theirs"
        }
        JobError::Input { path, .. } if path.contains(is_wild) => {
            "nothing was sent; a ? in front, as in `-i '?*.bai'`, is for what may be missing"
        }
        JobError::Input { .. } => "nothing was sent; correct the path or -i",
        JobError::TooMany { .. } => "split it into several jobs",
        JobError::LongValue { .. }
        | JobError::Description
        | JobError::Template(TemplateError::TooLong) => {
            "put what is long into a file, and declare that with -i"
        }
        JobError::Retries(_) => "`filch retry JOB` runs again what failed after all of them",
        JobError::Words(_) => {
            "`:::` in front of the values makes a task of each; or put them into a file and declare that with -i"
        }
        JobError::Name(..) => "give a shorter one",
        JobError::NoFunction => "`filch nodes --this` lists those of this node",
        JobError::NoWorkingDir => "nothing was sent; go to a directory that exists: `cd ~`",
        JobError::NotUtf8(_) => "rename it, or work in another directory",
        _ => return None,
    })
}
