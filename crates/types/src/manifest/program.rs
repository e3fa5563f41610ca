//! The program of a step, and the way in which it is started.

use serde::{Deserialize, Serialize};

use super::Stdin;
use crate::mode::Mode;
use crate::template::{Context, Part, Template};
use crate::{paths, shell};

/// The program of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Program {
    /// A program of the host, run without a shell.
    Command {
        /// The program and its arguments.
        argv: Vec<Template>,
    },
    /// A line for a shell of the host.
    Shell {
        /// Name of the shell, which understands `-c` and the quotes of `sh`.
        shell: String,
        /// The line. Each value is one word outside of quotes and text within them. If the line is empty, the
        /// values of each task are its line.
        line: Template,
    },
    /// A program of the host that starts once and then gets one task after another
    /// (`docs/workers.md`).
    Worker {
        /// Program and arguments. They are the same for all tasks, so they have no placeholders.
        argv: Vec<String>,
        /// Arguments of each task.
        #[serde(default)]
        args: Vec<Template>,
    },
    /// A Rust function that nodes have.
    #[serde(alias = "handler")] // Older nodes say this.
    Function {
        /// Name of the function.
        name: String,
        /// Arguments of the function.
        #[serde(default)]
        args: Vec<Template>,
    },
    /// A Rust function whose work can be split while it runs.
    Divisible {
        /// Name of the function.
        name: String,
        /// Arguments of the function.
        #[serde(default)]
        args: Vec<Template>,
        /// The way to join each number of the tallies, 1 to 16 of them. A client may omit it if the
        /// node that receives the job offers the function.
        #[serde(default)]
        reduce: Vec<Reduce>,
    },
}

/// A way to join one number of the tallies of a divided task. Each way is associative and
/// commutative, and no work is counted twice, so the order in which parts end does not matter.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Reduce {
    /// The sum of all, at most `u64::MAX`.
    Sum,
    /// The largest one.
    Max,
    /// The smallest one.
    Min,
}

impl Reduce {
    /// Returns the value for no tallies.
    pub const fn identity(self) -> u64 {
        match self {
            Reduce::Sum | Reduce::Max => 0,
            Reduce::Min => u64::MAX,
        }
    }
    /// Joins two values.
    pub fn join(self, a: u64, b: u64) -> u64 {
        match self {
            Reduce::Sum => a.saturating_add(b),
            Reduce::Max => a.max(b),
            Reduce::Min => a.min(b),
        }
    }
}

/// Beginning of the capability of a function, before its name. Older nodes of a cluster know a function by this word.
pub const FUNCTION: &str = "handler:";

impl Program {
    /// Returns the texts that are expanded for each task.
    pub fn args(&self) -> &[Template] {
        match self {
            Program::Command { argv: args }
            | Program::Worker { args, .. }
            | Program::Function { args, .. }
            | Program::Divisible { args, .. } => args,
            Program::Shell { line, .. } => std::slice::from_ref(line),
        }
    }
    /// Returns the texts that are expanded for each task, to change them.
    pub fn args_mut(&mut self) -> &mut [Template] {
        match self {
            Program::Command { argv: args }
            | Program::Worker { args, .. }
            | Program::Function { args, .. }
            | Program::Divisible { args, .. } => args,
            Program::Shell { line, .. } => std::slice::from_mut(line),
        }
    }
    /// Returns true for a command or a line of shell, which start anew for each task.
    pub fn is_command(&self) -> bool {
        matches!(self, Program::Command { .. } | Program::Shell { .. })
    }
    /// Returns the capability that a node needs to run it.
    pub fn capability(&self) -> String {
        match self {
            Program::Command { .. } | Program::Shell { .. } | Program::Worker { .. } => {
                "command".to_owned()
            }
            Program::Function { name, .. } => format!("{FUNCTION}{name}"),
            Program::Divisible { name, .. } => format!("divisible:{name}"),
        }
    }
    /// Returns the arguments for one task as people read them: program and arguments of a command, otherwise
    /// those that the worker or function gets.
    pub fn argv(&self, cx: &Context<'_>) -> Vec<String> {
        let mut argv = Vec::with_capacity(self.args().len() + 2);
        match self {
            Program::Shell { shell: name, line } => {
                argv.extend([name.clone(), "-c".to_owned(), shell::expand(line, cx)]);
            }
            _ => self.args().iter().for_each(|arg| arg.push_words(cx, &mut argv)),
        }
        if let (Program::Command { argv: templates }, Some(program)) = (self, argv.first_mut())
            && templates.first().is_some_and(Template::is_file)
        {
            *program = paths::as_program(program);
        }
        argv
    }
    /// Returns the arguments for one task as a node starts them, and the variables with values that a line of
    /// shell needs.
    pub fn start(&self, cx: &Context<'_>) -> (Vec<String>, Vec<(String, String)>) {
        let Program::Shell { shell: name, line } = self else { return (self.argv(cx), Vec::new()) };
        let (line, variables) = shell::runnable(line, cx);
        (vec![name.clone(), "-c".to_owned(), line], variables)
    }
    /// Returns the program as people write it, with its placeholders.
    pub fn line(&self) -> Template {
        let named = |name: &str, args: &[Template]| {
            let name = std::iter::once(Template::literal(name));
            shell::line(&name.chain(args.iter().cloned()).collect::<Vec<_>>())
        };
        match self {
            Program::Command { argv } => shell::line(argv),
            Program::Shell { line, .. } => line.clone(),
            Program::Worker { argv, args } => match argv.as_slice() {
                // A word behind a line of code names it, as for a shell.
                [_, .., option, _, name] if option == "-c" => named(name, args),
                [_, option, line] if option == "-c" => named(line, args),
                _ => named(&argv.join(" "), args),
            },
            Program::Function { name, args } | Program::Divisible { name, args, .. } => {
                named(&format!("function:{name}"), args)
            }
        }
    }
}

/// How the program of a step starts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(utoipa::ToSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Launch {
    /// Standard input of a command.
    pub stdin: Stdin,
    /// Directory in which it starts, unless that is the task's own: paths that follow each other, of which an
    /// absolute one begins anew. A relative directory is made in the task's own one.
    #[cfg_attr(feature = "schema", schema(value_type = Vec<String>))]
    pub workdir: Vec<Template>,
    /// File that must be in that directory, so that nodes which do not share it fail.
    pub shared_by: Option<String>,
    /// Niceness, from 0 to 19: other programs of the node go first.
    pub nice: u8,
    /// Permissions that new files lack, as `umask` takes them.
    pub umask: Option<Mode>,
}

impl Launch {
    /// Returns the place of the submitter's working directory in that of a task. It is empty unless the task has files from above it.
    pub fn below(&self) -> &str {
        match self.workdir.as_slice() {
            [Template(parts)] => match parts.as_slice() {
                [Part::Text(dir)] if !dir.starts_with('/') => dir,
                _ => "",
            },
            _ => "",
        }
    }

    /// Returns true if tasks may start outside of their own directory. An attempt then finds what another one has written, and changes it.
    pub fn is_in_place(&self) -> bool {
        let is_relative = |dir: &Template| matches!(dir.0.first(), Some(Part::Text(text)) if !text.starts_with('/'));
        !self.workdir.iter().all(is_relative)
    }
}
