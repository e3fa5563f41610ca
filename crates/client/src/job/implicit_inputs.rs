//! Files that go along because a task names them: every word of the command and every value that is the
//! relative path of a file or directory here. So a command finds them by the names that it was given. What a
//! task needs besides is declared as an input.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use filch_types::manifest::{Generator, Program, Step};
use filch_types::shell::{self, Word};
use filch_types::template::{Context, Form, Part, Template, is_wild};
use filch_types::{Output, OutputKind, paths, text};

use super::files::is_there;
use super::pattern::Listings;
use super::plan::Task;

/// Maximum number of files that a pattern stands for. If more match, their directory goes along.
const MATCHES: usize = 1000;
/// The same for a pattern that names no directory. The working directory does not go along in its place: it has `.env` and `.git`.
pub(super) const MATCHES_HERE: usize = 4000;
/// Maximum length in bytes of a word whose braces are expanded.
const NAME: usize = 256;
/// Maximum size in bytes of a script that is searched for those that it reads into itself.
const MAX_SCRIPT: u64 = 256 * 1024;
/// Maximum number of tasks of an array whose files are looked for.
const NAMED_BY_NUMBERS: u32 = 100_000;

/// Files that tasks name.
#[derive(Clone, Debug, Default)]
pub(super) struct Implicit {
    /// Sorted entries of the working directory. Most values name none of them, which is known at once.
    here: Arc<Vec<String>>,
    listings: Listings,
    variables: Arc<Variables>,
    /// The last components of the working directory, if tasks name something above it: tasks run in
    /// a directory of this path then.
    pub(super) base: Vec<String>,
    /// Files that the command itself names, for every task.
    command: Vec<Name>,
    /// Relative paths that the command reads, whether or not they are here.
    pub(super) reads: Vec<String>,
    /// Names that the command makes from values, such as `data/{}.csv`, and true for patterns, such as
    /// `reads/{}_*.gz`.
    of_values: Vec<(Template, bool)>,
    /// Inputs that the job declares by a pattern, or that may be missing.
    declared: Vec<Output>,
    /// Paths in the home of the user that the command names.
    in_home: Vec<Template>,
    /// Paths above this directory that the command names, if such files do not go along.
    left_above: Option<Vec<Template>>,
    /// True if the values are commands themselves.
    lines: bool,
    /// True if the values themselves go along.
    values: bool,
    /// True if a word of the command is a value, not only `{in}`.
    pub(super) reads_values: bool,
    /// Beginnings of paths in the command that have `..` further on.
    pub(super) turning: Vec<String>,
}

/// Relative path that may be that of a file or directory here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Name {
    pub(super) text: String,
    /// The path in the directory of a task.
    pub(super) place: String,
    /// True if it depends on the task.
    pub(super) varies: bool,
    /// True if a pattern has found it.
    pub(super) is_found: bool,
    /// True if the job declares it.
    pub(super) is_declared: bool,
    /// True if it is a pattern that stands for nothing, because it matches too much.
    pub(super) is_too_many: bool,
}

impl Name {
    fn exists(&self) -> bool {
        is_there(&self.text)
    }
}

/// Variables that a step sets, with their values.
type Variables = [(String, Template)];

/// Returns the words of a line, in which these variables have their values, and so have other exported ones.
fn words(line: &Template, variables: &Variables) -> Vec<Word> {
    let value = |name: &str| match variables.iter().find(|(known, _)| known == name) {
        _ if name == "PWD" => Some(Template::literal(".")),
        Some((_, value)) => Some(value.clone()),
        None => Some(Template::literal(text::from_path(std::env::var_os(name)?.as_ref()))),
    };
    shell::words(line, &value)
}

impl Implicit {
    /// Finds the files that a step declares loosely, and with `named` those that its program names. `above` is how
    /// many directories up the values lead, if files above this directory may go along.
    pub(super) fn of(
        step: &Step,
        declared: Vec<Output>,
        named: bool,
        above: Option<usize>,
    ) -> Self {
        let named = named && step.program.is_command();
        let mut all = Self { declared, variables: step.env.as_slice().into(), ..Self::default() };
        if named || !all.declared.is_empty() {
            all.here = all.listings.entries("");
        }
        if !named {
            return all;
        }
        let line = step.program.line();
        // What is made from the values of a step that gets files is there already.
        (all.lines, all.values) = (line.is_text(""), !step.needs.iter().any(|need| need.files));
        let words = words(&line, &step.env);
        if let Some(above) = above {
            all.base = base(words.iter().map(|word| up(&word.text)).fold(above, usize::max));
        } else {
            let read = words.iter().filter(|word| !word.is_written && up(&word.text) > 0);
            all.left_above = Some(read.map(|word| word.text.clone()).collect());
        }
        // At the beginning of a line, a dot is `source`.
        let sources = words.first().is_some_and(|word| word.text.is_text("."));
        words.into_iter().skip(sources.into()).for_each(|word| all.take(word));
        // Shell scripts among the files may read others into themselves.
        for next in 0..MATCHES {
            let Some(name) = all.command.get(next) else { break };
            sourced(&text::to_path(&name.text), &step.env)
                .into_iter()
                .for_each(|path| all.add(path, false));
        }
        match step.tasks {
            Generator::Items { .. } => {}
            Generator::Array { count: ..=NAMED_BY_NUMBERS, .. } if !all.of_values.is_empty() => {}
            _ => (all.lines, all.values, all.of_values) = Default::default(),
        }
        all
    }

    fn take(&mut self, word: Word) {
        if word.in_home {
            return self.in_home.push(word.text);
        }
        if let Some(Part::Text(known)) = word.text.0.first()
            && known.contains("/..")
        {
            self.turning.push(known.clone());
        }
        if word.is_written {
            return;
        }
        let mut is_set = false;
        if let [Part::Text(text)] = word.text.0.as_slice() {
            self.reads.extend(paths::normalise(text).ok().filter(|_| !word.is_pattern));
            // In other words than `NAME=.`, a dot is part of a text.
            is_set = text
                .trim_end_matches('/')
                .strip_suffix("=.")
                .is_some_and(|name| name.chars().all(|c| c.is_alphanumeric() || c == '_'));
        }
        let pieces = word.pieces();
        let is_dots =
            |piece: &Template| matches!(&piece.0[..], [Part::Text(text)] if is_only_dots(text));
        for piece in pieces.iter().filter(|piece| pieces.len() > 1 && (is_set || !is_dots(piece))) {
            self.add(piece.clone(), false);
        }
        if word.has_braces && word.text.to_string().len() <= NAME {
            shell::alternatives(&word.text)
                .into_iter()
                .for_each(|one| self.add(one, word.is_pattern));
        }
        self.add(word.text, word.is_pattern);
    }

    fn add(&mut self, name: Template, is_pattern: bool) {
        match name.0.as_slice() {
            [] => {}
            [Part::Text(_)] if is_pattern => {
                self.command.extend(self.expand(&name, true, &Context::default()))
            }
            [Part::Text(text)] => match self.command.iter_mut().find(|known| known.text == *text) {
                Some(known) => known.is_found = false,
                None => self.command.extend(self.name(text, false, false).filter(Name::exists)),
            },
            [Part::Value { form: Form::Whole, .. }] => {
                (self.values, self.reads_values) = (true, true)
            }
            parts if parts.iter().any(|p| matches!(p, Part::In(_) | Part::Out(_))) => {}
            _ if self.of_values.iter().any(|(known, _)| *known == name) => {}
            _ => self.of_values.push((name, is_pattern)),
        }
    }

    /// Returns the first fault of a disk, after which files may have been overlooked.
    pub(super) fn fault(&self) -> &filch_disk::FirstFault {
        &self.listings.fault
    }

    /// Returns true if tasks may name different files.
    pub(super) fn differs(&self) -> bool {
        let is_any = !self.here.is_empty() || !self.base.is_empty();
        is_any && (self.values || !self.of_values.is_empty())
            || self.declared.iter().any(|input| input.path.varies())
    }

    /// Returns the names in a task that may be files, or a declared pattern that must match something and does not.
    pub(super) fn names(&self, cx: &Context<'_>) -> Result<Vec<Name>, String> {
        let mut all = self.command.clone();
        for Output { path, kind, optional } in &self.declared {
            let (found, before) = (self.expand(path, *kind == OutputKind::Pattern, cx), all.len());
            all.extend(
                found
                    .into_iter()
                    .filter(|name| {
                        name.is_too_many
                            || name.exists() && (!optional || text::to_path(&name.text).exists())
                    })
                    .map(|name| Name { is_declared: true, ..name }),
            );
            if all.len() == before && !optional {
                return Err(path.expand_path(cx));
            }
        }
        if self.lines {
            let (here, listings) = (self.here.clone(), self.listings.clone());
            let mut line = Self { here, listings, base: self.base.clone(), ..Self::default() };
            words(&Template::literal(cx.values.join(" ")), &self.variables)
                .into_iter()
                .for_each(|word| line.take(word));
            all.extend(line.command.into_iter().map(|name| Name { varies: true, ..name }));
        } else if self.values {
            all.extend(cx.values.iter().filter_map(|value| self.name(value, true, false)));
        }
        for (name, is_pattern) in &self.of_values {
            // `{//}` of a plain name is no reason to send everything.
            let names = self.expand(name, *is_pattern, cx).into_iter();
            all.extend(names.filter(|name| *is_pattern || name.text != "."));
        }
        Ok(all)
    }

    /// Returns what a path or a pattern stands for in a task.
    fn expand(&self, path: &Template, is_pattern: bool, cx: &Context<'_>) -> Vec<Name> {
        let text = if is_pattern { path.expand_pattern(cx) } else { path.expand_path(cx) };
        let all = if is_pattern { self.matches(&text) } else { Some(vec![text.clone()]) };
        let Some(all) = all else {
            let place = self.place(&text).unwrap_or_default();
            return vec![Name { text, place, is_too_many: true, ..Name::default() }];
        };
        all.iter().filter_map(|text| self.name(text, path.varies(), is_pattern)).collect()
    }

    /// Returns what matches a pattern. If that is too much, returns the directory that it names, if it does.
    fn matches(&self, pattern: &str) -> Option<Vec<String>> {
        if pattern.starts_with('/') {
            return Some(Vec::new());
        }
        let find = |pattern: &str| self.listings.find(pattern).unwrap_or_default();
        // Options of the task's shell decide whether `**` is more than `*`.
        let mut all = find(&pattern.replace("**", "*"));
        if pattern.contains("**") {
            // Directories bring what is in them.
            let deep =
                find(&format!("{pattern}{}", if pattern.ends_with("**") { "/" } else { "" }));
            all.extend(deep.into_iter().filter(|path| !is_only_dots(path)));
            all.sort_unstable();
            all.dedup();
        }
        let known = pattern.split(is_wild).next().unwrap_or_default();
        match known.rsplit_once('/').filter(|(dir, _)| !is_only_dots(dir)) {
            Some((dir, _)) if all.len() > MATCHES => Some(vec![dir.to_owned()]),
            _ => Some(all).filter(|all| all.len() <= MATCHES_HERE),
        }
    }

    /// Returns a name with its place, unless it is known at once that nothing here has it.
    fn name(&self, text: &str, varies: bool, is_found: bool) -> Option<Name> {
        let place = self.place(text)?;
        let first = place.split('/').next().unwrap_or_default();
        let is_here = || self.here.binary_search_by(|name| name.as_str().cmp(first)).is_ok();
        // A directory above this one does not go along unasked: it may be the home of the user.
        let is_above =
            || place != self.base.join("/") && is_covered(&self.base.join("/"), &[&place]);
        let may_be = if self.base.is_empty() { first == "." || is_here() } else { !is_above() };
        may_be.then(|| Name { text: text.to_owned(), place, varies, is_found, ..Name::default() })
    }

    /// Returns the path of a name in the directory of a task.
    pub(super) fn place(&self, name: &str) -> Option<String> {
        if name.is_empty() || name.starts_with('/') || name.contains('\0') {
            return None;
        }
        let mut path: Vec<&str> = self.base.iter().map(String::as_str).collect();
        for part in name.split('/') {
            match part {
                "" | "." => {}
                ".." => drop(path.pop()?),
                part => path.push(part),
            }
        }
        Some(if path.is_empty() { ".".to_owned() } else { path.join("/") })
    }

    /// Returns a path in the home of the user that a task names and that is there, unless an
    /// input has its place.
    pub(super) fn home(&self, task: &Task<'_>) -> Option<String> {
        let home = std::env::var_os("HOME")?;
        let mut names = self.in_home.iter().map(|name| name.expand_path(&task.cx));
        names.find(|name| {
            let known = name.split(is_wild).next().unwrap_or_default();
            let path = Path::new(&home).join(text::to_path(known));
            let parent = path.parent().filter(|parent| *parent != Path::new(&home));
            let exists = path.exists() || parent.is_some_and(Path::exists);
            !is_covered(name, &task.places) && exists
        })
    }

    /// Returns a file above this directory that a task names and does not get by that name.
    pub(super) fn left_above(&self, task: &Task<'_>) -> Option<String> {
        let words = self.left_above.as_ref()?.iter().map(|name| name.expand_path(&task.cx));
        // A value that `-i` names is replaced by its place.
        let values = task.cx.values.iter().filter(|_| self.values).cloned();
        let is_replaced =
            |name: &String| task.paths.contains(name) && task.cx.values.contains(name);
        words.chain(values).find(|name| above(name) > 0 && !is_replaced(name) && is_there(name))
    }

    /// Returns the directories here that are in the paths of the command, as places.
    pub(super) fn directories(&self, program: &Program) -> BTreeSet<String> {
        let directory = |word: Word| {
            let Some(Part::Text(known)) = word.text.0.first().filter(|_| !word.in_home) else {
                return None;
            };
            let (path, _) = known.rsplit_once('/')?;
            let is_dir = Path::new(path).is_dir();
            self.place(path).filter(|place| is_dir && place != ".")
        };
        words(&program.line(), &self.variables).into_iter().filter_map(directory).collect()
    }
}

/// Returns the paths after `source` and `.` in a shell script, as far as they are plain text; none for
/// other files.
fn sourced(path: &Path, variables: &Variables) -> Vec<Template> {
    if !std::fs::metadata(path).is_ok_and(|m| m.is_file() && m.len() <= MAX_SCRIPT) {
        return Vec::new();
    }
    let bytes = std::fs::read(path).unwrap_or_default();
    let first = bytes.split(|b| *b == b'\n').next().unwrap_or_default();
    let is_named = path.extension().is_some_and(|end| end == "sh" || end == "bash");
    let is_marked = first.starts_with(b"#!") && first.windows(2).any(|two| two == b"sh");
    if !is_named && !is_marked {
        return Vec::new();
    }
    let words = words(&Template::literal(String::from_utf8_lossy(&bytes)), variables);
    let pairs = words.windows(2).filter_map(|pair| match pair {
        [first, file] if first.text.is_text("source") || first.text.is_text(".") => Some(file),
        _ => None,
    });
    pairs.map(|file| file.text.clone()).collect()
}

/// Returns how many directories up a path leads to name something there. `..` alone names nothing, as in `cd ..`.
pub(super) fn above(path: &str) -> usize {
    let up = path.split('/').take_while(|part| *part == "..").count();
    if is_only_dots(path) { 0 } else { up }
}

/// Returns the symbolic link in a relative path because of which `..` leads elsewhere than the text says.
pub(super) fn link_before_turn(path: &str) -> Option<String> {
    if path.starts_with('/') || !path.contains("/..") {
        return None;
    }
    let real =
        |parts: &[&str]| Path::new(".").join(text::to_path(&parts.join("/"))).canonicalize().ok();
    let mut way: Vec<&str> = Vec::new();
    for part in path.split('/').filter(|part| !["", "."].contains(part)) {
        way.push(part);
        if let [before @ .., left, ".."] = way.as_slice()
            && *left != ".."
        {
            if real(&way).is_some_and(|there| Some(there) != real(before)) {
                return Some(way[..way.len() - 1].join("/"));
            }
            way.truncate(way.len() - 2);
        }
    }
    None
}

fn is_only_dots(path: &str) -> bool {
    path.split('/').all(|part| ["", ".", ".."].contains(&part))
}

fn up(word: &Template) -> usize {
    match word.0.first() {
        Some(Part::Text(_)) => above(&word.to_string()),
        _ => 0,
    }
}

/// Returns the last components of the working directory. Returns none if it has fewer.
fn base(above: usize) -> Vec<String> {
    let here = std::env::current_dir().unwrap_or_default();
    let here = text::from_path(&here).into_owned();
    let parts: Vec<&str> = here.split('/').filter(|part| !part.is_empty()).collect();
    let from = parts.len().checked_sub(above);
    from.and_then(|from| parts.get(from..))
        .unwrap_or_default()
        .iter()
        .map(|p| (*p).into())
        .collect()
}

/// Returns true if one of these places is this one, or a directory above it.
pub(super) fn is_covered(place: &str, places: &[impl AsRef<str>]) -> bool {
    let is_below = |rest: &str| rest.is_empty() || rest.starts_with('/');
    places.iter().any(|p| p.as_ref() == "." || place.strip_prefix(p.as_ref()).is_some_and(is_below))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(line: &str) -> (Program, Implicit) {
        let line = Template::parse(line).unwrap();
        let program = Program::Shell { shell: "sh".into(), line };
        let step = Step {
            tasks: Generator::Items { list: Default::default(), len: 0, count: 1 },
            ..Step::new(program.clone())
        };
        let all = Implicit::of(&step, Vec::new(), true, Some(0));
        (program, all)
    }

    /// Returns the places of what goes along with a task of this value.
    fn go(line: &str, value: &str) -> String {
        let ((_, all), values) = (named(line), [value.to_owned()]);
        let names = all.names(&Context { values: &values, ..Context::default() }).unwrap();
        let places = names.into_iter().filter(Name::exists).map(|name| name.place);
        places.collect::<BTreeSet<_>>().into_iter().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn files_directories_and_patterns() {
        for (line, value, want) in [
            ("cat Cargo.toml | grep {}", "x", "Cargo.toml"),
            ("x --ref=src/lib.rs {} > tests", "src/job", "src/job src/lib.rs"),
            ("cat src/{}*.rs", "li", "src/lib.rs src/lines.rs"),
            ("cat 'src/*.rs' src/job/mod.r? {}", "/etc/passwd", "src/job/mod.rs"),
            ("ls src; src {}", "tests", "src tests"),
            ("echo $((2 * {})); for src in {}; do x; done", "1", "src"),
            ("find . -name '{}'", "x", "."),
            ("PYTHONPATH=. x --to=. {}", "x", "."),
            ("du */ **/li*.rs {}", "x", "src src/lib.rs src/lines.rs tests"),
            ("", "wc src/lib.rs < Cargo.toml", "Cargo.toml src/lib.rs"),
        ] {
            assert_eq!(go(line, value), want, "{line}");
        }
    }

    #[test]
    fn a_file_above_gives_tasks_a_directory_below() {
        let (_, all) = named("cat ../types/Cargo.toml {}");
        assert_eq!(all.base, ["client"]);
        assert_eq!(all.place("../types/Cargo.toml").as_deref(), Some("types/Cargo.toml"));
        assert_eq!(all.place("src").as_deref(), Some("client/src"));
        assert_eq!((all.place("../.."), all.place("/etc/passwd")), (None, None));
    }

    #[test]
    fn no_directory_above_goes_along() {
        assert!(named("cd build; cmake ..; cd ../..; ls ../ {}").1.base.is_empty());
        assert_eq!(
            go("cd ..; ls ../ ../types/.. ../types/Cargo.toml {}", ".."),
            "types/Cargo.toml"
        );
        assert_eq!(go("ls . ../{}", "types"), "client types");
    }

    #[test]
    fn directories_in_paths() {
        let (program, all) = named("x > src/{}.n; cp {} tests/; y > src/job/new; z /tmp/x plain");
        let all: Vec<_> = all.directories(&program).into_iter().collect();
        assert_eq!(all, ["src", "src/job", "tests"]);
    }
}
