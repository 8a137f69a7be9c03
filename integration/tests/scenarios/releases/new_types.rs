//! A type that is new since the release, and that a program reaches through the crate `nbos`, is `#[non_exhaustive]`, so that it can grow.
//!
//! The sources are read, not compiled. Items of one name in one crate count as one, which can only make more of them reachable.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use syn::visit::{self, Visit};
use syn::{Item, Type, UseTree, Visibility};

use crate::releases::interfaces::released;
use crate::repository::tidy::files;

/// A crate, and an item or module in it. The crate's own name stands for its root module.
type Name = (String, String);

#[test]
fn new_public_types_are_non_exhaustive() {
    let (manifests, mut api) = (files("Cargo.toml"), Api::default());
    for (path, text) in files(".rs").iter().filter(|(path, _)| !path.contains("test")) {
        let Some((folder, module)) = path.split_once("src/") else {
            continue;
        };
        let package = manifests[&format!("{folder}Cargo.toml")]
            .split('"')
            .nth(1)
            .expect("a package's name");
        api.read(&package.replace('-', "_"), module, text);
    }
    let (mut reached, mut open) = (BTreeSet::new(), vec![("nbos".to_owned(), "nbos".to_owned())]);
    while let Some(name) = open.pop() {
        if reached.insert(name.clone()) {
            open.extend(api.mentions.get(&name).into_iter().flatten().cloned());
        }
    }
    assert!(
        reached.contains(&("nbos_python".into(), "Options".into())),
        "a field of the configuration is not reached"
    );

    // A released type may have moved or have a new name, but its members are the same.
    let list = fs::read_to_string(released("74f5774", "types.txt")).expect("the list is there");
    let old: BTreeSet<_> = list.lines().filter_map(members).collect();
    api.exhaustive
        .retain(|(name, members)| reached.contains(name) && !old.contains(members));
    assert!(
        api.exhaustive.is_empty(),
        "these need #[non_exhaustive]: {:?}",
        api.exhaustive
    );
}

/// The fields or variants in a line of `types.txt`, without those of the variants.
fn members(line: &str) -> Option<Vec<String>> {
    let mut depth = 0;
    let outermost = line.split_once(" { ")?.1.chars().filter(|letter| {
        depth += i32::from("({".contains(*letter));
        let is_outside = depth == 0;
        depth -= i32::from(")}".contains(*letter));
        is_outside && *letter != '}'
    });
    Some(
        outermost
            .collect::<String>()
            .split_whitespace()
            .map(str::to_owned)
            .collect(),
    )
}

#[derive(Default)]
struct Api {
    /// For each public item or module, the names that it leads a program to.
    mentions: BTreeMap<Name, BTreeSet<Name>>,
    /// The types that a program can build by a literal or match in full, with their fields or variants.
    exhaustive: Vec<(Name, Vec<String>)>,
}

impl Api {
    fn read(&mut self, package: &str, module: &str, text: &str) {
        let items = syn::parse_file(text).expect("valid Rust").items;
        let mut scope = Scope {
            package,
            imports: BTreeMap::new(),
            found: BTreeSet::new(),
        };
        let mut public = Vec::new();
        for item in &items {
            let Item::Use(import) = item else { continue };
            for (local, path) in flatten(&import.tree, &[]) {
                let target = scope.resolve(&path);
                if is_public(&import.vis) {
                    public.push((local.clone(), BTreeSet::from([target.clone()])));
                }
                scope.imports.insert(local, target);
            }
        }
        for item in &items {
            scope.visit_item(item);
            let found = std::mem::take(&mut scope.found);
            let (visibility, name) = match item {
                Item::Struct(it) => (&it.vis, &it.ident),
                Item::Enum(it) => (&it.vis, &it.ident),
                Item::Trait(it) => (&it.vis, &it.ident),
                Item::Type(it) => (&it.vis, &it.ident),
                Item::Const(it) => (&it.vis, &it.ident),
                Item::Fn(it) => (&it.vis, &it.sig.ident),
                Item::Impl(it) if it.trait_.is_none() => {
                    if let Type::Path(owner) = &*it.self_ty {
                        self.mentions
                            .entry(scope.resolve(&segments(&owner.path)))
                            .or_default()
                            .extend(found);
                    }
                    continue;
                }
                _ => continue,
            };
            if is_public(visibility) {
                let own = (package.to_owned(), name.to_string());
                self.exhaustive
                    .extend(exhaustive_members(item).map(|members| (own, members)));
                public.push((name.to_string(), found));
            }
        }
        for (name, found) in public {
            let own = (package.to_owned(), name);
            for parent in module.trim_end_matches(".rs").split('/').chain([package]) {
                self.mentions
                    .entry((package.to_owned(), parent.to_owned()))
                    .or_default()
                    .insert(own.clone());
            }
            self.mentions.entry(own).or_default().extend(found);
        }
    }
}

fn exhaustive_members(item: &Item) -> Option<Vec<String>> {
    let (attributes, members): (_, Vec<String>) = match item {
        Item::Struct(it) if it.fields.iter().all(|field| is_public(&field.vis)) => {
            let name = |(index, field): (usize, &syn::Field)| {
                field
                    .ident
                    .as_ref()
                    .map_or_else(|| index.to_string(), ToString::to_string)
            };
            (&it.attrs, it.fields.iter().enumerate().map(name).collect())
        }
        Item::Enum(it) => (
            &it.attrs,
            it.variants.iter().map(|variant| variant.ident.to_string()).collect(),
        ),
        _ => return None,
    };
    let can_grow = attributes.iter().any(|it| it.path().is_ident("non_exhaustive"));
    (!can_grow && !members.is_empty()).then_some(members)
}

/// The imports of one file, and the names that were found in the public parts of an item.
struct Scope<'a> {
    package: &'a str,
    imports: BTreeMap<String, Name>,
    found: BTreeSet<Name>,
}

impl Scope<'_> {
    fn resolve(&self, path: &[String]) -> Name {
        let (first, last) = (&path[0], path[path.len() - 1].clone());
        match self.imports.get(first) {
            _ if first.starts_with("nbos") => (first.clone(), last),
            Some(imported) if path.len() == 1 => imported.clone(),
            Some((package, _)) => (package.clone(), last),
            None if first == "std" => (first.clone(), last),
            None => (self.package.to_owned(), last),
        }
    }
}

impl<'ast> Visit<'ast> for Scope<'_> {
    fn visit_path(&mut self, path: &'ast syn::Path) {
        self.found.insert(self.resolve(&segments(path)));
        visit::visit_path(self, path);
    }

    fn visit_item_struct(&mut self, item: &'ast syn::ItemStruct) {
        let public = item.fields.iter().filter(|field| is_public(&field.vis));
        public.for_each(|field| self.visit_type(&field.ty));
    }

    fn visit_impl_item_fn(&mut self, method: &'ast syn::ImplItemFn) {
        if is_public(&method.vis) {
            self.visit_signature(&method.sig);
        }
    }

    fn visit_attribute(&mut self, _: &'ast syn::Attribute) {}

    fn visit_block(&mut self, _: &'ast syn::Block) {}

    fn visit_expr(&mut self, _: &'ast syn::Expr) {}
}

/// Each name that a `use` brings in, with its path. A glob stands for its module.
fn flatten(tree: &UseTree, above: &[String]) -> Vec<(String, Vec<String>)> {
    let below = |name: &syn::Ident| [above, &[name.to_string()]].concat();
    match tree {
        UseTree::Path(it) => flatten(&it.tree, &below(&it.ident)),
        UseTree::Group(it) => it.items.iter().flat_map(|tree| flatten(tree, above)).collect(),
        UseTree::Name(it) if it.ident == "self" => vec![(above[above.len() - 1].clone(), above.to_vec())],
        UseTree::Name(it) => vec![(it.ident.to_string(), below(&it.ident))],
        UseTree::Rename(it) => vec![(it.rename.to_string(), below(&it.ident))],
        UseTree::Glob(_) => vec![("*".to_owned(), above.to_vec())],
    }
}

fn segments(path: &syn::Path) -> Vec<String> {
    path.segments.iter().map(|segment| segment.ident.to_string()).collect()
}

fn is_public(visibility: &Visibility) -> bool {
    matches!(visibility, Visibility::Public(_))
}
