//! A table as people save it: with any usual delimiter, below a title, with blank lines, its columns named in any letter case.

use std::borrow::Cow;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;

use encoding_rs::WINDOWS_1252;

use super::decimals::Decimals;
use super::fields::Fields;
use super::source::{Bounded, MAX_LINE, Source, fault};
use crate::error::Error;

/// The delimiter that makes the most columns of the header is the table's. In a tie the last one is.
const DELIMITERS: [u8; 4] = *b",;|\t";

/// How a row of sums begins. Names of users and jobs are seldom capitalised.
const TOTALS: [&str; 6] = ["Total", "TOTAL", "Totals", "Grand Total", "Sum", "SUM"];

/// The header is among so many lines with text.
const MAX_TITLE: usize = 50;

/// Lines that one row may take, where a quoted text has line breaks.
const MAX_ROW: u64 = 100;

#[derive(Debug)]
pub(super) struct Rows {
    lines: Lines,
    header: Header,
    /// The column that takes the fields which a row has too many.
    free_text: Option<usize>,
}

#[derive(Debug)]
struct Header {
    delimiter: u8,
    /// As the file spells them.
    names: Vec<String>,
}

impl Rows {
    /// The header is the first line with a column of `signs`. Without such a line, the first line is what errors show.
    pub(super) fn new(source: Source, signs: &[&str]) -> Result<Self, Error> {
        let (path, reader) = source.lines();
        let mut lines = Lines {
            path,
            reader,
            number: 0,
        };
        let mut splitters = DELIMITERS.map(|delimiter| (delimiter, Fields::new(delimiter)));
        let (mut first, mut titles) = (None, 0);
        while titles < MAX_TITLE
            && let Some(line) = lines.next()?
        {
            let ways = splitters.iter_mut().map(|(delimiter, fields)| {
                fields.split(&line);
                Header {
                    delimiter: *delimiter,
                    names: fields.iter().map(str::to_owned).collect(),
                }
            });
            let best = ways.max_by_key(|header| header.names.len());
            let Some(header) = best.filter(|header| header.width() > 0) else {
                continue;
            };
            if signs.iter().any(|sign| header.place(sign).is_some()) {
                return Ok(Self {
                    lines,
                    header,
                    free_text: None,
                });
            }
            first.get_or_insert(header);
            titles += 1;
        }
        match first {
            Some(header) => Ok(Self {
                lines,
                header,
                free_text: None,
            }),
            None => Err(Error::Empty { path: lines.path }),
        }
    }

    pub(super) fn has(&self, column: &str) -> bool {
        self.column(column).is_some()
    }

    /// Where a column is, if the table has it.
    pub(super) fn column(&self, column: &str) -> Option<usize> {
        self.header.place(column)
    }

    /// Where these columns are; others are ignored.
    pub(super) fn columns<const N: usize>(&self, wanted: [&'static str; N]) -> Result<[usize; N], Error> {
        let mut places = [0; N];
        for (place, column) in places.iter_mut().zip(wanted) {
            *place = self.column(column).ok_or_else(|| self.lacks(column, and(&wanted)))?;
        }
        Ok(places)
    }

    /// Allows pipes without quotes in these columns. Where a column that is `used` lies between two of them, its place would be a guess.
    pub(super) fn allow_pipes(&mut self, columns: &[&str], used: impl IntoIterator<Item = usize>) {
        let places = columns.iter().filter_map(|column| self.column(column));
        let (first, last) = (places.clone().min(), places.max());
        let is_clear = !used.into_iter().any(|used| first < Some(used) && Some(used) < last);
        self.free_text = first.filter(|_| is_clear && self.header.delimiter == b'|');
    }

    pub(super) fn lacks(&self, column: &'static str, needed: String) -> Error {
        Error::NoColumn {
            path: self.lines.path.clone(),
            column,
            needed,
            found: self.found(),
        }
    }

    /// Hands every row to `each`, which may say what is wrong with it.
    pub(super) fn read(self, mut each: impl FnMut(Row<'_>) -> Result<(), String>) -> Result<PathBuf, Error> {
        let Self {
            mut lines,
            header,
            free_text,
        } = self;
        let (mut fields, decimals) = (
            Fields::new(header.delimiter),
            Decimals::new(header.delimiter, header.width()),
        );
        let (least, most) = (header.width(), header.names.len());
        let mut ahead = None;
        while let Some(text) = ahead.take().map_or_else(|| lines.next(), |text| Ok(Some(text)))? {
            let line = lines.number;
            let is_comment = text.starts_with('#');
            if !fields.split(&text) {
                ahead = lines.finish_row(text, &mut fields, &header)?;
            }
            // Files that were joined have their header more than once.
            if fields.iter().all(str::is_empty) || fields.iter().eq(&header.names) || TOTALS.contains(&fields.get(0)) {
                continue;
            }
            if let Some(column) = free_text.filter(|_| !is_comment) {
                fields.join(column, fields.count().saturating_sub(most));
            }
            let count = fields.count();
            if count < least || fields.iter().skip(most).any(|field| !field.is_empty()) {
                if is_comment {
                    continue;
                }
                return Err(lines.blame(line, format!("{count} columns where the first line has {most}")));
            }
            each(Row {
                fields: &fields,
                decimals: &decimals,
                line,
            })
            .map_err(|why| lines.blame(line, why))?;
        }
        match decimals.doubt() {
            Some((line, why)) => Err(lines.blame(line, why)),
            None => Ok(lines.path),
        }
    }

    pub(super) fn unknown(self) -> Error {
        Error::Unknown {
            found: self.found(),
            path: self.lines.path,
        }
    }

    fn found(&self) -> String {
        let (names, most) = (self.header.names.join(", ").replace(char::is_control, "?"), 200);
        match names.char_indices().nth(most) {
            Some((end, _)) => format!("{}…", &names[..end]),
            None => names,
        }
    }
}

impl Header {
    /// `Submit Time` is `submit_time`, and `Job Id` is `JobID`.
    fn place(&self, column: &str) -> Option<usize> {
        let is_it = |name: &String| {
            ["_", ""]
                .iter()
                .any(|gap| name.replace([' ', '-', '\u{a0}'], gap).eq_ignore_ascii_case(column))
        };
        self.names.iter().position(is_it)
    }

    /// Columns up to the last one with a name: some programs end every line with the delimiter.
    fn width(&self) -> usize {
        self.names
            .iter()
            .rposition(|name| !name.is_empty())
            .map_or(0, |last| last + 1)
    }
}

#[derive(Debug)]
struct Lines {
    path: PathBuf,
    reader: BufReader<Bounded>,
    /// Of the line that was read last, from 1.
    number: u64,
}

impl Lines {
    /// A line that is no UTF-8 is read as Excel saves it on Windows. Only names can differ by that.
    fn next(&mut self) -> Result<Option<String>, Error> {
        let mut bytes = Vec::new();
        if self
            .reader
            .read_until(b'\n', &mut bytes)
            .map_err(|error| fault(&self.path, error))?
            == 0
        {
            return Ok(None);
        }
        self.number += 1;
        let western = |bytes: &[u8]| WINDOWS_1252.decode_without_bom_handling(bytes).0.into_owned();
        Ok(Some(
            String::from_utf8(bytes).unwrap_or_else(|error| western(error.as_bytes())),
        ))
    }

    /// Reads the other lines of a row in which a quote is open. A stray quote must not swallow the rows after it: where the line and the
    /// next one both have all columns, the quote is a letter, and that next line is returned.
    fn finish_row(&mut self, mut text: String, fields: &mut Fields, header: &Header) -> Result<Option<String>, Error> {
        let is_row = |line: &str| line.split(char::from(header.delimiter)).count() >= header.width();
        let (began, mut next) = (self.number, self.next()?);
        if is_row(&text) && next.as_deref().is_none_or(is_row) {
            return Ok(next);
        }
        while let Some(line) = next.filter(|_| text.len() as u64 <= MAX_LINE && self.number - began < MAX_ROW) {
            text += &line;
            if fields.split(&text) {
                return Ok(None);
            }
            next = self.next()?;
        }
        Err(self.blame(began, "a quote is not closed".to_owned()))
    }

    fn blame(&self, line: u64, why: String) -> Error {
        Error::BadLine {
            path: self.path.clone(),
            line,
            why,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Row<'a> {
    fields: &'a Fields,
    decimals: &'a Decimals,
    line: u64,
}

impl<'a> Row<'a> {
    pub(super) fn text(self, column: usize) -> &'a str {
        self.fields.get(column)
    }

    /// The text of a number with a decimal point, whichever sign the table has for that.
    pub(super) fn figure(self, column: usize) -> Cow<'a, str> {
        self.decimals.with_point(self.text(column), self.line)
    }
}

fn and(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [only] => (*only).to_owned(),
        [others @ .., last] => format!("{} and {last}", others.join(", ")),
    }
}
