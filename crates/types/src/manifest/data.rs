//! Named data: files and directories that the cluster keeps in versions, each in a job of its own.

use serde::{Deserialize, Serialize};

use super::{JobSpec, Program, Step};
use crate::{BlobId, Output};

/// Directory of a task in which it finds named data; `FILCH_DATA` has its path.
pub const DATA_DIR: &str = ".filch-data/";

/// A version of a file or directory that jobs read by its name. The job that brings it is kept until somebody removes it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NamedData {
    /// Name of the data.
    pub name: String,
    /// Number of the version, from 1. Two nodes that bring one at the same moment may choose the same number.
    pub version: u32,
    /// Length in bytes.
    pub bytes: u64,
    /// Content of the version before, from which nodes take what has not changed.
    #[serde(default)]
    pub before: Option<BlobId>,
}

impl NamedData {
    /// Returns true if data can have this name: it means nothing in a path, a shell or `NAME@VERSION`.
    pub fn is_name(name: &str) -> bool {
        let plain = |c: char| c.is_alphanumeric() || "._-+".contains(c);
        name.starts_with(char::is_alphanumeric) && name.chars().all(plain) && name.len() <= 100
    }

    /// Returns true if a job brings nothing but these data, so that `filch data get` writes nothing else.
    pub(super) fn is_all_of(&self, job: &JobSpec) -> bool {
        let [Step { program: Program::Function { name, .. }, inputs, outputs, .. }] =
            &job.steps[..]
        else {
            return false;
        };
        let [input] = &inputs[..] else { return false };
        // Earlier programs named the input as an output, too.
        let input_again = Output::parse(&format!("?{}", input.path)).ok();
        Self::is_name(&self.name)
            && name == "noop"
            && input.path.strip_suffix('/').unwrap_or(&input.path) == self.name
            && outputs.iter().all(|output| Some(output) == input_again.as_ref())
    }
}
