//! Parameters in the names of notebooks: `out-{n:03d}.ipynb`, as papermill fills them in with Python's `str.format`.

use std::path::{Path, PathBuf};
use std::process::Command;

use nbos_protocol::KernelId;
use nbos_protocol::time::now_us;

use super::literal::Literal;
use super::{Error, Parameters};

/// The values for the names of one run.
pub(crate) struct Template<'a> {
    parameters: &'a Parameters,
    run_uuid: String,
    began_us: u64,
}

impl<'a> Template<'a> {
    pub(crate) fn new(parameters: &'a Parameters) -> Self {
        Self {
            parameters,
            run_uuid: KernelId::random().to_string(),
            began_us: now_us(),
        }
    }

    /// Braces that name no parameter stay in the name. `unknown` gets the text between them.
    pub(crate) fn fill(&self, path: &Path, unknown: &mut Vec<String>) -> Result<PathBuf, Error> {
        let Some(text) = path.to_str() else {
            return Ok(path.to_owned());
        };
        let refuse = |why| Error::Parameters(format!("{text}: {why}; for a brace itself, write it twice"));
        self.filled(text, unknown).map(PathBuf::from).map_err(refuse)
    }

    fn filled(&self, mut rest: &str, unknown: &mut Vec<String>) -> Result<String, String> {
        let mut name = String::new();
        while let Some(at) = rest.find(['{', '}']) {
            let (brace, after) = rest[at..].split_at(1);
            name.push_str(&rest[..at]);
            if let Some((field, after)) = after
                .split_once('}')
                .filter(|_| brace == "{" && !after.starts_with('{'))
            {
                name += &self.field(field)?.unwrap_or_else(|| {
                    unknown.push(field.to_owned());
                    format!("{{{field}}}")
                });
                rest = after;
            } else {
                name.push_str(brace);
                rest = after.strip_prefix(brace).unwrap_or(after);
            }
        }
        Ok(name + rest)
    }

    fn field(&self, field: &str) -> Result<Option<String>, String> {
        let (place, format) = field.split_once(':').unwrap_or((field, ""));
        let mut keys = place.split('[').map(|key| key.trim_end_matches(']'));
        let first = keys.next().and_then(|name| self.parameters.get(name));
        let found = first.and_then(|first| keys.try_fold(first, item));
        let text = match (found, place) {
            (Some(value), _) => formatted(value, format),
            (None, "pm[run_uuid]") => formatted(&Literal::Text(self.run_uuid.clone()), format),
            (None, "pm[current_datetime_local]") => self.time(&[], format, ""),
            (None, "pm[current_datetime_utc]") => self.time(&["-u"], format, "+00:00"),
            (None, _) => return Ok(None),
        };
        text.map(Some)
            .ok_or_else(|| format!("`{place}` cannot be written in the format `{format}`"))
    }

    /// The program `date` knows the time zone and all of `strftime`, except Python's `%f`.
    fn time(&self, options: &[&str], format: &str, zone: &str) -> Option<String> {
        let format = match format {
            "" => format!("%F %T.%f{zone}"),
            given => given.to_owned(),
        };
        let format = format.replace("%f", &format!("{:06}", self.began_us % 1_000_000));
        let words = [format!("-d@{}", self.began_us / 1_000_000), format!("+{format}")];
        let output = Command::new("date").args(options).args(words).output().ok()?;
        let text = String::from_utf8(output.stdout).ok()?;
        output.status.success().then(|| text.trim_end_matches('\n').to_owned())
    }
}

fn item<'a>(value: &'a Literal, key: &str) -> Option<&'a Literal> {
    match value {
        Literal::List(values) => values.get(key.parse::<usize>().ok()?),
        Literal::Dict(entries) => entries.iter().find(|(name, _)| name == key).map(|(_, value)| value),
        _ => None,
    }
}

/// Python's formats as far as names need them: `[[fill]align][0][width][.precision][type]`. The types are `s d f e g %`.
fn formatted(value: &Literal, format: &str) -> Option<String> {
    let (padding, format) = match format.rfind(['<', '>', '^']) {
        Some(at) => format.split_at(at + 1),
        None => ("", format),
    };
    let (sizes, kind) = format.split_at(format.trim_end_matches(['s', 'd', 'f', 'e', 'g', '%']).len());
    let (width, precision) = match sizes.split_once('.') {
        Some((width, precision)) => (width, Some(usize::from(precision.parse::<u8>().ok()?))),
        None => (sizes, None),
    };
    let number = match value {
        Literal::Int(digits) => digits.parse().ok(),
        Literal::Float(value) => Some(*value),
        _ => None,
    };
    let digits = precision.unwrap_or(6);
    let text = match (value, kind, precision) {
        (Literal::Text(text), "" | "s", _) => text.chars().take(precision.unwrap_or(usize::MAX)).collect(),
        (Literal::Int(digits), "" | "d", None) => digits.clone(),
        (Literal::Float(value), "", None) => nbos_notebook::float_repr(*value),
        (_, "", None) => value.to_string().replace('"', "'"),
        (_, "f", _) => format!("{:.digits$}", number?),
        (_, "%", _) => format!("{:.digits$}%", number? * 100.0),
        (_, "e", _) => scientific(number?, digits).map(|(mantissa, power)| format!("{mantissa}e{power:+03}"))?,
        (_, "g", _) => general(number?, digits.max(1))?,
        _ => return None,
    };
    let has_zeros = width.starts_with('0');
    let width = if width.is_empty() { 0 } else { width.parse::<u8>().ok()? };
    let missing = usize::from(width).saturating_sub(text.chars().count());
    let usual = if has_zeros { '0' } else { ' ' };
    let (fill, align) = match padding.chars().collect::<Vec<_>>()[..] {
        [] if number.is_some() && has_zeros => {
            let (sign, digits) = text.split_at(usize::from(text.starts_with('-')));
            return Some(format!("{sign}{}{digits}", "0".repeat(missing)));
        }
        [] if number.is_some() => (usual, '>'),
        [] => (usual, '<'),
        [align] => (usual, align),
        [fill, align] => (fill, align),
        _ => return None,
    };
    let before = match align {
        '<' => 0,
        '^' => missing / 2,
        _ => missing,
    };
    let fill = fill.to_string();
    Some(format!(
        "{}{text}{}",
        fill.repeat(before),
        fill.repeat(missing - before)
    ))
}

/// The mantissa and the power of ten.
fn scientific(number: f64, decimals: usize) -> Option<(String, isize)> {
    let text = format!("{number:.decimals$e}");
    let (mantissa, power) = text.split_once('e')?;
    Some((mantissa.to_owned(), power.parse().ok()?))
}

/// At most so many significant digits, with a power of ten only for very large and very small numbers.
fn general(number: f64, digits: usize) -> Option<String> {
    let trimmed = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    let (mantissa, power) = scientific(number, digits - 1)?;
    Some(match (digits - 1).checked_add_signed(-power).filter(|_| power >= -4) {
        Some(decimals) => trimmed(&format!("{number:.decimals$}")),
        None => format!("{}e{power:+03}", trimmed(&mantissa)),
    })
}
