//! Sources of the values of a step in a job file.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use filch_sim::scenario::Invalid;
use filch_types::template::Template;
use toml::de::{DeTable, DeValue};

use super::steps::FileStep;
use super::table::{Value, text};
use crate::plan::{Chunk, Kind, Numbering, Reading, Results, Source, Table, arrays, matches};

/// Returns the tasks of a step among all, unless it has no source of its own. Several sources give all
/// combinations, in the order in which the file names them.
pub(super) fn tasks(
    step: &FileStep<'_>,
    all: &[FileStep<'_>],
    output_dir: Option<&Path>,
) -> Result<Option<Table>, Invalid> {
    let (keys, mut sources, mut named) = (&step.keys, Vec::<Source>::new(), Vec::new());
    for &(key, value) in &step.table.keys {
        let wrong = |why: &dyn std::fmt::Display| {
            step.wrong(&[key], "", why.to_string().trim_start_matches("--"))
        };
        let file = |path: &Option<PathBuf>, kind: fn(PathBuf) -> Kind| {
            let path = path.clone().unwrap_or_default();
            let Some(maker) =
                all.iter().find(|other| other.name != step.name && makes(other, &path))
            else {
                return Ok(vec![kind(path)]);
            };
            let why = format!(
                "its values come from `{}`, which \"{}\" makes",
                path.display(),
                maker.name
            );
            Err(wrong(&why)
                .hint("values are read when you submit: run that step first, in a file of its own"))
        };
        let kinds = match key {
            "values" => columns(value.get_ref()).ok_or_else(|| wrong(&VALUES))?,
            "glob" => vec![
                matches(&keys.glob, true, Results { outputs: &outputs(step, all), output_dir })
                    .map_err(|e| wrong(&e))?,
            ],
            "array" => vec![Kind::Numbers(
                arrays(keys.array.as_deref().unwrap_or_default()).map_err(|e| wrong(&e))?,
            )],
            "each-line" => file(&keys.each_line, Kind::Lines)?,
            "csv" => file(&keys.csv, Kind::Csv)?,
            "from-json" => file(&keys.from_json, Kind::Json)?,
            _ => continue,
        };
        if keys.over.is_some() {
            return Err(wrong(&format!("it has both `over` and `{key}`"))
                .hint("`over` takes the values of the other step"));
        }
        warn_of_later_values(step, key, all, &kinds);
        sources.extend(kinds.into_iter().map(Source::from));
        named.push(key);
    }
    let how = Reading { link: keys.link, colsep: keys.colsep.clone(), ..Reading::default() };
    let read = || Table::read(&sources, &how, Chunk::One, &mut Numbering::default());
    match (!named.is_empty()).then(read).transpose().map_err(|e| step.wrong(&named, "", e))? {
        Some(table) if table.names.tasks == 0 => Err(step.wrong(
            &named,
            "",
            format!("nothing to do: `{}` has no values", named.join("` with `")),
        )),
        table => Ok(table),
    }
}

/// Warns if the values of a key come from where another step writes.
fn warn_of_later_values(step: &FileStep<'_>, key: &str, all: &[FileStep<'_>], kinds: &[Kind]) {
    let (globs, paths) = match kinds {
        [Kind::Table(_, rows)] if key == "glob" => {
            (&step.keys.glob[..], rows.iter().flatten().map(Path::new).collect())
        }
        [Kind::Lines(path) | Kind::Csv(path) | Kind::Json(path)] => (&[][..], vec![&**path]),
        _ => return,
    };
    let covers = |output: &String| {
        let output = output.trim_start_matches('?').trim_start_matches("./");
        let mut globs =
            globs.iter().flat_map(|text| glob::Pattern::new(text.trim_start_matches("./")));
        globs.any(|glob| {
            glob.matches_with(
                output,
                glob::MatchOptions { require_literal_separator: true, ..glob::MatchOptions::new() },
            )
        }) || paths.iter().any(|path| path.strip_prefix(".").unwrap_or(path).starts_with(output))
    };
    let (mut open, mut seen) = (Vec::from_iter(step.links()), HashSet::new());
    while let Some((_, name)) = open.pop() {
        let Some(other) = all.iter().find(|other| other.name == name && seen.insert(name)) else {
            continue;
        };
        if other.keys.options.outputs.iter().any(covers)
            || paths.iter().any(|path| makes(other, path))
        {
            return crate::context::say(format_args!(
                "filch: the `{key}` of \"{}\" takes the values that are here now, and none that \"{name}\" adds; for those, run that step first, in a file of its own",
                step.name
            ));
        }
        open.extend(other.links());
    }
    let known = outputs(step, all);
    let is_taken = |output: &String| !known.contains(output) && covers(output);
    if let Some(other) = all.iter().find(|other| other.keys.options.outputs.iter().any(is_taken)) {
        crate::context::say(format_args!(
            "filch: the `{key}` of \"{}\" also takes what \"{}\" has made in an earlier run; give that output a directory or an ending of its own",
            step.name, other.name
        ));
    }
}

const VALUES: &str = "`values` takes a list of values, as in `[1, 2]`, lists with names, as in `{ rate = [0.1, 0.01], seed = [1, 2] }`, or a list of tables with the same keys";

/// Returns the sources of the key `values`, unless it has none of its forms.
fn columns(values: &DeValue<'_>) -> Option<Vec<Kind>> {
    let list =
        |values: &DeValue<'_>| values.as_array()?.iter().map(text).collect::<Option<Vec<_>>>();
    let names = |table: &DeTable<'_>| {
        table.keys().map(|name| name.get_ref().to_string()).collect::<Vec<_>>()
    };
    if let Some(table) = values.as_table() {
        let column = |(name, values): (String, &Value<'_>)| {
            let rows = list(values.get_ref())?.into_iter().map(|value| vec![value]);
            Some(Kind::Table(vec![name], rows.collect()))
        };
        return names(table).into_iter().zip(table.values()).map(column).collect();
    }
    let rows = values.as_array()?;
    let Some(names) = rows.first().and_then(|first| first.get_ref().as_table()).map(names) else {
        return Some(vec![Kind::Values(list(values)?)]);
    };
    // Later tables may have the keys in another order.
    let row = |row: &Value<'_>| {
        let row = row.get_ref().as_table().filter(|row| row.len() == names.len())?;
        names.iter().map(|name| text(row.get(name.as_str())?)).collect()
    };
    let rows = rows.iter().map(row).collect::<Option<_>>()?;
    Some(vec![Kind::Table(names, rows)])
}

/// Returns the outputs that the values of a step tell: those of the steps with the same values, and those without any.
fn outputs<'a>(step: &FileStep<'_>, all: &'a [FileStep<'a>]) -> Vec<String> {
    let over = |step: &&FileStep<'_>| {
        all.iter().find(|other| step.keys.over.as_deref() == Some(other.name))
    };
    let of = |other: &'a FileStep<'a>| -> Vec<String> {
        let is_same = std::iter::successors(Some(other), over).any(|first| first.name == step.name);
        let is_known =
            |output: &&String| is_same || Template::parse(output).is_ok_and(|t| !t.varies());
        other.keys.options.outputs.iter().filter(is_known).cloned().collect()
    };
    all.iter().flat_map(of).collect()
}

/// Returns true if a step surely makes this file. One of that name that is here is from an earlier run.
fn makes(step: &FileStep<'_>, path: &Path) -> bool {
    let path = path.strip_prefix(".").unwrap_or(path);
    // Others than its tasks may put files into a directory that ends with a `/`.
    step.keys.options.outputs.iter().filter(|output| !output.ends_with('/')).any(|output| {
        let output = output.trim_start_matches('?').trim_start_matches("./");
        path.starts_with(output) || glob::Pattern::new(output).is_ok_and(|p| p.matches_path(path))
    })
}
