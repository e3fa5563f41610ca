//! Tables: CSV files, and JSON objects, one a line. The names of their columns are placeholders.

use std::io::{self, Read};
use std::path::Path;

use filch_types::text;
use indexmap::IndexMap;
use regex::Regex;
use serde_json::value::RawValue;

use super::PlanError;
use super::read::{Reading, delimiter, lines, open};
use super::sources::Take;

/// Reader of CSV that fails at a quote in a wrong place, at which the parser would silently join rows.
struct Strict<R> {
    inner: R,
    separator: u8,
    place: Place,
    line: u64,
    /// Line in which the last cell with quotes has begun.
    opened: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Place {
    /// Before the first cell, where a byte order mark may be.
    Top,
    BeforeCell,
    Plain,
    Quoted,
    /// After a quote that ends a cell, unless another one follows.
    Closed,
}

impl<R: Read> Read for Strict<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let wrong = |line: u64, what: &str| {
            let advice = "if quotes are plain text there, read it with -a FILE --header : --colsep SEPARATOR";
            Err(io::Error::other(format!("a quote in line {line} {what}; {advice}")))
        };
        let len = self.inner.read(buffer)?;
        if len == 0 && self.place == Place::Quoted {
            return wrong(self.opened, "is never closed");
        }
        for &byte in buffer.iter().take(len) {
            self.line += u64::from(byte == b'\n');
            self.place = match (self.place, byte) {
                (Place::Top, 0xef | 0xbb | 0xbf) => Place::Top,
                (Place::Top | Place::BeforeCell, b'"') => {
                    self.opened = self.line;
                    Place::Quoted
                }
                (Place::Quoted, b'"') => Place::Closed,
                (Place::Quoted, _) | (Place::Closed, b'"') => Place::Quoted,
                _ if [self.separator, b'\r', b'\n'].contains(&byte) => Place::BeforeCell,
                (Place::Closed, _) => {
                    return wrong(self.opened, "is closed in the middle of a cell");
                }
                _ => Place::Plain,
            };
        }
        Ok(len)
    }
}

/// Calls `take` for every row of a CSV file. Returns the names of the columns, which are in its
/// first row. Without a separator, that is a tab in files that end with `.tsv`, and a comma in others.
pub(super) fn csv(
    path: &Path,
    colsep: Option<&Regex>,
    take: &mut Take<'_>,
) -> Result<Vec<String>, PlanError> {
    let fail = |why| PlanError::Table { path: path.to_owned(), why };
    let bad = |e: csv::Error| fail(e.to_string());
    let separator = match colsep.map(|regex| delimiter(regex.as_str())) {
        None if path.extension().is_some_and(|end| end == "tsv") => b'\t',
        None => b',',
        Some(Ok(text)) if text.len() == 1 => text[0],
        Some(_) => return Err(fail("its columns are separated by one character".into())),
    };
    let strict = Strict { inner: open(path)?, separator, place: Place::Top, line: 1, opened: 1 };
    let mut reader = csv::ReaderBuilder::new().delimiter(separator).from_reader(strict);
    let cells = |row: &csv::ByteRecord| -> Vec<String> {
        row.iter().map(|cell| text::from_bytes(cell).into_owned()).collect()
    };
    let names = cells(reader.byte_headers().map_err(bad)?);
    let mut row = csv::ByteRecord::new();
    while reader.read_byte_record(&mut row).map_err(bad)? {
        take(&cells(&row))?;
    }
    Ok(names)
}

/// Calls `take` for every line of a file of JSON objects. Returns the names of the columns, which
/// are the keys of the first object.
pub(super) fn json(path: &Path, take: &mut Take<'_>) -> Result<Vec<String>, PlanError> {
    let mut names: Vec<String> = Vec::new();
    let mut number = 0;
    let how = Reading::default();
    lines(path, &how, &mut |line| {
        number += 1;
        let fail = |why| PlanError::Line { path: path.to_owned(), line: number, why };
        if line.trim().is_empty() {
            return Ok(());
        }
        let bad = |_| fail("the line is not a JSON object");
        let object: IndexMap<String, &RawValue> = serde_json::from_str(line).map_err(bad)?;
        if names.is_empty() {
            names = object.keys().cloned().collect();
        }
        if object.len() != names.len() || !names.iter().all(|name| object.contains_key(name)) {
            return Err(fail("the object has not the same keys as the first one"));
        }
        // Numbers stay as they are written: 0.10, 1e5.
        let value = |value: &&RawValue| match value.get() {
            "null" => Ok(String::new()),
            text if text.starts_with('"') => serde_json::from_str(text).map_err(bad),
            text => Ok(text.to_owned()),
        };
        let row: Result<Vec<String>, _> =
            names.iter().filter_map(|name| object.get(name)).map(value).collect();
        take(&row?)
    })?;
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    type Table = fn(&Path, &mut Take<'_>) -> Result<Vec<String>, PlanError>;

    fn read(table: Table, text: &str) -> Result<(Vec<String>, Vec<String>), String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let mut rows = Vec::new();
        let names = table(file.path(), &mut |row| {
            rows.push(row.join("|"));
            Ok(())
        });
        let why = |e: PlanError| e.to_string().split_once(':').unwrap().1.to_owned();
        Ok((names.map_err(why)?, rows))
    }

    #[test]
    fn csv_as_programs_write_it() {
        let text = "lr,note\r\n0.1,\"a, \"\"b\"\"\"\r\n\r\n0.2,\"two\nlines\"\n0.3,";
        let csv: Table = |path, take| super::csv(path, None, take);
        let (names, rows) = read(csv, text).unwrap();
        assert_eq!(names, ["lr", "note"]);
        assert_eq!(rows, ["0.1|a, \"b\"", "0.2|two\nlines", "0.3|"]);
        assert!(read(csv, "a,b\n1,2\n3\n").unwrap_err().contains("line: 3"));
        assert!(read(csv, "a,b\n1,\"x\n2,y\n").unwrap_err().contains("line 2 is never closed"));
        for text in ["a,b\n1,\"x\n2,\"y\"\n3,\"z\"\n", "a,b\n1,\"Hello\" he said\n"] {
            assert!(read(csv, text).unwrap_err().contains("line 2 is closed in the middle"));
        }
        let (names, rows) = read(csv, "\u{feff}\"a,\"\"\",b\n5\" disk,\"\"").unwrap();
        assert_eq!((names.join("|"), rows.join("|")), ("a,\"|b".into(), "5\" disk|".into()));
    }

    #[test]
    fn columns_with_other_separators() {
        for (separator, text) in
            [(r"\t", "a\tb\n1,5\t2"), ("\t", "a\tb\n1,5\t2"), (";", "a;b\n1,5;2")]
        {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join(if separator == r"\t" { "x.tsv" } else { "x.csv" });
            std::fs::write(&path, text).unwrap();
            let regex = Regex::new(separator).unwrap();
            for colsep in [None, Some(&regex)].into_iter().skip(usize::from(separator != r"\t")) {
                let mut rows = Vec::new();
                let names = super::csv(&path, colsep, &mut |row| {
                    rows.push(row.join("|"));
                    Ok(())
                });
                assert_eq!((names.unwrap().join("|"), rows), ("a|b".into(), vec!["1,5|2".into()]));
            }
        }
        let several = Regex::new(" +").unwrap();
        assert!(super::csv(Path::new("/dev/null"), Some(&several), &mut |_| Ok(())).is_err());
    }

    #[test]
    fn objects_one_a_line() {
        let text = "{\"b\": 1, \"a\": \"x y\"}\n\n{\"a\": null, \"b\": [1, 2]}\n\
            {\"b\": 12345678901234567890123 , \"a\":0.10}\n";
        let (names, rows) = read(json, text).unwrap();
        assert_eq!(
            (names, rows),
            (
                vec!["b".into(), "a".into()],
                vec!["1|x y".into(), "[1, 2]|".into(), "12345678901234567890123|0.10".into()]
            )
        );
        assert_eq!(read(json, "[1]").unwrap_err(), "1: the line is not a JSON object");
        assert!(
            read(json, "{\"a\":1}\n{\"b\":1}").unwrap_err().starts_with("2: the object has not")
        );
    }
}
