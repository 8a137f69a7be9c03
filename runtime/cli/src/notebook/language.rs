//! The languages in which a run can set parameters and environment variables. Pure.

use super::literal::Literal;

const PYTHON_KEYWORDS: &str = "False None True and as assert async await break class continue def del elif else except finally \
                               for from global if import in is lambda nonlocal not or pass raise return try while with yield";
const R_KEYWORDS: &str = "if else repeat while function for in next break TRUE FALSE NULL Inf NaN NA";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Language {
    Python,
    R,
    Bash,
}

impl Language {
    /// The language with this name, or that of the usual kernelspec with this name.
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name.to_lowercase().as_str() {
            "python" | "python3" | "pysparkkernel" => Some(Self::Python),
            "r" | "ir" | "sparkrkernel" => Some(Self::R),
            "bash" => Some(Self::Bash),
            _ => None,
        }
    }

    /// Refuses a name that no variable can have.
    pub(super) fn check(self, name: &str) -> Result<(), String> {
        let is_among = |words: &str, name: &str| words.split(' ').any(|word| word == name);
        let (is_valid, variable) = match self {
            Self::Python => {
                let is_word = name.starts_with(|it| it == '_' || unicode_ident::is_xid_start(it))
                    && name.chars().all(unicode_ident::is_xid_continue);
                (is_word && !is_among(PYTHON_KEYWORDS, name), "a Python")
            }
            Self::R => {
                let name = name.trim_start_matches('_');
                let is_word = name.strip_prefix('.').unwrap_or(name).starts_with(char::is_alphabetic)
                    && name.chars().all(|it| it.is_alphanumeric() || matches!(it, '.' | '_'));
                (is_word && !is_among(R_KEYWORDS, name), "an R")
            }
            Self::Bash => (is_shell_name(name), "a bash"),
        };
        match is_valid {
            true => Ok(()),
            false => Err(format!("`{name}` cannot be the name of {variable} variable")),
        }
    }

    /// The line that sets a variable, as papermill writes it.
    pub(super) fn assignment(self, name: &str, value: &Literal) -> Result<String, String> {
        self.check(name)?;
        match self {
            Self::Python => Ok(python_assignment(name, value)),
            Self::R => Ok(format!("{} = {}\n", name.trim_start_matches('_'), in_r(value))),
            Self::Bash => {
                let value = match value {
                    Literal::List(values) => {
                        let words: Option<Vec<String>> = values.iter().map(bash_word).collect();
                        words.map(|words| format!("({})", words.join(" ")))
                    }
                    Literal::None => Some(String::new()),
                    other => bash_word(other),
                };
                let value = value.ok_or_else(|| format!("`{name}`: bash has no dictionaries and no lists in lists"))?;
                Ok(format!("{name}={value}\n"))
            }
        }
    }

    /// Code that sets environment variables, and leaves no other trace. The names have passed [`is_shell_name`].
    pub(crate) fn exports(self, variables: &[(String, String)]) -> String {
        let texts = variables
            .iter()
            .map(|(name, value)| (name.clone(), Literal::Text(value.clone())));
        let all = Literal::Dict(texts.collect());
        let has = |wanted: &str| variables.iter().any(|(name, _)| name == wanted);
        match self {
            Self::Python => {
                let mut code = format!("__import__('os').environ.update({all})\n");
                // Python has read these two at its start.
                if has("TZ") {
                    code.push_str("__import__('time').tzset()\n");
                }
                if has("PYTHONPATH") {
                    code.push_str("__import__('sys').path[1:1] = filter(None, __import__('os').environ['PYTHONPATH'].split(':'))\n");
                }
                code
            }
            Self::R => format!("invisible(do.call(Sys.setenv, {}))\n", in_r(&all)),
            Self::Bash => {
                let lines = variables
                    .iter()
                    .map(|(name, value)| format!("export {name}={}\n", bash_text(value)));
                // The kernel's shell is interactive, and would write the values into ~/.bash_history.
                format!("set +o history\n{}set -o history\n", lines.collect::<String>())
            }
        }
    }
}

/// Whether every shell takes this name for a variable.
pub(crate) fn is_shell_name(name: &str) -> bool {
    name.starts_with(|it: char| !it.is_ascii_digit()) && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')
}

pub(super) fn python_assignment(name: &str, value: &Literal) -> String {
    format!("{name} = {value}\n")
}

fn in_r(value: &Literal) -> String {
    let list = |items: Vec<String>| format!("list({})", items.join(", "));
    match value {
        Literal::None => "NULL".to_owned(),
        Literal::Bool(value) => value.to_string().to_uppercase(),
        Literal::Int(digits) => digits.clone(),
        Literal::Float(value) => nbos_notebook::float_repr(*value)
            .replace("nan", "NaN")
            .replace("inf", "Inf"),
        Literal::Text(text) => r_text(text),
        Literal::List(values) => list(values.iter().map(in_r).collect()),
        Literal::Dict(entries) => {
            let entries = entries
                .iter()
                .map(|(key, value)| format!("{} = {}", r_text(key), in_r(value)));
            list(entries.collect())
        }
    }
}

/// Python's `\xfc` is a letter, but R's is a byte.
fn r_text(text: &str) -> String {
    let letters = text.chars().map(|letter| match letter {
        '\'' => letter.to_string(),
        ' '..='~' | '\n' | '\r' | '\t' => letter.escape_default().to_string(),
        ..='\u{ffff}' => format!("\\u{:04x}", u32::from(letter)),
        _ => format!("\\U{:08x}", u32::from(letter)),
    });
    format!("\"{}\"", letters.collect::<String>())
}

fn bash_word(value: &Literal) -> Option<String> {
    match value {
        Literal::None => Some("''".to_owned()),
        Literal::Bool(value) => Some(value.to_string()),
        Literal::Int(digits) => Some(digits.clone()),
        Literal::Float(value) => Some(nbos_notebook::float_repr(*value)),
        Literal::Text(text) => Some(bash_text(text)),
        Literal::List(_) | Literal::Dict(_) => None,
    }
}

/// As Python's `shlex.quote`. The kernel types the code into a terminal, where a tab or an escape would be a key.
fn bash_text(text: &str) -> String {
    if !text.is_empty()
        && text
            .chars()
            .all(|it| it.is_ascii_alphanumeric() || "_@%+=:,./-".contains(it))
    {
        return text.to_owned();
    }
    let letters = text.chars().map(|letter| match letter {
        '\'' => "'\"'\"'".to_owned(),
        _ if letter.is_ascii_control() => format!("'$'\\x{:02x}''", u32::from(letter)),
        _ => letter.to_string(),
    });
    format!("'{}'", letters.collect::<String>())
}
