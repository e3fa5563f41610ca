//! Declarations of what a task leaves.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::readable;
use crate::template::{Part, Template, TemplateError, is_wild};

/// Output of every task: a file, a directory or a pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// Path relative to the task's directory.
    pub path: Template,
    /// The way in which the path selects files.
    pub kind: OutputKind,
    /// True if a task may succeed without this output.
    pub optional: bool,
}

/// The way in which an output selects files in a task's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutputKind {
    /// The file or the whole directory with this path.
    Path,
    /// The contents of a directory that exists when the task starts. Several tasks may add to the
    /// same one.
    Directory,
    /// Every path that matches: `*`, `?` and `[a-z]` within a name, `**` for any number of
    /// directories.
    Pattern,
    /// Every file that the task made or changed, except hidden ones beside the inputs.
    Changed,
}

impl Output {
    /// Returns true if it stands for all files that the task changes.
    pub fn is_changes(&self) -> bool {
        self.kind == OutputKind::Changed
    }

    /// Parses `log.txt`, `results/` or `plots/*.png`. A `?` in front marks an output that may be
    /// missing. A single `+` stands for every file that the task made or changed; `+results/` also
    /// makes this directory before the task starts.
    pub fn parse(text: &str) -> Result<Self, TemplateError> {
        if let Some(dir) = text.strip_prefix('+').filter(|dir| dir.is_empty() || dir.ends_with('/'))
        {
            let path = Template::literal(format!("{dir}**"));
            return Ok(Self { path, kind: OutputKind::Changed, optional: true });
        }
        let path = text.strip_prefix('?').unwrap_or(text);
        let optional = path.len() < text.len();
        let bare = path.trim_end_matches('/');
        let template = Template::parse(bare)?;
        let wild = |part: &Part| matches!(part, Part::Text(text) if text.contains(is_wild));
        let kind = if template.0.iter().any(wild) {
            OutputKind::Pattern
        } else if bare.len() < path.len() {
            OutputKind::Directory
        } else {
            OutputKind::Path
        };
        // A pattern keeps its slash, with which it matches only directories.
        let path = if kind == OutputKind::Pattern { Template::parse(path)? } else { template };
        Ok(Self { path, kind, optional })
    }
}

impl Serialize for Output {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        readable::serialize(self, &(&self.path, self.kind, self.optional), s)
    }
}
impl<'de> Deserialize<'de> for Output {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        readable::deserialize(d, |(path, kind, optional)| Self { path, kind, optional })
    }
}

/// Writes the text that parses to this output.
impl fmt::Display for Output {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.kind == OutputKind::Changed {
            return write!(f, "+{}", self.path.to_string().trim_end_matches("**"));
        }
        let optional = if self.optional { "?" } else { "" };
        let end = if self.kind == OutputKind::Directory { "/" } else { "" };
        write!(f, "{optional}{}{end}", self.path)
    }
}

impl FromStr for Output {
    type Err = TemplateError;
    fn from_str(text: &str) -> Result<Self, TemplateError> {
        Self::parse(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_people_write() {
        for (text, path, kind, optional) in [
            ("log.txt", "log.txt", OutputKind::Path, false),
            ("?log.txt", "log.txt", OutputKind::Path, true),
            ("results/", "results", OutputKind::Directory, false),
            ("?{}/{/.}/", "{}/{/.}", OutputKind::Directory, true),
            ("plots/*.png", "plots/*.png", OutputKind::Pattern, false),
            ("./?.txt", "./?.txt", OutputKind::Pattern, false),
            ("run*/", "run*/", OutputKind::Pattern, false),
            ("", "", OutputKind::Path, false),
            ("+", "**", OutputKind::Changed, true),
            ("+a/b/", "a/b/**", OutputKind::Changed, true),
            ("+a", "+a", OutputKind::Path, false),
        ] {
            let path = Template::parse(path).unwrap();
            let output = Output { path, kind, optional };
            assert_eq!(output.to_string(), text);
            assert_eq!(Output::parse(text), Ok(output), "{text}");
        }
    }
}
