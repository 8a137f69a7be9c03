//! Whether a table writes `1.5` or `1,5`. `1,500` may be either of two numbers, so another number of the table has to tell.

use std::borrow::Cow;
use std::cell::{Cell, OnceCell};

#[derive(Debug)]
pub(super) struct Decimals {
    /// In countries that write a decimal comma, spreadsheets put another sign between columns.
    expects_commas: bool,
    point: Sign,
    comma: Sign,
}

#[derive(Debug, Default)]
struct Sign {
    /// A number has it where it cannot separate thousands.
    is_decimal: Cell<bool>,
    /// The first number in which it could, with its line.
    doubtful: OnceCell<(u64, String)>,
}

impl Decimals {
    pub(super) fn new(delimiter: u8, columns: usize) -> Self {
        Self {
            expects_commas: delimiter != b',' && columns > 1,
            point: Sign::default(),
            comma: Sign::default(),
        }
    }

    /// Takes either sign for the decimal one; [`Self::doubt`] says afterwards whether that was safe. Other texts stay as they are.
    pub(super) fn with_point<'a>(&self, text: &'a str, line: u64) -> Cow<'a, str> {
        let digits = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
        let parts = text.split_once(['.', ',']);
        let Some((whole, fraction)) = parts.filter(|(whole, fraction)| digits(whole) && digits(fraction)) else {
            return text.into();
        };
        let (sign, number) = match text.contains(',') {
            true => (&self.comma, text.replace(',', ".").into()),
            false => (&self.point, text.into()),
        };
        if fraction.len() == 3 && (1..=3).contains(&whole.len()) && !whole.starts_with('0') {
            sign.doubtful.get_or_init(|| (line, text.to_owned()));
        } else {
            sign.is_decimal.set(true);
        }
        number
    }

    /// The line of a number that the whole table has left ambiguous, and what to do about it.
    pub(super) fn doubt(&self) -> Option<(u64, String)> {
        let (points, commas) = (self.point.is_decimal.get(), self.comma.is_decimal.get());
        let comma = self.comma.doubtful.get().filter(|_| points || !commas);
        let point = self
            .point
            .doubtful
            .get()
            .filter(|_| commas || (self.expects_commas && !points));
        let (line, text) = comma.or(point)?;
        let advice =
            "save the table without separators of thousands, and with commas between its columns and decimal points";
        Some((*line, format!("`{text}` may be a fraction or thousands: {advice}")))
    }
}
