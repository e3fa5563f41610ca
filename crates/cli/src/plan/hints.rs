//! Hints for invalid jobs, in terms of the command line.

use filch_client::{JobError, JobErrorKind as Kind};

/// Returns advice for the user, if there is any.
pub(crate) fn hint(error: &JobError) -> Option<&'static str> {
    Some(match error.kind {
        Kind::NoCommand => "say what to run, as in `filch map -i {} -- wc -l {in} ::: *.txt`",
        Kind::UnknownPlaceholder => "where a brace stands for itself write two: `{{x}` gives `{x}`",
        Kind::NoValue => {
            "where a brace stands for itself, as in a regular expression, write two: `[a-z]{{4}`"
        }
        Kind::SameOutput => {
            "put something that differs into -o: {#}, {/} or {/.}; a directory that all of them add to ends with a `/`"
        }
        Kind::OutputClash => "give one of the two outputs another name",
        Kind::InputPlace => "give one of them another name there: `-i PATH=NAME`",
        Kind::Output => {
            "outputs appear under the working directory (or --output-dir); give relative paths without `..`"
        }
        Kind::OutputBlocked => {
            "nothing was sent: outputs replace only plain files; take it away, or give another name or --output-dir"
        }
        Kind::Home => {
            "nothing was sent; `--env HOME` gives the tasks your home, on nodes that have it; `-i ~/FILE=FILE` sends a file into theirs"
        }
        Kind::NoMatch => {
            "nothing was sent; a ? in front, as in `-i '?*.bai'`, is for what may be missing"
        }
        Kind::TooManyMatches => {
            "nothing was sent; `-i .` sends this whole directory, hidden files too; or put them into a directory of their own"
        }
        Kind::Input => "nothing was sent; correct the path or -i",
        Kind::Disk => {
            "nothing was sent, because the tasks might lack files; check the disk or the mount, and try again"
        }
        Kind::OfOtherStep => "a step that `needs` another one has its files, without an `input`",
        Kind::TooManyTasks => "split it into several jobs",
        Kind::TooLong => "put what is long into a file, and declare that with -i",
        Kind::TooManyWords => {
            "`:::` in front of the values makes a task of each; or put them into a file and declare that with -i"
        }
        Kind::Directory => "nothing was sent; go to another directory, such as `cd ~`",
        Kind::NoFile | Kind::Rule => return None,
    })
}
