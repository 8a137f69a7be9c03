//! The shape of what serde reads into a Rust type, with the type's doc comments. Doc comments exist only in the sources, so these are parsed.

use std::collections::BTreeMap;

use syn::{Attribute, Expr, Fields, GenericArgument, Item, Lit, Meta, PathArguments, Type};

use crate::repository::tidy::files;

#[derive(Clone)]
pub(super) enum Shape {
    /// Named as the reference shows it: `integer`, `string`, `path` and so on.
    Scalar(&'static str),
    List(Box<Shape>),
    Map(Box<Shape>),
    /// The variants of an enum as TOML writes them, each with its description.
    Choice(Vec<(String, String)>),
    Table(Vec<Field>),
}

#[derive(Clone)]
pub(super) struct Field {
    pub(super) name: String,
    pub(super) doc: String,
    pub(super) shape: Shape,
    pub(super) presence: Presence,
    /// The file and the type, for messages.
    pub(super) place: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Presence {
    Required,
    /// An `Option`.
    Optional,
    HasDefault,
}

impl Field {
    #[track_caller]
    pub(super) fn description(&self) -> &str {
        let (name, place) = (&self.name, &self.place);
        assert!(
            !self.doc.is_empty(),
            "`{name}` of {place} has no description: give it a doc comment, then run `just reference`"
        );
        &self.doc
    }
}

/// The Rust files of the product, by their paths.
pub(super) struct Sources(BTreeMap<String, String>);

impl Sources {
    pub(super) fn read() -> Self {
        let mut sources = files(".rs");
        sources.retain(|path, _| path.contains("/src/") && !path.starts_with("integration/"));
        Self(sources)
    }

    /// The fields of the struct that `name` stands for in `file`.
    pub(super) fn fields(&self, file: &str, name: &str) -> Vec<Field> {
        match self.of_type(file, &syn::parse_str(name).expect("the name of a type")) {
            Shape::Table(fields) => fields,
            _ => panic!("{name} of {file} is not a struct"),
        }
    }

    fn of_type(&self, file: &str, kind: &Type) -> Shape {
        let (path, arguments) = split(kind);
        let inner = || self.of_type(file, arguments.last().expect("a type argument"));
        match path.last().map_or("", String::as_str) {
            "bool" => Shape::Scalar("boolean"),
            "u16" | "u32" | "u64" | "usize" | "i32" | "i64" => Shape::Scalar("integer"),
            "f64" | "Ratio" => Shape::Scalar("number"),
            "String" => Shape::Scalar("string"),
            "PathBuf" => Shape::Scalar("path"),
            "SocketAddr" | "NodeAddress" => Shape::Scalar("address with port"),
            "IpAddr" => Shape::Scalar("IP address"),
            "Value" => Shape::Scalar("any"),
            "Option" => inner(),
            "Vec" => Shape::List(Box::new(inner())),
            "BTreeMap" => Shape::Map(Box::new(inner())),
            _ => {
                let (file, item) = self.definition(file, &path);
                self.of_item(file, &item)
            }
        }
    }

    /// Of several types with one name, the one in the crate that the path or an import names counts, else the one nearest to `file`.
    fn definition(&self, file: &str, path: &[String]) -> (&str, Item) {
        let name = path.last().expect("a name");
        let home = path[0]
            .strip_prefix("nbos_")
            .or_else(|| imported_from(&self.0[file], name));
        let folder = home.map(|name| format!("{name}/src/"));
        let mentions = |text: &str| {
            ["struct", "enum"]
                .iter()
                .any(|it| text.contains(&format!("{it} {name} ")))
        };
        let is_it = |item: &Item| match item {
            Item::Struct(it) => it.ident == name && is_read(&it.attrs),
            Item::Enum(it) => it.ident == name && is_read(&it.attrs),
            _ => false,
        };
        self.0
            .iter()
            .filter(|(other, text)| folder.as_ref().is_none_or(|it| other.contains(it)) && mentions(text))
            .filter_map(|(other, text)| {
                let items = syn::parse_file(text).expect("valid Rust").items;
                Some((other.as_str(), items.into_iter().find(is_it)?))
            })
            .max_by_key(|(other, _)| other.bytes().zip(file.bytes()).take_while(|(a, b)| a == b).count())
            .unwrap_or_else(|| {
                panic!(
                    "{name} of {file} does not derive Deserialize: name its shape in {}",
                    file!()
                )
            })
    }

    fn of_item(&self, file: &str, item: &Item) -> Shape {
        match item {
            Item::Struct(it) => {
                let read = it
                    .fields
                    .iter()
                    .filter(|field| !serde(&field.attrs).contains_key("skip"));
                let own = Vec::from_iter(read.map(|field| self.field(file, it, field)));
                // A field named `*` has the other keys of the same table.
                let is_other = |inner: &&Field| own.iter().all(|it| it.name != inner.name);
                let keys = own.iter().flat_map(|field| match &field.shape {
                    Shape::Table(inner) if field.name == "*" => inner.iter().filter(is_other).collect(),
                    _ => vec![field],
                });
                Shape::Table(keys.cloned().collect())
            }
            Item::Enum(it) => {
                let options = serde(&it.attrs);
                if let Some(written) = options.get("try_from").filter(|it| *it != "String") {
                    return Shape::Table(self.fields(file, written));
                }
                let variants = it.variants.iter();
                Shape::Choice(variants.map(|it| (spelling(it, &options), doc(&it.attrs))).collect())
            }
            _ => unreachable!("only structs and enums are looked up"),
        }
    }

    fn field(&self, file: &str, owner: &syn::ItemStruct, field: &syn::Field) -> Field {
        let options = serde(&field.attrs);
        let presence = if split(&field.ty).0 == ["Option"] {
            Presence::Optional
        } else if options.contains_key("default") || serde(&owner.attrs).contains_key("default") {
            Presence::HasDefault
        } else {
            Presence::Required
        };
        let own_name = || field.ident.as_ref().expect("a named field").to_string();
        Field {
            name: options.get("rename").cloned().unwrap_or_else(own_name),
            doc: doc(&field.attrs),
            shape: self.of_type(file, &field.ty),
            presence,
            place: format!("{} in {file}", owner.ident),
        }
    }
}

/// The other crate of ours from which a file imports this name, without `nbos_`.
fn imported_from<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.split("\nuse nbos_").skip(1).find_map(|rest| {
        let (home, names) = rest.split(';').next()?.split_once("::")?;
        let mut names = names.split(|it: char| !it.is_alphanumeric());
        names.any(|it| it == name).then_some(home)
    })
}

/// `"own"`, or `{ policy = "fixed", size = N }` for an enum with a tag.
fn spelling(variant: &syn::Variant, options: &BTreeMap<String, String>) -> String {
    let is_snake = options.get("rename_all").is_some_and(|it| it == "snake_case");
    let mut name = String::new();
    for letter in variant.ident.to_string().chars() {
        if is_snake && letter.is_uppercase() && !name.is_empty() {
            name.push('_');
        }
        name.push(letter.to_ascii_lowercase());
    }
    match (options.get("tag"), &variant.fields) {
        (Some(tag), Fields::Named(fields)) => {
            let names = fields.named.iter().filter_map(|field| field.ident.as_ref());
            let rest: String = names.map(|name| format!(", {name} = N")).collect();
            format!("{{ {tag} = \"{name}\"{rest} }}")
        }
        _ => format!("\"{name}\""),
    }
}

/// The names in a type's path, and its type arguments.
fn split(kind: &Type) -> (Vec<String>, Vec<&Type>) {
    let Type::Path(kind) = kind else {
        panic!("only named types are known to {}", file!())
    };
    let segments = &kind.path.segments;
    let mut arguments = Vec::new();
    if let Some(PathArguments::AngleBracketed(given)) = segments.last().map(|it| &it.arguments) {
        for argument in &given.args {
            if let GenericArgument::Type(kind) = argument {
                arguments.push(kind);
            }
        }
    }
    (segments.iter().map(|it| it.ident.to_string()).collect(), arguments)
}

fn is_read(attributes: &[Attribute]) -> bool {
    let derives = attributes.iter().filter(|it| it.path().is_ident("derive"));
    derives
        .filter_map(|it| it.meta.require_list().ok())
        .any(|list| list.tokens.to_string().contains("Deserialize"))
}

/// The options of `#[serde(…)]`; one without a value has an empty one.
fn serde(attributes: &[Attribute]) -> BTreeMap<String, String> {
    let mut options = BTreeMap::new();
    for attribute in attributes.iter().filter(|it| it.path().is_ident("serde")) {
        let parsed = attribute.parse_nested_meta(|option| {
            let value = option.value().ok().map(|it| it.parse::<syn::LitStr>()).transpose()?;
            let name = option.path.require_ident()?.to_string();
            options.insert(name, value.map(|it| it.value()).unwrap_or_default());
            Ok(())
        });
        parsed.expect("options of serde");
    }
    options
}

fn doc(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter_map(|attribute| match &attribute.meta {
        Meta::NameValue(it) if it.path.is_ident("doc") => match &it.value {
            Expr::Lit(syn::ExprLit {
                lit: Lit::Str(line), ..
            }) => Some(line.value().trim().to_owned()),
            _ => None,
        },
        _ => None,
    });
    let paragraphs = lines.collect::<Vec<_>>().join("\n");
    // Further paragraphs are for programmers.
    paragraphs.split("\n\n").next().unwrap_or_default().replace('\n', " ")
}
