//! Tables of a job file, which know the place of each key.

use std::error::Error;
use std::ops::Range;

use clap::{ArgAction, Args};
use filch_sim::scenario::{Invalid, nearest};
use toml::Spanned;
use toml::de::DeValue;

use super::keys::{NESTED, parser};
use crate::options::TaskOptions;

pub(super) type Value<'a> = Spanned<DeValue<'a>>;

/// A table with its keys in the order of the file.
#[derive(Clone)]
pub(super) struct KeyTable<'a> {
    source: &'a str,
    /// Place of the table.
    at: Range<usize>,
    pub keys: Vec<(&'a str, &'a Value<'a>)>,
}

impl<'a> KeyTable<'a> {
    /// Returns the table that a value is; `name` is its key.
    pub fn of(source: &'a str, name: &str, value: &'a Value<'a>) -> Result<Self, Invalid> {
        let wrong = || Invalid::at(source, Some(value.span()), format!("`{name}` takes a table"));
        let table = value.get_ref().as_table().ok_or_else(wrong)?;
        let mut keys: Vec<_> = table.iter().collect();
        keys.sort_by_key(|(key, _)| key.span().start);
        let keys = keys.into_iter().map(|(key, value)| (&**key.get_ref(), value)).collect();
        Ok(Self { source, at: value.span(), keys })
    }

    pub fn get(&self, key: &str) -> Option<&'a Value<'a>> {
        self.keys.iter().rev().find(|(name, _)| *name == key).map(|(_, value)| *value)
    }

    /// Returns the table below a key, which is empty if the key is missing.
    pub fn inner(&self, key: &str) -> Result<Self, Invalid> {
        let empty = Self { keys: Vec::new(), ..self.clone() };
        self.get(key).map_or(Ok(empty), |value| Self::of(self.source, key, value))
    }

    /// Adds the keys of another table that this one lacks. Variables of both count.
    pub fn with(mut self, defaults: &Self) -> Self {
        let lacks = |(key, _): &(&str, _)| *key == "env" || self.get(key).is_none();
        let lacking: Vec<_> = defaults.keys.iter().copied().filter(lacks).collect();
        self.keys.splice(..0, lacking);
        self
    }

    /// Returns an error at a word in the first of these keys that has it, or else at the first one that the table has.
    pub fn wrong(&self, keys: &[&str], word: &str, text: impl Into<String>) -> Invalid {
        let spans = || keys.iter().filter_map(|key| self.get(key)).map(Spanned::span);
        let found = spans().find_map(|span| Some(span.start + self.source.get(span)?.find(word)?));
        let at = found.or(spans().next().map(|span| span.start)).unwrap_or(self.at.start);
        Invalid::at(self.source, Some(at..at), text)
    }

    /// Reads the keys as options of a command line.
    pub fn parse<T: Args>(&self) -> Result<T, Invalid> {
        let (mut parser, mut all) = (parser::<T>(), Vec::new());
        for (key, value) in &self.keys {
            let is_it = |option: &&clap::Arg| {
                option.get_long() == Some(key)
                    || option.get_all_aliases().unwrap_or_default().contains(key)
            };
            let option =
                parser.get_arguments().find(is_it).ok_or_else(|| self.unknown::<T>(key))?;
            if NESTED.contains(key) {
                continue;
            }
            let wrong = || self.wrong(&[key], "", format!("`{key}` takes texts or numbers"));
            let has_names =
                option.get_value_names().unwrap_or_default().iter().any(|name| name.contains('='));
            let texts = texts(value.get_ref()).filter(|_| has_names || !value.get_ref().is_table());
            let texts = texts.ok_or_else(wrong)?;
            let args: Vec<String> = match (option.get_action(), texts.concat().as_str()) {
                (ArgAction::SetTrue, "true") => vec![format!("--{key}")],
                (ArgAction::SetTrue, "false") => continue,
                _ => texts.iter().map(|text| format!("--{key}={text}")).collect(),
            };
            parser.try_get_matches_from_mut(&args).map_err(|e| {
                let plain = if args.len() > 1 { "takes one value" } else { "takes true or false" };
                let why = e.source().map_or(plain.to_owned(), ToString::to_string);
                self.wrong(&[key], "", format!("{key} \"{}\": {why}", texts.join(" ")))
            })?;
            all.extend(args);
        }
        let parsed = parser.try_get_matches_from(all).and_then(|all| T::from_arg_matches(&all));
        parsed.map_err(|e| {
            let why = e.to_string().replace("error: the argument", "the key").replace("--", "");
            self.wrong(&[], "", why.lines().next().unwrap_or_default())
        })
    }

    fn unknown<T: Args>(&self, key: &str) -> Invalid {
        let names = |parser: clap::Command| -> Vec<String> {
            parser
                .get_arguments()
                .filter_map(|option| option.get_long())
                .map(str::to_owned)
                .collect()
        };
        let known = names(parser::<T>());
        let hint = match nearest(key, &known) {
            _ if names(parser::<TaskOptions>()).iter().any(|option| option == key) => {
                "this is for tasks: it goes into `[defaults]`, or below `[step.…]`".to_owned()
            }
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("known here: {}", known.join(", ")),
        };
        self.wrong(&[key], "", format!("unknown key `{key}`")).hint(hint)
    }
}

/// Returns a text, a number, or true or false as text.
pub(super) fn text(value: &Value<'_>) -> Option<String> {
    Some(match value.get_ref() {
        DeValue::String(text) => text.to_string(),
        // Permissions are read in octal anyway.
        DeValue::Integer(n) if n.radix() == 8 => n.as_str().to_owned(),
        DeValue::Integer(n) => i128::from_str_radix(n.as_str(), n.radix()).ok()?.to_string(),
        // As it is written: 3.10 may be a version.
        DeValue::Float(n) => n.as_str().to_owned(),
        DeValue::Boolean(yes) => yes.to_string(),
        _ => return None,
    })
}

/// Returns the texts of one value, of a list, or of a table as `NAME=VALUE`.
fn texts(value: &DeValue<'_>) -> Option<Vec<String>> {
    match value {
        DeValue::Table(all) => {
            all.iter().map(|(name, value)| Some(format!("{name}={}", text(value)?))).collect()
        }
        DeValue::Array(all) => all.iter().map(text).collect(),
        one => Some(vec![text(&Spanned::new(0..0, one.clone()))?]),
    }
}
