//! `configuration.md`: the keys that the configuration's structs read. Every default and every choice on the page is tried against the real parser.

use nbos::config::BUILT_IN;
use nbos_node::internal::Config;
use toml::{Table, Value};

use super::Page;
use super::shape::{Field, Presence, Shape, Sources};

const INTRODUCTION: &str =
    "`nbos up` and `nbos node` read `./cluster.toml`, or the file that `--config` names. Only `[[node]]` is \
    required. An unknown key is an error, so a misspelt key cannot go unnoticed.

    An environment variable overrides a key of a table. Its name is `NBOS_`, the table, two underscores and the key: \
    `NBOS_CLUSTER__REPLICAS=1`.";

pub(crate) fn page() -> String {
    let sources = Sources::read();
    let tables = sources.fields("runtime/node/src/config/schema.rs", "Config");
    let mut page = Page::new("Configuration", "the doc comments of the configuration's structs");
    page.paragraph(INTRODUCTION);
    for table in &tables {
        section(&mut page, &[table]);
    }
    page.0
}

/// The keys of a table, of each table of a list, or of each table of a map.
fn keys(shape: &Shape) -> Option<&[Field]> {
    match shape {
        Shape::Table(fields) => Some(fields),
        Shape::List(inner) | Shape::Map(inner) => keys(inner),
        Shape::Scalar(_) | Shape::Choice(_) => None,
    }
}

/// `path` has the fields from the top of the file down to the table.
fn section(page: &mut Page, path: &[&Field]) {
    let table = path[path.len() - 1];
    let name = path.iter().map(|it| it.name.as_str()).collect::<Vec<_>>().join(".");
    let header = match table.shape {
        Shape::List(_) => format!("`[[{name}]]`"),
        Shape::Map(_) => format!("`[{name}.NAME]`"),
        _ => format!("`[{name}]`"),
    };
    page.heading(path.len() + 1, &header);
    page.paragraph(table.description());
    let fields = keys(&table.shape).expect("a table").iter();
    let (tables, plain): (Vec<_>, Vec<_>) = fields.partition(|it| keys(&it.shape).is_some());
    for key in plain {
        let (meaning, stated) = match key.description().rsplit_once(" Default: ") {
            Some((meaning, stated)) => (meaning, Some(stated.trim_end_matches('.'))),
            None => (key.description(), None),
        };
        let (kind, default) = (type_name(&key.shape), default(path, key, stated));
        page.item(0, &format!("**`{}`** ({kind}; {default}). {meaning}", key.name));
        choices(page, path, key);
    }
    for inner in tables {
        section(page, &[path, &[inner]].concat());
    }
}

fn choices(page: &mut Page, path: &[&Field], key: &Field) {
    let (shape, is_list) = match &key.shape {
        Shape::List(inner) => (&**inner, true),
        shape => (shape, false),
    };
    let Shape::Choice(variants) = shape else { return };
    for (written, meaning) in variants {
        let name = &key.name;
        assert!(
            !meaning.is_empty(),
            "the value {written} of `{name}` has no description: give it a doc comment, then run `just reference`"
        );
        let value: Value = written.replace("= N", "= 1").parse().expect("TOML");
        let value = if is_list { Value::Array(vec![value]) } else { value };
        assert!(
            read(path, key, Some(&value)).is_some(),
            "`{name}` does not take {written}"
        );
        page.item(1, &format!("`{written}`: {meaning}"));
    }
}

fn type_name(shape: &Shape) -> String {
    match shape {
        Shape::Scalar(name) => (*name).to_owned(),
        Shape::List(inner) => format!("list of {}", plural(inner)),
        Shape::Map(inner) => format!("table of {}", plural(inner)),
        Shape::Choice(_) => "one of the values below".to_owned(),
        Shape::Table(_) => "table".to_owned(),
    }
}

fn plural(shape: &Shape) -> String {
    match shape {
        Shape::Scalar(name) if name.ends_with('s') => format!("{name}es"),
        Shape::Scalar(name) => format!("{name}s"),
        Shape::List(inner) => format!("lists of {}", plural(inner)),
        Shape::Choice(_) => "the values below".to_owned(),
        Shape::Map(_) | Shape::Table(_) => "tables".to_owned(),
    }
}

/// The default as the doc comment states it, else as the shipped `cluster.toml` has it, else the empty value.
fn default(path: &[&Field], key: &Field, stated: Option<&str>) -> String {
    let literal = stated.and_then(|it| it.strip_prefix('`')?.strip_suffix('`')?.parse::<Value>().ok());
    let value = match (key.presence, literal, stated) {
        (Presence::Required, ..) => return "required".to_owned(),
        (Presence::Optional, _, None) => return "not set by default".to_owned(),
        (Presence::Optional, _, Some(words)) | (_, None, Some(words)) => return format!("default: {words}"),
        (Presence::HasDefault, Some(value), _) => Some(value),
        (Presence::HasDefault, None, None) => shipped(path, key).or_else(|| empty(&key.shape)),
    };
    let unset = read(path, key, None).expect("the smallest configuration is read");
    let value = value.filter(|value| read(path, key, Some(value)).as_ref() == Some(&unset));
    let Some(value) = value else {
        panic!(
            "the default of `{}` of {} is not stated, or stated wrongly: show it in cluster.toml, or end its doc comment \
             with \"Default: `VALUE`.\", then run `just reference`",
            key.name, key.place
        )
    };
    match value {
        Value::Integer(bytes) if bytes > 0 && bytes % (1 << 20) == 0 => {
            format!("default `{bytes}`, which is {} MiB", bytes >> 20)
        }
        Value::Array(items) if !items.is_empty() => {
            let items: Vec<_> = items.iter().map(|item| format!("`{item}`")).collect();
            format!("default {}", items.join(", "))
        }
        value => format!("default `{value}`"),
    }
}

fn shipped(path: &[&Field], key: &Field) -> Option<Value> {
    let file = Value::Table(BUILT_IN.parse().expect("cluster.toml is TOML"));
    let table = path.iter().try_fold(&file, |table, field| table.get(&field.name))?;
    table.get(&key.name).cloned()
}

fn empty(shape: &Shape) -> Option<Value> {
    match shape {
        Shape::List(_) => Some(Value::Array(Vec::new())),
        Shape::Map(_) => Some(Value::Table(Table::new())),
        Shape::Scalar(_) | Shape::Choice(_) | Shape::Table(_) => None,
    }
}

/// The result of reading the smallest file that has this table, with or without a value for `key`.
fn read(path: &[&Field], key: &Field, value: Option<&Value>) -> Option<Config> {
    let mut inner = value.map(|value| (key.name.clone(), value.clone()));
    for field in path.iter().rev() {
        let required = keys(&field.shape)?
            .iter()
            .filter(|it| it.presence == Presence::Required);
        let required = required.map(|it| (it.name.clone(), empty(&it.shape).unwrap_or_else(|| "x".into())));
        let table = Value::Table(required.chain(inner).collect());
        let value = match field.shape {
            Shape::List(_) => Value::Array(vec![table]),
            Shape::Map(_) => Value::Table(Table::from_iter([("x".to_owned(), table)])),
            _ => table,
        };
        inner = Some((field.name.clone(), value));
    }
    let mut config = Config::parse(&Table::from_iter(inner).to_string()).ok()?;
    config.text.clear();
    Some(config)
}
