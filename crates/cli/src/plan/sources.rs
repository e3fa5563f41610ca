//! Sources of values: words, lines, names of files and tables. Several sources give all
//! combinations; linked ones give one value each to every task.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use filch_client::{JobError, find};
use filch_types::paths::normalise;
use filch_types::template::Context;
use filch_types::{Output, OutputKind, limits, text};

use super::PlanError;
use super::array::Array;
use super::read::{Reading, lines};
use super::tables;

/// Maximum number of sources of one job: `{1}` to `{64}`.
pub(crate) const MAX_SOURCES: usize = 64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Source {
    pub(crate) kind: Kind,
    /// True if its first value belongs to the first one of the source before, and so on.
    pub(crate) linked: bool,
}

/// The place where values come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Values of `::: a b c`.
    Values(Vec<String>),
    /// Lines of the file in `:::: FILE`; `-` is stdin.
    Lines(PathBuf),
    /// Rows of a CSV file, whose first line names the columns.
    Csv(PathBuf),
    /// JSON objects, one a line.
    Json(PathBuf),
    /// Numbers of `--array`.
    Numbers(Vec<Array>),
    /// Rows with the names of their columns.
    Table(Vec<String>, Vec<Record>),
}

impl From<Kind> for Source {
    fn from(kind: Kind) -> Self {
        Self { kind, linked: false }
    }
}

/// Values of one task that come from one source.
pub(crate) type Record = Vec<String>;
/// Function that gets records one after another.
pub(super) type Take<'a> = dyn FnMut(&[String]) -> Result<(), PlanError> + 'a;

/// Splits a command line into the command and its sources of values.
pub(crate) fn split(words: Vec<String>) -> (Vec<String>, Vec<Source>) {
    let mut command = Vec::new();
    let mut sources: Vec<Source> = Vec::new();
    // Whether files follow, and whether they are linked.
    let mut files: Option<bool> = None;
    for word in words {
        match word.as_str() {
            ":::" | ":::+" => {
                files = None;
                let linked = word.ends_with('+') && !sources.is_empty();
                sources.push(Source { kind: Kind::Values(Vec::new()), linked });
            }
            "::::" | "::::+" => files = Some(word.ends_with('+') && !sources.is_empty()),
            _ => match (files, sources.last_mut()) {
                (Some(linked), _) => {
                    sources.push(Source { kind: Kind::Lines(word.into()), linked })
                }
                (None, Some(Source { kind: Kind::Values(values), .. })) => values.push(word),
                _ => command.push(word),
            },
        }
    }
    (command, sources)
}

/// Calls `task` for every combination. The first source changes most slowly and is read as a
/// stream; only the others are kept in memory. Returns the names of the columns, if the sources
/// have names.
pub(super) fn product(
    sources: &[Source],
    how: &Reading,
    task: &mut dyn FnMut(&[String]) -> Result<(), PlanError>,
) -> Result<Vec<String>, PlanError> {
    if sources.len() > MAX_SOURCES {
        return Err(PlanError::Sources);
    }
    if sources.iter().any(|source| source.kind == Kind::Values(Vec::new())) {
        return Ok(Vec::new());
    }
    let mut inner = sources.chunk_by(|_, next| next.linked || how.link);
    let outer = inner.next().ok_or(PlanError::NoSource)?;
    let mut later = Vec::new();
    let mut inner_names = Vec::new();
    let last_named = sources.iter().rposition(|source| how.header || source.has_names());
    let even = &sources[..last_named.unwrap_or(0)];
    for group in inner {
        let (names, records) = zipped(group, how, even)?;
        inner_names.extend(names);
        later.push(records);
    }
    let factor = later.iter().fold(1u64, |n, records| n.saturating_mul(records.len() as u64));
    let count = |n: usize| match factor.saturating_mul(n as u64) {
        got if got > u64::from(limits::MAX_TASKS) => Err(JobError::too_many(got)),
        _ => Ok(()),
    };
    let mut row = Vec::new();
    let mut combined = |record: &[String]| {
        fill(&mut row, 0, record);
        combine(&later, record.len(), &mut row, task)
    };
    let mut names = match outer {
        [Source { kind: Kind::Values(values), .. }] => {
            count(values.len())?;
            outer[0].in_columns(how, even, &mut combined)?
        }
        [one] => one.in_columns(how, even, &mut combined)?,
        linked => {
            let (names, records) = zipped(linked, how, even)?;
            count(records.len())?;
            records.iter().try_for_each(|record| combined(record))?;
            names
        }
    };
    names.extend(inner_names);
    Ok(names)
}

fn combine(
    inner: &[Vec<Record>],
    at: usize,
    row: &mut Vec<String>,
    task: &mut dyn FnMut(&[String]) -> Result<(), PlanError>,
) -> Result<(), PlanError> {
    let Some((here, inner)) = inner.split_first() else { return task(&row[..at]) };
    for record in here {
        fill(row, at, record);
        combine(inner, at + record.len(), row, task)?;
    }
    Ok(())
}

/// Puts values into a row from `at` on, without new memory for each.
fn fill(row: &mut Vec<String>, at: usize, record: &[String]) {
    if row.len() < at + record.len() {
        row.resize(at + record.len(), String::new());
    }
    for (to, from) in row[at..].iter_mut().zip(record) {
        to.clear();
        to.push_str(from);
    }
}

/// Returns the records of linked sources side by side. The shortest source ends the list, but with
/// `--link` shorter ones begin again. `even` is as for [`Source::in_columns`].
fn zipped(
    group: &[Source],
    how: &Reading,
    even: &[Source],
) -> Result<(Vec<String>, Vec<Record>), PlanError> {
    let (mut names, mut all) = (Vec::new(), Vec::new());
    for source in group {
        let mut records: Vec<Record> = Vec::new();
        names.extend(source.in_columns(how, even, &mut |record| {
            if records.len() >= limits::MAX_TASKS as usize {
                return Err(JobError::too_many(records.len() as u64 + 1).into());
            }
            records.push(record.to_vec());
            Ok(())
        })?);
        all.push(records);
    }
    if let [_] = all.as_slice() {
        return Ok((names, all.swap_remove(0)));
    }
    let lengths = all.iter().map(Vec::len);
    let count = if how.link { lengths.max() } else { lengths.min() }.unwrap_or(0);
    let side_by_side = |n: usize| {
        all.iter().filter_map(|r| r.get(n % r.len().max(1))).flatten().cloned().collect()
    };
    Ok((names, (0..count).map(side_by_side).collect()))
}

impl Source {
    /// Returns true if it names its columns by itself.
    fn has_names(&self) -> bool {
        match &self.kind {
            Kind::Csv(_) | Kind::Json(_) => true,
            Kind::Table(names, _) => names.iter().any(|name| !name.is_empty()),
            Kind::Values(_) | Kind::Lines(_) | Kind::Numbers(_) => false,
        }
    }

    /// Does what `each` does. Fails if this is one of the sources that must be `even`, because named columns follow, and its records differ in length.
    fn in_columns(
        &self,
        how: &Reading,
        even: &[Self],
        take: &mut Take<'_>,
    ) -> Result<Vec<String>, PlanError> {
        let (mut least, mut most) = (usize::MAX, 0);
        let names = self.each(how, &mut |record| {
            (least, most) = (least.min(record.len()), most.max(record.len()));
            take(record)
        })?;
        let shifts = even.iter().any(|source| std::ptr::eq(source, self));
        match shifts && (least < names.len() || most > names.len()) {
            true => Err(PlanError::Ragged),
            false => Ok(names),
        }
    }

    /// Calls `take` for every record. Returns the names of its columns, if it has names.
    fn each<'a>(&self, how: &'a Reading, take: &'a mut Take<'a>) -> Result<Vec<String>, PlanError> {
        let mut columns = match &self.kind {
            Kind::Values(_) | Kind::Lines(_) => how.columns(take),
            Kind::Numbers(arrays) => {
                arrays.iter().flat_map(|array| array.values()).try_for_each(|n| take(&[n]))?;
                return Ok(vec![String::new()]);
            }
            Kind::Table(names, rows) => {
                return rows.iter().try_for_each(|row| take(row)).map(|()| names.clone());
            }
            Kind::Csv(path) => return tables::csv(path, how.colsep.as_ref(), take),
            Kind::Json(path) => return tables::json(path, take),
        };
        match &self.kind {
            Kind::Lines(path) => lines(path, how, &mut |line| columns.value(line))?,
            Kind::Values(values) => values
                .iter()
                .filter(|v| !how.skips(v.as_bytes()))
                .try_for_each(|v| columns.value(v))?,
            _ => {}
        }
        Ok(columns.names.unwrap_or_else(|| vec![String::new(); columns.width]))
    }

    /// Reads its file, unless that is stdin, and keeps the rows: a pipe gives them only once.
    pub(crate) fn load(&mut self, how: &Reading) -> Result<(), PlanError> {
        if let Kind::Lines(path) | Kind::Csv(path) | Kind::Json(path) = &self.kind
            && path != Path::new("-")
        {
            let (names, rows) = zipped(std::slice::from_ref(self), how, &[])?;
            self.kind = Kind::Table(names, rows);
        }
        Ok(())
    }

    /// Returns the name of the source for messages.
    pub(crate) fn name(&self) -> String {
        match &self.kind {
            Kind::Values(_) | Kind::Table(..) => "`:::`".into(),
            Kind::Lines(path) | Kind::Csv(path) | Kind::Json(path) if path == Path::new("-") => {
                "stdin".into()
            }
            Kind::Lines(path) | Kind::Csv(path) | Kind::Json(path) => path.display().to_string(),
            Kind::Numbers(_) => "--array".into(),
        }
    }
}

/// What a job writes here.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Results<'a> {
    /// Its outputs, as they were typed.
    pub(crate) outputs: &'a [String],
    pub(crate) output_dir: Option<&'a Path>,
}

/// Returns the files that match any of the patterns, each once, with `dirs` also directories. Those are left out that are among the
/// results for another one: they are from an earlier run.
pub(crate) fn matches(
    patterns: &[String],
    dirs: bool,
    Results { outputs, output_dir }: Results<'_>,
) -> Result<Kind, PlanError> {
    let here = std::env::current_dir().unwrap_or_default();
    let below = output_dir.map(|dir| text::from_path(dir.strip_prefix(&here).unwrap_or(dir)));
    let (mut found, mut made) = (Vec::new(), HashSet::new());
    let (mut seen, mut unmatched) = (HashSet::new(), Vec::new());
    for pattern in patterns {
        let all = find(pattern).map_err(|why| PlanError::Glob { pattern: pattern.clone(), why })?;
        // The task of a link to nothing fails, and so somebody hears of it.
        let is_file = |path: &str| text::to_path(path).metadata().map_or(true, |m| m.is_file());
        let wanted = all.into_iter().filter(|path| dirs || pattern.ends_with('/') || is_file(path));
        let mut wanted = wanted.peekable();
        unmatched.extend(wanted.peek().is_none().then_some(pattern));
        found.extend(wanted.filter(|path| patterns.len() == 1 || seen.insert(path.clone())));
    }
    let dirs = dirs || patterns.iter().any(|pattern| pattern.ends_with('/'));
    // Tasks only add to a shared directory, so what is in it may be anybody's.
    let outputs = outputs.iter().filter_map(|text| Output::parse(text).ok());
    for output in outputs.filter(|output| output.kind != OutputKind::Directory || dirs) {
        for one in found.chunks(1) {
            let name = output.path.expand_path(&Context {
                values: one,
                inputs: one,
                ..Context::default()
            });
            let own = normalise(&one[0]).unwrap_or_default();
            let is_own = |made: &String| match own == *made {
                true => output.path.varies(),
                false => Path::new(&own).starts_with(made),
            };
            made.extend(normalise(&name).ok().filter(|made| !is_own(made)));
            let there = below.iter().filter_map(|dir| normalise(&format!("{dir}/{name}")).ok());
            made.extend(there.filter(|made| !is_own(made)));
        }
    }
    let is_made = |path: &str| {
        let mut above = path.match_indices('/').filter_map(|(at, _)| path.get(..at));
        made.contains(path) || !dirs && above.any(|dir| made.contains(dir))
    };
    found.retain(|path| normalise(path).map_or(true, |path| !is_made(&path)));
    if found.is_empty() {
        return Err(PlanError::NoMatch(patterns.join("` or `")));
    }
    for pattern in unmatched {
        crate::context::say(format_args!("filch: {}", PlanError::NoMatch(pattern.clone())));
    }
    Ok(Kind::Table(vec![String::new()], found.into_iter().map(|path| vec![path]).collect()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn words(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }
    fn all(sources: &[Source]) -> Result<Vec<String>, PlanError> {
        read(sources, &Reading::default())
    }
    fn read(sources: &[Source], how: &Reading) -> Result<Vec<String>, PlanError> {
        let mut out = Vec::new();
        product(sources, how, &mut |values| {
            out.push(values.join(" "));
            Ok(())
        })?;
        Ok(out)
    }

    #[test]
    fn separators_as_in_gnu_parallel() {
        let (command, sources) = split(words("echo x ::: a b :::+ 1 2 :::: f g ::::+ h"));
        assert_eq!(command, ["echo", "x"]);
        let source = |kind, linked| Source { kind, linked };
        let want = [
            source(Kind::Values(words("a b")), false),
            source(Kind::Values(words("1 2")), true),
            source(Kind::Lines("f".into()), false),
            source(Kind::Lines("g".into()), false),
            source(Kind::Lines("h".into()), true),
        ];
        assert_eq!(sources, want);
        assert!(all(&split(words("echo ::: ::: a")).1).unwrap().is_empty());
        assert_eq!(split(words("echo a")).1, []);
    }

    #[test]
    fn products_and_links() {
        let of = |line: &str| all(&split(words(line)).1).unwrap();
        assert_eq!(of("::: a b ::: 1 2"), ["a 1", "a 2", "b 1", "b 2"]);
        assert_eq!(of("::: a b c :::+ 1 2"), ["a 1", "b 2"]);
        assert_eq!(of("::: x ::: a b :::+ 1 2"), ["x a 1", "x b 2"]);
        let link = Reading { link: true, ..Reading::default() };
        let sources = split(words("::: a b c ::: 1 2")).1;
        assert_eq!(read(&sources, &link).unwrap(), ["a 1", "b 2", "c 1"]);
    }

    #[test]
    fn too_many_are_noticed_before_they_are_made() {
        let values = || Kind::Values((0..400).map(|n| n.to_string()).collect()).into();
        let error = all(&[values(), values(), values()]).unwrap_err();
        assert!(matches!(error, PlanError::Job(e) if e.to_string().starts_with("64000000 tasks")));
    }

    #[test]
    fn names_of_files() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["b.txt", "a.txt", "c.csv"] {
            std::fs::write(dir.path().join(name), "").unwrap();
        }
        let glob = |end: &str| {
            all(&[matches(
                &[format!("{}/{end}", dir.path().display())],
                false,
                Results::default(),
            )?
            .into()])
        };
        let found = glob("*.txt").unwrap();
        assert!(found[0].ends_with("/a.txt") && found[1].ends_with("/b.txt") && found.len() == 2);
        assert!(matches!(glob("*.png"), Err(PlanError::NoMatch(_))));
    }

    proptest! {
        #[test]
        fn a_product_has_every_combination_once(sizes in prop::collection::vec(1usize..5, 1..4)) {
            let sources: Vec<Source> = sizes
                .iter()
                .map(|n| Kind::Values((0..*n).map(|i| i.to_string()).collect()).into())
                .collect();
            let got = all(&sources).unwrap();
            prop_assert_eq!(got.len(), sizes.iter().product::<usize>());
            let distinct: std::collections::BTreeSet<_> = got.iter().collect();
            prop_assert_eq!(distinct.len(), got.len());
            prop_assert!(got.is_sorted());
        }
    }
}
