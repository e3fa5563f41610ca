//! Cuts one stream into pieces at the ends of records, for `--pipe`.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};

use memchr::memmem;

use super::input::FileSpan;

/// Maximum size of a piece. A longer record has probably another end than the one that was given.
const MOST: usize = 1 << 30;
/// Number of bytes that are read at once, at least.
const CHUNK: usize = 64 * 1024;
/// Size from which pieces go into files at once. Only their last `CHUNK` is looked at here.
const LONG: usize = 4 * CHUNK;

/// The way in which a stream is cut.
#[derive(Clone, Debug)]
pub(crate) struct Cut {
    /// Size of a piece in bytes, as far as its records allow.
    pub(crate) block: usize,
    /// Number of records in a piece, instead of its size.
    pub(crate) records: Option<usize>,
    /// Number of lines in a record, or of whatever else ends like a line.
    pub(crate) lines: usize,
    /// Bytes at the beginning of each record.
    pub(crate) start: Vec<u8>,
    /// Bytes at the end of each record.
    pub(crate) end: Vec<u8>,
    /// True if the first line is put in front of every piece.
    pub(crate) header: bool,
    /// True if a piece goes on to the end of a record, false if it stops at the last end before its
    /// size.
    pub(crate) beyond: bool,
}

/// Stream from which bytes can go elsewhere without being looked at.
pub(crate) trait ToFile: Read {
    /// Passes over `n` bytes of a file. Returns false if it is something else, or has fewer.
    fn skip(&mut self, n: u64) -> io::Result<bool>;
    /// Returns `len` bytes of the file, which begin `back` bytes before the next one.
    fn part(&mut self, back: u64, len: u64) -> io::Result<FileSpan>;
    /// Copies at most `n` bytes. Returns fewer at the end only.
    fn copy_to(&mut self, to: &mut File, n: u64) -> io::Result<u64>;
}

/// One piece of a stream: the header, what is in a file, and the rest.
pub(crate) struct Piece<'a> {
    pub(crate) header: &'a [u8],
    pub(crate) begun: Begun,
    pub(crate) rest: &'a [u8],
}

/// Bytes of a piece that are in a file.
pub(crate) enum Begun {
    No,
    /// All but the header, in the file that is cut.
    All(FileSpan),
    /// The header and the first bytes, in a new file.
    First(File),
}

/// The pieces of a stream. They are lent one by one from a buffer that is used again.
pub(crate) struct Pieces<R> {
    from: R,
    how: Cut,
    /// Bytes that end one record and begin the next.
    between: Vec<u8>,
    header: Option<Vec<u8>>,
    /// Number of bytes of the next piece that were written to its file. `held` follows them.
    written: usize,
    held: Vec<u8>,
    /// Length of the piece at the beginning of `held` that was lent last.
    lent: usize,
    ended: bool,
    /// False if a record was so long that the end of a piece was not in its last `CHUNK`.
    direct: bool,
}

impl<R: ToFile> Pieces<R> {
    pub(crate) fn new(from: R, how: Cut) -> Self {
        let between = [how.end.as_slice(), &how.start].concat();
        let header = (!how.header).then(Vec::new);
        let plain = how.records.is_none() && how.lines == 1;
        let direct = plain && how.block >= LONG && between.len() < CHUNK / 2;
        Self {
            from,
            how,
            between,
            header,
            written: 0,
            held: Vec::new(),
            lent: 0,
            ended: false,
            direct,
        }
    }

    /// Reads at least `n` bytes, unless the stream ends before.
    fn fill(&mut self, n: usize) -> std::io::Result<()> {
        let read = self.from.by_ref().take(n as u64).read_to_end(&mut self.held)?;
        self.ended |= read < n;
        Ok(())
    }

    /// Takes the first line, if it belongs in front of every piece.
    fn begin(&mut self) -> std::io::Result<()> {
        while self.header.is_none() {
            let line = memchr::memchr(b'\n', &self.held).map(|at| at + 1);
            if let Some(end) = line.or(self.ended.then_some(self.held.len())) {
                self.header = Some(self.held.drain(..end).collect());
            } else {
                self.fill(CHUNK)?;
            }
        }
        Ok(())
    }

    /// Returns the end of the first record that ends after `at`.
    fn next_end(&self, at: usize) -> Option<usize> {
        // A record may end exactly there.
        let from = at.saturating_sub(self.how.end.len());
        let found = memmem::find(self.held.get(from..)?, &self.between)?;
        Some(from + found + self.how.end.len()).filter(|end| self.written + *end > 0)
    }

    /// Returns the length of the next piece in `held`, if enough was read to know it.
    fn cut(&self) -> Option<usize> {
        if let Some(records) = self.how.records {
            return (0..records).try_fold(0, |at, _| self.record(at));
        }
        let block = self.how.block - self.written;
        if self.held.len() < block {
            return None;
        }
        match () {
            () if self.between.is_empty() => Some(block),
            () if self.how.lines > 1 => self.records(block),
            () => self.last_end(block).or_else(|| self.next_end(block + 1)),
        }
    }

    /// Returns the end of the record that begins at `at`.
    fn record(&self, at: usize) -> Option<usize> {
        (0..self.how.lines).try_fold(at, |at, _| self.next_end(at + self.how.end.len().max(1)))
    }

    /// Returns the end of the records that make a piece, one by one.
    fn records(&self, block: usize) -> Option<usize> {
        let mut end = None;
        loop {
            let next = self.record(end.unwrap_or(0));
            match next {
                Some(next) if next < block => end = Some(next),
                Some(next) if next == block => return Some(next),
                _ if self.how.beyond => return next,
                _ => return end.or(next),
            }
        }
    }

    /// Returns the end of the last record that ends within the size of a piece, if it counts.
    fn last_end(&self, block: usize) -> Option<usize> {
        let most = (block + self.how.start.len()).min(self.held.len());
        let last = memmem::rfind(&self.held[..most], &self.between).filter(|_| !self.how.beyond);
        last.map(|at| at + self.how.end.len()).filter(|end| self.written + *end > 0)
    }

    /// Passes over the next piece up to its last `CHUNK`. What cannot be read again goes to a file, if there
    /// is a place for it.
    fn pass(&mut self, file: impl FnOnce() -> io::Result<Option<File>>) -> io::Result<Passed> {
        let n = self.how.block - CHUNK - self.held.len();
        let (passed, copied) = if self.from.skip(n as u64)? {
            (Passed::Over, n)
        } else if let Some(mut to) = file()? {
            to.write_all(self.header.as_deref().unwrap_or_default())?;
            to.write_all(&self.held)?;
            let copied = self.from.copy_to(&mut to, n as u64)? as usize;
            (Passed::To(to), copied)
        } else {
            return Ok(Passed::No);
        };
        self.ended |= copied < n;
        self.written = self.held.len() + copied;
        self.held.clear();
        Ok(passed)
    }

    /// Reads the bytes that were passed over.
    fn read_passed(&mut self, passed: Passed) -> io::Result<()> {
        let mut held = Vec::with_capacity(self.written + self.held.len());
        match passed {
            Passed::No => {}
            Passed::Over => {
                let back = (self.written + self.held.len()) as u64;
                self.from.part(back, self.written as u64)?.copy(&mut held)?;
            }
            Passed::To(mut file) => {
                let header = self.header.as_ref().map_or(0, Vec::len) as u64;
                file.seek(SeekFrom::Start(header))?;
                file.read_to_end(&mut held)?;
            }
        }
        held.append(&mut self.held);
        self.held = held;
        self.written = 0;
        Ok(())
    }

    /// Returns the next piece, or `None` at the end. `file` makes an empty file for a long one,
    /// unless there is no place for it.
    pub(crate) fn next_piece(
        &mut self,
        file: impl FnOnce() -> io::Result<Option<File>>,
    ) -> io::Result<Option<Piece<'_>>> {
        self.held.drain(..std::mem::take(&mut self.lent));
        self.written = 0;
        self.begin()?;
        let mut passed = Passed::No;
        if self.direct && !self.ended && self.held.len() + LONG / 2 < self.how.block {
            passed = self.pass(file)?;
        }
        let cut = loop {
            let block = self.how.block.saturating_sub(self.written);
            let far =
                |p: &Self| !p.how.beyond && p.held.len() >= block && p.last_end(block).is_none();
            if self.written > 0 && far(self) {
                self.direct = false;
                self.read_passed(std::mem::take(&mut passed))?;
            }
            match self.cut() {
                Some(cut) => break cut,
                None if self.ended && self.written + self.held.len() == 0 => return Ok(None),
                None if self.ended => break self.held.len(),
                None if self.held.len() > MOST => {
                    let why = "no record ends within 1 GiB; --recend says what ends one";
                    return Err(io::Error::other(why));
                }
                None => {
                    let missing = block.saturating_sub(self.held.len());
                    // Twice as much each time: what is here is looked through again.
                    let more = if missing == 0 || self.how.records.is_some() {
                        self.held.len()
                    } else {
                        missing
                    };
                    self.fill(more.max(CHUNK))?;
                }
            }
        };
        self.lent = cut;
        let begun = match passed {
            Passed::No => Begun::No,
            Passed::To(file) => Begun::First(file),
            Passed::Over => {
                let back = (self.written + self.held.len()) as u64;
                Begun::All(self.from.part(back, (self.written + cut) as u64)?)
            }
        };
        let header = self.header.as_deref().unwrap_or_default();
        Ok(Some(Piece { header, begun, rest: &self.held[..cut] }))
    }
}

/// What became of the first bytes of a piece.
#[derive(Default)]
enum Passed {
    #[default]
    No,
    /// They were passed over in their file.
    Over,
    To(File),
}

/// Returns the number of bytes that a text such as `10M` or `100k` stands for.
pub(crate) fn size(text: &str) -> Result<usize, String> {
    let help = || "write it like 100k, 10M or 1G".to_owned();
    let cut = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(cut);
    // As for GNU parallel: small letters are powers of 1000, large ones of 1024.
    let factor = match unit {
        "" => 1u32,
        "k" => 1000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "K" => 1 << 10,
        "M" => 1 << 20,
        "G" => 1 << 30,
        _ => return Err(help()),
    };
    let bytes = number.parse::<f64>().map_err(|_| help())? * f64::from(factor);
    if bytes < 1.0 || bytes > MOST as f64 { Err(help()) } else { Ok(bytes as usize) }
}

#[cfg(test)]
mod tests {
    use super::super::Input;
    use super::*;
    use proptest::prelude::*;

    impl ToFile for &[u8] {
        fn skip(&mut self, _: u64) -> io::Result<bool> {
            Ok(false)
        }
        fn part(&mut self, _: u64, _: u64) -> io::Result<FileSpan> {
            unreachable!("nothing was skipped")
        }
        fn copy_to(&mut self, to: &mut File, n: u64) -> io::Result<u64> {
            io::copy(&mut self.take(n), to)
        }
    }

    const LINES: fn() -> Cut = || Cut {
        block: 4,
        records: None,
        lines: 1,
        start: Vec::new(),
        end: b"\n".to_vec(),
        header: false,
        beyond: false,
    };

    fn cut(text: &str, how: Cut) -> Vec<String> {
        let mut pieces = Pieces::new(text.as_bytes(), how);
        let mut all = Vec::new();
        while let Some(piece) = pieces.next_piece(|| Ok(None)).unwrap() {
            all.push(String::from_utf8([piece.header, piece.rest].concat()).unwrap());
        }
        all
    }

    #[test]
    fn long_pieces_are_the_same_through_files() {
        let lines = |len: usize| "x".repeat(len - 1) + "\n";
        // Short records, records that end just around the size, and some longer than a piece.
        let texts = [
            lines(100).repeat(30_000),
            lines(LONG).repeat(5) + &lines(7),
            lines(LONG - 1) + &lines(1).repeat(3 * LONG),
            lines(3) + &lines(LONG + CHUNK) + &lines(5 * LONG) + &lines(10).repeat(LONG),
            "n\n".to_owned() + &lines(LONG - 2) + "end",
        ];
        for (text, beyond, header) in texts
            .iter()
            .flat_map(|t| [(t, false, false), (t, true, false), (t, false, true), (t, true, true)])
        {
            let how = Cut { block: LONG, beyond, header, ..LINES() };
            let want = cut(text, how.clone());
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, text).unwrap();
            let from_file = through_files(Input::open(file.path()).unwrap(), how.clone());
            for got in [through_files(text.as_bytes(), how), from_file] {
                let lens = |all: &[String]| all.iter().map(String::len).collect::<Vec<_>>();
                assert!(got == want, "{beyond} {header}: {:?}, not {:?}", lens(&got), lens(&want));
            }
        }
    }

    /// Cuts a stream whose long pieces go through files.
    fn through_files(from: impl ToFile, how: Cut) -> Vec<String> {
        let mut pieces = Pieces::new(from, how);
        let mut got = Vec::new();
        while let Some(piece) = pieces.next_piece(|| tempfile::tempfile().map(Some)).unwrap() {
            let mut bytes = piece.header.to_vec();
            match piece.begun {
                Begun::No => bytes.extend(piece.rest),
                Begun::All(part) => part.copy(&mut bytes).unwrap(),
                Begun::First(mut file) => {
                    file.rewind().unwrap();
                    bytes.clear();
                    file.read_to_end(&mut bytes).unwrap();
                    bytes.extend(piece.rest);
                }
            }
            got.push(String::from_utf8(bytes).unwrap());
        }
        got
    }

    #[test]
    fn pieces_end_where_records_do() {
        assert_eq!(cut("a\nb\nc\nd", LINES()), ["a\nb\n", "c\nd"]);
        assert_eq!(cut("abcdef\ng\n", LINES()), ["abcdef\n", "g\n"]);
        assert_eq!(cut("a\nbcde\nf\n", Cut { beyond: true, ..LINES() }), ["a\nbcde\n", "f\n"]);
        assert_eq!(cut("a\nb\nc\n", Cut { records: Some(2), ..LINES() }), ["a\nb\n", "c\n"]);
        assert_eq!(cut("\n\na\n", Cut { records: Some(1), ..LINES() }), ["\n", "\n", "a\n"]);
        let fasta = Cut { records: Some(1), start: b">".to_vec(), end: Vec::new(), ..LINES() };
        assert_eq!(cut(">a\nAC\n>b\nG\n", fasta), [">a\nAC\n", ">b\nG\n"]);
        assert_eq!(
            cut("n\n1\n22\n3\n", Cut { header: true, ..LINES() }),
            ["n\n1\n", "n\n22\n", "n\n3\n"]
        );
        let pairs = |block, beyond| Cut { lines: 2, block, beyond, ..LINES() };
        assert_eq!(cut("a\nb\nc\nd\ne\nf\ng\n", pairs(9, false)), ["a\nb\nc\nd\n", "e\nf\ng\n"]);
        assert_eq!(cut("a\nb\nc\nd\ne\n", pairs(3, false)), ["a\nb\n", "c\nd\n", "e\n"]);
        assert_eq!(cut("a\nb\nc\nd\ne\n", pairs(5, true)), ["a\nb\nc\nd\n", "e\n"]);
        let two = Cut { records: Some(2), lines: 2, ..LINES() };
        assert_eq!(cut("a\nb\nc\nd\ne\n", two), ["a\nb\nc\nd\n", "e\n"]);
        assert_eq!(cut("abcdefghi", Cut { end: Vec::new(), ..LINES() }), ["abcd", "efgh", "i"]);
        assert!(cut("", LINES()).is_empty());
    }

    #[test]
    fn sizes() {
        for (text, want) in
            [("100", 100), ("100k", 100_000), ("10K", 10_240), ("1.5M", 1_572_864), ("1G", 1 << 30)]
        {
            assert_eq!(size(text), Ok(want));
        }
        assert!(
            size("").is_err() && size("5x").is_err() && size("0").is_err() && size("2G").is_err()
        );
    }

    proptest! {
        #[test]
        fn nothing_is_lost(text in "[ab>\n]{0,60}", block in 1usize..9, records in 0usize..4, beyond: bool) {
            let records = Some(records).filter(|n| *n > 0);
            for (start, end) in [("", "\n"), (">", ""), (">", "\n")] {
                let how = Cut { block, records, start: start.into(), end: end.into(), beyond, ..LINES() };
                let pieces = cut(&text, how);
                prop_assert_eq!(pieces.concat(), text.clone());
                for pair in pieces.windows(2) {
                    prop_assert!(pair[0].ends_with(end) && pair[1].starts_with(start));
                }
            }
        }
    }
}
