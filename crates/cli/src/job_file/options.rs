//! Keys of job files that are options of the command line, too. The same parser reads them.

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::Range;

use clap::{ArgAction, Args, Command, FromArgMatches};
use filch_sim::scenario::{Invalid, nearest};
use serde_json::json;
use toml::de::{DeTable, DeValue};

use crate::options::TaskOptions;

/// Options in a table, each with its texts and place: several texts of a list. A flag has the text `true` or `false`.
pub(super) type TableOptions = BTreeMap<String, (Vec<String>, Range<usize>)>;

fn command() -> Command {
    TaskOptions::augment_args(Command::new("task").no_binary_name(true))
}

/// Takes the options out of a table.
pub(super) fn take(table: &mut DeTable<'_>) -> TableOptions {
    let mut given = TableOptions::new();
    for name in command().get_arguments().filter_map(|option| option.get_long()) {
        let one = |value: &DeValue<'_>| match value {
            DeValue::String(text) => Some(text.to_string()),
            DeValue::Integer(n) => Some(n.as_str().to_owned()),
            DeValue::Float(n) => Some(n.as_str().to_owned()),
            DeValue::Boolean(yes) => Some(yes.to_string()),
            _ => None,
        };
        let text = |value: &DeValue<'_>| match value {
            DeValue::Table(all) => {
                let pairs = all.iter();
                let text = |(name, value): (_, &toml::Spanned<DeValue<'_>>)| {
                    let name: &toml::Spanned<toml::de::DeString<'_>> = name;
                    Some(format!("{}={}", name.get_ref(), one(value.get_ref())?))
                };
                pairs.map(text).collect()
            }
            DeValue::Array(all) => all.iter().map(|value| one(value.get_ref())).collect(),
            value => Some(vec![one(value)?]),
        };
        let found = table.get(name).and_then(|value| Some((text(value.get_ref())?, value.span())));
        if let Some(found) = found {
            table.remove(name);
            given.insert(name.to_owned(), found);
        }
    }
    given
}

/// Returns the options of a task: its own, and those of all tasks that it does not set.
pub(super) fn parse(
    source: &str,
    all: &TableOptions,
    own: &TableOptions,
) -> Result<TaskOptions, Invalid> {
    let (command, mut args) = (command(), Vec::new());
    let given: BTreeMap<_, _> = all.iter().chain(own).collect();
    let texts =
        given.into_iter().flat_map(|(name, (all, at))| all.iter().map(move |t| (name, t, at)));
    for (name, text, at) in texts {
        let is_flag = command.get_arguments().any(|option| {
            option.get_long() == Some(name) && matches!(option.get_action(), ArgAction::SetTrue)
        });
        let arg = match (is_flag, text.as_str()) {
            (true, "true") => format!("--{name}"),
            (true, "false") => continue,
            _ => format!("--{name}={text}"),
        };
        command.clone().try_get_matches_from([&arg]).map_err(|e| {
            let why = e.source().map_or("takes true or false".to_owned(), ToString::to_string);
            Invalid::at(source, Some(at.clone()), format!("{name} \"{text}\": {why}"))
        })?;
        args.push(arg);
    }
    let matches = command.try_get_matches_from(args);
    matches
        .and_then(|matches| TaskOptions::from_arg_matches(&matches))
        .map_err(|e| Invalid::at(source, None, e.to_string()))
}

/// Adds the options to the advice about an unknown key.
pub(super) fn advise(mut e: Invalid) -> Invalid {
    let Some((_, rest)) = e.text.split_once("unknown key `") else { return e };
    let name = rest.split('`').next().unwrap_or_default();
    let command = command();
    let known = command.get_arguments().filter_map(|option| option.get_long());
    let known: Vec<String> = known.map(str::to_owned).collect();
    if known.iter().any(|option| option == name) {
        e.hint =
            Some("this is for tasks: it goes into `[defaults]`, or below `[task.…]`".to_owned());
    } else if let Some(near) = nearest(name, &known) {
        e.hint = Some(format!("did you mean `{near}`?"));
    } else if let Some(hint) = e.hint.as_mut().filter(|hint| hint.starts_with("known here")) {
        hint.push_str(&format!(", {}", known.join(", ")));
    }
    e
}

/// Returns the JSON Schema of each option.
pub(super) fn schema() -> impl Iterator<Item = (String, serde_json::Value)> {
    let options: Vec<_> = command().get_arguments().cloned().collect();
    options.into_iter().filter_map(|option| {
        let help = option.get_help().map(ToString::to_string).unwrap_or_default();
        let schema = match option.get_action() {
            ArgAction::SetTrue => json!({ "type": "boolean", "description": help }),
            _ => {
                json!({ "allOf": [{ "$ref": "#/components/schemas/Scalar" }], "description": help })
            }
        };
        Some((option.get_long()?.to_owned(), schema))
    })
}
