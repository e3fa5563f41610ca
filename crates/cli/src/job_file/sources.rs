//! Sources of the values of a task in a job file.

use std::collections::HashSet;
use std::ops::Range;

use filch_client::{JobBuilder, Rows, Step};
use filch_sim::scenario::Invalid;
use filch_types::paths::normalise;
use filch_types::template::Context;
use filch_types::{Output, OutputKind};
use regex::Regex;
use toml::Spanned;

use super::format::{Columns, Row, Scalar, Values};
use super::links::{Link, Named};
use crate::plan::{
    Array, Chunk, Done, Kind, Names, Order, PlanError, Reading, Source, Table, arrays, find, table,
};

pub(super) enum Tasks<'a> {
    Once,
    /// Values of another step.
    Of(&'a JobBuilder),
    Array(Array),
    Rows(Rows),
}

impl Tasks<'_> {
    pub(super) fn of(self, job: JobBuilder) -> JobBuilder {
        match self {
            Self::Once => job,
            Self::Of(other) => job.tasks_of(other),
            Self::Array(Array { first, step, count }) => job.array(first, step, count),
            Self::Rows(rows) => job.rows(rows),
        }
    }
}

/// Returns the tasks of a step, and the names of their values. Several sources give all
/// combinations, in the order in which the file names them.
pub(super) fn tasks<'a>(
    source: &str,
    all: &[Named],
    number: usize,
    (steps, names): (&'a [(Step, JobBuilder)], &[Names]),
) -> Result<(Tasks<'a>, Names), Invalid> {
    let Some(named) = all.get(number) else { return Ok((Tasks::Once, Names::default())) };
    let task = &named.task;
    let mut given = given(named, all).map_err(|(at, text)| Invalid::at(source, Some(at), text))?;
    given.sort_by_key(|(_, at, _)| at.start);
    if let (Some(over), Some(Link { to, .. })) = (&task.over, named.links.first()) {
        if let Some((key, at, _)) = given.into_iter().next() {
            let text = format!("task \"{}\" has both `over` and `{key}`", named.name);
            let hint = "`over` takes the values of the other task";
            return Err(Invalid::at(source, Some(at), text).hint(hint));
        }
        let other = steps.get(*to).zip(names.get(*to));
        let unknown = || Invalid::at(source, Some(over.span()), "it comes later");
        return other.map(|((_, job), names)| (Tasks::Of(job), names.clone())).ok_or_else(unknown);
    }
    let Some((_, at, _)) = given.first().cloned() else {
        return Ok((Tasks::Once, Names::default()));
    };
    if let [(_, _, sources)] = given.as_slice()
        && let [Source { kind: Kind::Numbers(numbers), .. }] = sources.as_slice()
        && let [array @ Array { count, .. }] = **numbers
    {
        let names = Names { width: 1, tasks: count, ..Names::default() };
        return Ok((Tasks::Array(array), names));
    }
    let keys: Vec<String> = given.iter().map(|(key, ..)| format!("`{key}`")).collect();
    let sources: Vec<Source> = given.into_iter().flat_map(|(.., sources)| sources).collect();
    let colsep = match &task.colsep {
        Some(text) => Some(Regex::new(text.get_ref()).map_err(|_| {
            let why = format!("colsep \"{}\" is no regular expression", text.get_ref());
            Invalid::at(source, Some(text.span()), why)
        })?),
        None => None,
    };
    let how = Reading { link: task.link, colsep, ..Reading::default() };
    let order = Order { shuffle: false, done: &Done::default(), before: 0 };
    match table(&sources, &how, Chunk::One, order) {
        Ok(Table { rows, names }) => Ok((Tasks::Rows(rows), names)),
        Err(e) => {
            let why = match e {
                PlanError::Empty(_) => format!(
                    "task \"{}\" would have nothing to do: {} has no values",
                    named.name,
                    keys.join(" with ")
                ),
                e => format!("task \"{}\": {e}", named.name),
            };
            Err(Invalid::at(source, Some(at), why))
        }
    }
}

/// Sources that a key gives, with its place.
type KeySources = (&'static str, Range<usize>, Vec<Source>);

fn given(named: &Named, all_tasks: &[Named]) -> Result<Vec<KeySources>, (Range<usize>, String)> {
    let task = &named.task;
    let mut all: Vec<KeySources> = Vec::new();
    if let Some(values) = &task.values {
        let kinds = columns(values.get_ref()).map_err(|why| (values.span(), why))?;
        all.push(("values", values.span(), kinds.into_iter().map(Source::from).collect()));
    }
    if let Some(glob) = &task.glob {
        let mut found = files(glob.get_ref().list()).map_err(|why| (glob.span(), why))?;
        let made = made(named, all_tasks, &found);
        found.retain(|path| normalise(path).map_or(true, |path| !made.contains(&path)));
        if found.is_empty() {
            let patterns = glob.get_ref().list().iter().map(|t| format!("\"{t}\""));
            let patterns = patterns.collect::<Vec<_>>().join(" or ");
            let why = format!(
                "task \"{}\" would have nothing to do: no file matches {patterns}",
                named.name
            );
            return Err((glob.span(), why));
        }
        all.push(("glob", glob.span(), vec![Kind::Values(found).into()]));
    }
    if let Some(list) = &task.array {
        let bad = |e: PlanError| (list.span(), e.to_string().trim_start_matches("--").to_owned());
        let numbers = arrays(list.get_ref()).map_err(bad)?;
        all.push(("array", list.span(), vec![Kind::Numbers(numbers).into()]));
    }
    let paths = [
        ("each-line", &task.each_line, Kind::Lines as fn(_) -> Kind),
        ("csv", &task.csv, Kind::Csv),
        ("from-json", &task.from_json, Kind::Json),
    ];
    for (key, path, kind) in paths {
        all.extend(path.as_ref().map(|path: &Spanned<std::path::PathBuf>| {
            (key, path.span(), vec![kind(path.get_ref().clone()).into()])
        }));
    }
    Ok(all)
}

fn columns(values: &Values) -> Result<Vec<Kind>, String> {
    let texts = |values: &[Scalar]| values.iter().map(Scalar::to_string).collect::<Vec<_>>();
    Ok(match values {
        Values::List(values) => vec![Kind::Values(texts(values))],
        Values::Columns(Columns(columns)) => {
            let column = |(name, values): (&String, &Vec<Scalar>)| {
                let rows = texts(values).into_iter().map(|value| vec![value]);
                Kind::Table(vec![name.clone()], rows.collect())
            };
            columns.iter().map(column).collect()
        }
        Values::Rows(rows) => {
            let names: Vec<String> =
                rows.first().into_iter().flat_map(|Row(row)| row.keys().cloned()).collect();
            // Later tables may have the keys in another order.
            let values = |Row(row): &Row| -> Option<Vec<String>> {
                let of = |name: &String| row.get(name).map(Scalar::to_string);
                names.iter().map(of).collect::<Option<_>>().filter(|_| row.len() == names.len())
            };
            let mut table = Vec::with_capacity(rows.len());
            for (n, row) in rows.iter().enumerate() {
                table.push(values(row).ok_or_else(|| {
                    let names = names.join(", ");
                    format!(
                        "table {} of `values` has not the same keys as the first one: {names}",
                        n + 1
                    )
                })?);
            }
            vec![Kind::Table(names, table)]
        }
    })
}

/// Returns the files that the tasks of the job file make, as far as these values tell. Those that are
/// here are from an earlier run.
fn made(named: &Named, all: &[Named], values: &[String]) -> HashSet<String> {
    let mut made = HashSet::new();
    for task in all {
        // A task over another one has the same values.
        let mut first = task;
        while let (Some(_), Some(link)) = (&first.task.over, first.links.first()) {
            let Some(next) = all.get(link.to) else { break };
            first = next;
        }
        let outputs = task.task.output.iter().flat_map(|output| output.get_ref().list());
        for output in outputs.filter_map(|output| Output::parse(output).ok()) {
            let path = |values: &[String]| {
                let path = output.path.expand_path(&Context { values, ..Context::default() });
                normalise(&path).ok()
            };
            if output.kind != OutputKind::Path || output.path.is_numbered() {
                continue;
            }
            if !output.path.uses_value() {
                made.extend(path(&[]));
            } else if first.name == named.name {
                made.extend(values.iter().filter_map(|value| path(std::slice::from_ref(value))));
            }
        }
    }
    made
}

/// Returns the files and directories that match any of the patterns.
fn files(patterns: &[String]) -> Result<Vec<String>, String> {
    let mut all = Vec::new();
    for pattern in patterns {
        all.extend(find(pattern).map_err(|e| format!("`{pattern}` is no pattern: {e}"))?);
    }
    Ok(all)
}
