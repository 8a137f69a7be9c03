//! The fields of one row of a table.

use csv_core::{ReadRecordResult, Reader, ReaderBuilder};

#[derive(Debug)]
pub(super) struct Fields {
    delimiter: u8,
    reader: Reader,
    /// All fields without what is between them, and where each one ends.
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Fields {
    pub(super) fn new(delimiter: u8) -> Self {
        Self {
            delimiter,
            reader: ReaderBuilder::new().delimiter(delimiter).build(),
            bytes: Vec::new(),
            ends: Vec::new(),
        }
    }

    /// Takes another row. False when a quote is open at its end: then quotes count as letters.
    pub(super) fn split(&mut self, row: &str) -> bool {
        let has_quotes = row.contains('"');
        if has_quotes && self.split_quoted(row) {
            return true;
        }
        self.bytes.clear();
        self.ends.clear();
        for field in row.split(char::from(self.delimiter)) {
            self.bytes.extend_from_slice(field.as_bytes());
            self.ends.push(self.bytes.len());
        }
        !has_quotes
    }

    fn split_quoted(&mut self, row: &str) -> bool {
        let row = format!("{row}\n");
        self.bytes.resize(row.len(), 0);
        self.ends.resize(row.len(), 0);
        self.reader.reset();
        let (result, _, _, count) = self.reader.read_record(row.as_bytes(), &mut self.bytes, &mut self.ends);
        self.ends.truncate(count);
        result == ReadRecordResult::Record
    }

    /// Makes one field of this column and so many after it.
    pub(super) fn join(&mut self, column: usize, more: usize) {
        if more > 0 {
            self.ends.drain(column..column + more);
        }
    }

    pub(super) fn count(&self) -> usize {
        self.ends.len()
    }

    /// Without white space, and without the quotes that are left where a space stood before them.
    pub(super) fn get(&self, column: usize) -> &str {
        let Some(end) = self.ends.get(column) else { return "" };
        let start = column.checked_sub(1).map_or(0, |before| self.ends[before]);
        let text = std::str::from_utf8(&self.bytes[start..*end]).unwrap_or_default();
        let text = text.trim_start_matches('\u{feff}').trim();
        text.strip_prefix('"')
            .and_then(|text| text.strip_suffix('"'))
            .unwrap_or(text)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &str> {
        (0..self.count()).map(|column| self.get(column))
    }
}
