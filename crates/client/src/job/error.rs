//! Errors in the description of a job.

use std::fmt::Display;

use filch_types::codec::CodecError;
use filch_types::limits;
use filch_types::manifest::ManifestError;
use filch_types::template::TemplateError;

/// Reason why a job is invalid. Its message names tasks by their number, from 0.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct JobError {
    /// What is wrong, for a caller that gives advice.
    pub kind: JobErrorKind,
    /// The word or path that is wrong; empty if there is none.
    pub about: String,
    /// Index of the step.
    pub step: usize,
    message: String,
}

/// Kind of a [`JobError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JobErrorKind {
    /// A placeholder is unknown.
    UnknownPlaceholder,
    /// A placeholder names a value that the tasks lack.
    NoValue,
    /// A placeholder names an input or output that the tasks lack.
    NoFile,
    /// The job has no command.
    NoCommand,
    /// The job has too many tasks.
    TooManyTasks,
    /// The command has too many words.
    TooManyWords,
    /// A value, or the description of the job, is too long.
    TooLong,
    /// The command names a file in the home of the user.
    Home,
    /// An input cannot be read.
    Input,
    /// A fault of a disk hides files that the command may name.
    Disk,
    /// The pattern of an input matches nothing.
    NoMatch,
    /// A pattern matches more files of the working directory than can go along one by one.
    TooManyMatches,
    /// Two inputs would have the same place in the task's directory.
    InputPlace,
    /// A step takes a file from here that another one makes.
    OfOtherStep,
    /// The path of an output cannot be used.
    Output,
    /// An existing file prevents an output.
    OutputBlocked,
    /// Two tasks of one step would write the same file.
    SameOutput,
    /// Two outputs would have the same path, or a file that of a directory.
    OutputClash,
    /// The working directory was deleted, or the path for output files is not UTF-8.
    Directory,
    /// The job breaks another rule.
    Rule,
}

impl JobErrorKind {
    /// Returns an error of this kind about a word or path.
    pub fn error(self, about: &str, message: impl Display) -> JobError {
        JobError { kind: self, about: about.to_owned(), step: 0, message: message.to_string() }
    }
}

impl JobError {
    /// Returns the error for a job of so many tasks.
    pub fn too_many(tasks: u64) -> Self {
        let message = format!("{tasks} tasks; a job has at most {}", limits::MAX_TASKS);
        JobErrorKind::TooManyTasks.error("", message)
    }

    /// Returns the error for a placeholder that has no meaning in a text. `place` is where that stands.
    pub fn misplaced(placeholder: &str, place: &str, text: &str, why: &str) -> Self {
        let message = format!("`{placeholder}` cannot be used in {place} `{text}`: {why}");
        JobErrorKind::Rule.error(text, message)
    }

    pub(super) fn of_step(self, step: usize) -> Self {
        Self { step, ..self }
    }
}

impl From<TemplateError> for JobError {
    fn from(error: TemplateError) -> Self {
        let (kind, about) = match &error {
            TemplateError::Unknown { text, .. } => (JobErrorKind::UnknownPlaceholder, &**text),
            TemplateError::Missing { name, .. } if name == "in" || name == "out" => {
                (JobErrorKind::NoFile, "")
            }
            TemplateError::Missing { .. } => (JobErrorKind::NoValue, ""),
            TemplateError::TooLong => (JobErrorKind::TooLong, ""),
        };
        kind.error(about, &error)
    }
}

impl From<ManifestError> for JobError {
    fn from(error: ManifestError) -> Self {
        // Users do not know the word.
        let why = error.to_string().replace("manifest: ", "");
        JobErrorKind::Rule.error("", format!("this job is not possible: {why}"))
    }
}

impl From<CodecError> for JobError {
    fn from(error: CodecError) -> Self {
        JobErrorKind::Rule.error("", format!("the values do not fit a list: {error}"))
    }
}
