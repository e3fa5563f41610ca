//! Reading of values: what ends one, what separates its columns, and which are left out.

use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use bytes::Bytes;
use filch_disk::links;
use filch_types::{limits, text};
use regex::Regex;

use super::PlanError;
use super::sources::{Kind, Source, Take};

/// The way in which values are read.
#[derive(Clone, Debug)]
pub(crate) struct Reading {
    /// Bytes that end a value in a file.
    pub(crate) delimiter: Vec<u8>,
    /// Separator of the columns in a value.
    pub(crate) colsep: Option<Regex>,
    /// True if the first value of each source names it, or its columns.
    pub(crate) header: bool,
    /// Sides on which white space is removed: left, right.
    pub(crate) trim: [bool; 2],
    /// True if values are left out that are empty, or only white space.
    pub(crate) skip_empty: bool,
    /// True if all sources are linked, and shorter ones begin again.
    pub(crate) link: bool,
    /// True if the tasks come in a random order.
    pub(crate) shuffle: bool,
    /// The present portion of stdin, if that is read in portions.
    pub(crate) stdin: Option<Bytes>,
    /// Number of values of stdin in front of that portion. A header is in each portion, and does not count.
    pub(crate) earlier: u64,
}

impl Default for Reading {
    fn default() -> Self {
        Self {
            delimiter: b"\n".to_vec(),
            colsep: None,
            header: false,
            trim: [false; 2],
            skip_empty: false,
            link: false,
            shuffle: false,
            stdin: None,
            earlier: 0,
        }
    }
}

impl Reading {
    /// Returns the byte at the end of a value if stdin gives the first values, and tasks need none that come later.
    pub(crate) fn streams(&self, sources: &[Source]) -> Option<u8> {
        let is_alone = !self.link && sources.get(1).is_none_or(|next| !next.linked);
        let is_first = sources.first()?.kind == Kind::Lines("-".into());
        let [end] = *self.delimiter else { return None };
        (is_first && is_alone && !self.shuffle).then_some(end)
    }

    /// Goes on with the next portion of stdin.
    pub(crate) fn set_portion(&mut self, portion: Bytes) {
        if let Some(last) = self.stdin.replace(portion) {
            let values = last.split_inclusive(|byte| self.delimiter == [*byte]).count() as u64;
            self.earlier += values.saturating_sub(u64::from(self.header));
        }
    }

    /// Returns the line of some input that names its columns, with its end. It is empty if there is none.
    pub(crate) fn header_of<'a>(&self, input: &'a [u8]) -> &'a [u8] {
        let mut lines = input.split_inclusive(|byte| self.delimiter == [*byte]);
        let counts =
            |line: &&[u8]| !self.skips(line.strip_suffix(&*self.delimiter).unwrap_or(line));
        lines.find(counts).filter(|_| self.header).unwrap_or_default()
    }

    /// Returns whether a value is left out.
    pub(super) fn skips(&self, value: &[u8]) -> bool {
        self.skip_empty && value.trim_ascii().is_empty()
    }

    /// Returns what cuts values into columns and calls `take` with them.
    pub(super) fn columns<'a>(&'a self, take: &'a mut Take<'a>) -> Columns<'a> {
        Columns { how: self, take, names: None, record: Vec::new(), width: 1 }
    }
}

pub(super) struct Columns<'a> {
    how: &'a Reading,
    take: &'a mut Take<'a>,
    /// Names from the first value.
    pub(super) names: Option<Vec<String>>,
    record: Vec<String>,
    pub(super) width: usize,
}

impl Columns<'_> {
    pub(super) fn value(&mut self, value: &str) -> Result<(), PlanError> {
        let [left, right] = self.how.trim;
        let mut count = 0;
        let mut add = |column: &str| {
            let column = if left { column.trim_start() } else { column };
            let column = if right { column.trim_end() } else { column };
            match self.record.get_mut(count) {
                Some(old) => {
                    old.clear();
                    old.push_str(column);
                }
                None => self.record.push(column.to_owned()),
            }
            count += 1;
        };
        match &self.how.colsep {
            None => add(value),
            Some(sep) => sep.split(value).for_each(add),
        }
        let record = &self.record[..count];
        self.width = self.width.max(count);
        if self.how.header && self.names.is_none() {
            self.names = Some(record.to_vec());
            return Ok(());
        }
        (self.take)(record)
    }
}

/// Opens a file of values; `-` is stdin.
pub(crate) fn open(path: &Path) -> Result<Box<dyn Read + Send>, PlanError> {
    if path == Path::new("-") {
        return Ok(Box::new(std::io::stdin()));
    }
    Ok(Box::new(open_file(path)?))
}

/// Opens a file that is not stdin.
pub(crate) fn open_file(path: &Path) -> Result<File, PlanError> {
    let file = open_to_send(&text::to_path(&path.to_string_lossy()));
    file.map_err(|source| PlanError::Read { path: path.to_owned(), source })
}

/// Opens a file whose content goes to other machines, unless another user has chosen a private one.
pub(crate) fn open_to_send(path: &Path) -> std::io::Result<File> {
    let file = File::open(path)?;
    match links::exposes(path, links::Among::Planted)? {
        true => Err(std::io::Error::other(format!("it {}", links::EXPOSED))),
        false => Ok(file),
    }
}

/// Calls `take` for every value, without its delimiter. The last one needs none.
pub(super) fn lines(
    path: &Path,
    how: &Reading,
    take: &mut dyn FnMut(&str) -> Result<(), PlanError>,
) -> Result<(), PlanError> {
    let (from, mut number): (Box<dyn Read>, u64) = match &how.stdin {
        Some(portion) if path == Path::new("-") => (Box::new(&portion[..]), how.earlier),
        _ => (open(path)?, 0),
    };
    let mut reader = BufReader::with_capacity(64 * 1024, from);
    let end = how.delimiter.as_slice();
    let last = end.last().copied().unwrap_or(b'\n');
    let mut line = Vec::new();
    let fail = |line, why| PlanError::Line { path: path.to_owned(), line, why };
    loop {
        line.clear();
        loop {
            let room = (limits::MAX_TEXT + end.len()).saturating_sub(line.len()) as u64;
            let n = reader.by_ref().take(room).read_until(last, &mut line);
            let n = n.map_err(|source| PlanError::Read { path: path.to_owned(), source })?;
            if n == 0 || line.ends_with(end) {
                break;
            }
        }
        if line.is_empty() {
            return Ok(());
        }
        number += 1;
        if line.ends_with(end) {
            line.truncate(line.len() - end.len());
        } else if line.len() > limits::MAX_TEXT {
            return Err(fail(number, "the line is longer than 64 KiB"));
        }
        if line.contains(&0) {
            return Err(fail(
                number,
                "the line contains a NUL byte; -0 reads values that end with one",
            ));
        }
        if !how.skips(&line) {
            take(&text::from_bytes(&line))?;
        }
    }
}

/// Returns the bytes of a text in which `\n`, `\r`, `\t`, `\\`, `\0`, `\101` and `\x1f` stand for one
/// byte each.
pub(crate) fn delimiter(text: &str) -> Result<Vec<u8>, String> {
    if text.is_empty() {
        return Err("it is empty; -0 reads values that end with a NUL byte".into());
    }
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let [first, after @ ..] = rest {
        let (byte, used) =
            if *first == b'\\' { escaped(after) } else { None }.unwrap_or((*first, 0));
        bytes.push(byte);
        rest = &after[used..];
    }
    Ok(bytes)
}

/// Returns the byte for which the text after a backslash stands, and the length of that text.
fn escaped(text: &[u8]) -> Option<(u8, usize)> {
    let number = |digits: Option<&[u8]>, radix| {
        u8::from_str_radix(std::str::from_utf8(digits?).ok()?, radix).ok()
    };
    Some(match text.first()? {
        b'n' => (b'\n', 1),
        b'r' => (b'\r', 1),
        b't' => (b'\t', 1),
        b'\\' => (b'\\', 1),
        b'x' => (number(text.get(1..3), 16)?, 3),
        b'0'..=b'7' => match number(text.get(..3), 8) {
            Some(byte) => (byte, 3),
            None => (number(text.get(..1), 8)?, 1),
        },
        _ => return None,
    })
}

/// Reads the text between records of a stream. Without one, a record may end anywhere.
pub(crate) fn boundary(text: &str) -> Result<Vec<u8>, String> {
    if text.is_empty() { Ok(Vec::new()) } else { delimiter(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_of_a_slow_input_are_counted_from_its_beginning() {
        for (header, portions) in
            [(false, ["1\n", "2\n3\n", "4\n\0\n"]), (true, ["h\n", "h\n2\n3\n", "h\n4\n\0\n"])]
        {
            let mut how = Reading { header, ..Reading::default() };
            portions.into_iter().for_each(|portion| how.set_portion(portion.into()));
            let error = lines(Path::new("-"), &how, &mut |_| Ok(())).unwrap_err().to_string();
            assert!(error.starts_with("-:5: "), "{error}");
        }
    }

    fn read(bytes: &[u8], how: &Reading) -> Result<Vec<String>, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), bytes).unwrap();
        let mut out = Vec::new();
        let mut take = |line: &str| {
            out.push(line.to_owned());
            Ok(())
        };
        let done = lines(file.path(), how, &mut take);
        done.map(|()| out).map_err(|e| {
            let text = e.to_string();
            text.split_once(':').map_or(text.clone(), |(_, why)| why.to_owned())
        })
    }

    #[test]
    fn files_of_lines() {
        let plain = Reading::default();
        assert_eq!(read(b"a\nb\n", &plain).unwrap(), ["a", "b"]);
        assert_eq!(read(b"a\n\nb", &plain).unwrap(), ["a", "", "b"]);
        assert_eq!(read(b"\xff\n", &plain).unwrap(), ["\u{10ffff}"]);
        assert_eq!(read(b"", &plain).unwrap(), [""; 0]);
        assert_eq!(read(&[b'x'; 65_536], &plain).unwrap().len(), 1);
        assert_eq!(read(&[b'x'; 70_000], &plain).unwrap_err(), "1: the line is longer than 64 KiB");
        assert!(read(b"a\0\n", &plain).unwrap_err().starts_with("1: the line contains a NUL byte"));
        let of = |end: &str| Reading { delimiter: delimiter(end).unwrap(), ..Reading::default() };
        assert_eq!(read(b"a\nb\0c", &of(r"\0")).unwrap(), ["a\nb", "c"]);
        assert_eq!(read(b"a, b,c, d", &of(", ")).unwrap(), ["a", "b,c", "d"]);
        assert_eq!(read(b"a\r\nb\nc\r\n", &of(r"\r\n")).unwrap(), ["a", "b\nc"]);
        assert_eq!(delimiter(r"$\n\x1f\\\101\0x\q\").unwrap(), b"$\n\x1f\\A\0x\\q\\");
        let skip = Reading { skip_empty: true, ..Reading::default() };
        assert_eq!(read(b"a\n\nb\n", &skip).unwrap(), ["a", "b"]);
    }

    #[test]
    fn columns_and_names() {
        let mut out = Vec::new();
        let mut take = |record: &[String]| {
            out.push(record.join("|"));
            Ok(())
        };
        let how = Reading {
            colsep: Some(Regex::new(",").unwrap()),
            header: true,
            trim: [true; 2],
            ..Reading::default()
        };
        let mut columns = how.columns(&mut take);
        for line in ["n , m", " 1, 2 ", "3", " , 4"] {
            columns.value(line).unwrap();
        }
        assert_eq!((columns.names.unwrap(), columns.width), (vec!["n".into(), "m".into()], 2));
        assert_eq!(out, ["1|2", "3", "|4"]);
    }
}
