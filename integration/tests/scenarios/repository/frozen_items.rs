//! A crate's module `released` is for other people's programs. Working code that used it could not change freely.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use syn::visit::{self, Visit};
use syn::{Item, UseTree, Visibility};

use super::tidy::{files, root};

/// Released functions and structs that are still in use name these types, so the files that define those have to name them too.
const IN_SIGNATURES: [&str; 4] = [
    "nbos_protocol::KernelSpec",
    "nbos_protocol::Pinned",
    "nbos_protocol::Refusal",
    "nbos_protocol::users::UserRole",
];

#[test]
fn working_code_imports_nothing_from_a_released_module() {
    let manifests = files("Cargo.toml");
    let (mut frozen, mut imports) = (BTreeSet::new(), BTreeMap::new());
    let sources = files(".rs");
    for (path, text) in &sources {
        let Some((folder, module)) = path.split_once("src/") else {
            continue;
        };
        if folder == "integration/" || module.contains("test") || is_for_tests(path, &sources) {
            continue;
        }
        let package = manifests[&format!("{folder}Cargo.toml")].split('"').nth(1);
        let package = package.expect("a package's name").replace('-', "_");
        let file = syn::parse_file(text).expect("a Rust file");
        if module.starts_with("released") {
            frozen.extend(
                file.items
                    .iter()
                    .filter_map(name_of)
                    .map(|name| (package.clone(), name)),
            );
        } else {
            let mut found = Imports(Vec::new());
            found.visit_file(&file);
            let full = found
                .0
                .iter()
                .map(|used| used.replace("crate::", &format!("{package}::")));
            imports.insert(path, full.collect::<Vec<_>>());
        }
    }

    // A working type may have the name of its frozen form, but never its public path.
    let list = fs::read_to_string(root().join("integration/released/867f14a/api.txt")).expect("the list is there");
    let mut paths: BTreeSet<&str> = list.lines().filter_map(|line| line.split(' ').next()).collect();
    paths.retain(|path| {
        let ends = path.split_once("::").zip(path.rsplit_once("::"));
        ends.is_some_and(|((package, _), (_, name))| frozen.contains(&(package.to_owned(), name.to_owned())))
    });
    assert!(
        paths.contains("nbos_protocol::Subcode"),
        "the frozen items are not found"
    );

    for used in imports.values_mut() {
        used.retain(|used| used.contains("released::") || paths.contains(&**used) && !IN_SIGNATURES.contains(&&**used));
    }
    imports.retain(|_, used| !used.is_empty());
    assert!(
        imports.is_empty(),
        "use the working types in place of these: {imports:#?}"
    );
}

/// Whether the file's folder declares it under `#[cfg(test)]`.
fn is_for_tests(path: &str, sources: &BTreeMap<String, String>) -> bool {
    let (folder, name) = path.trim_end_matches(".rs").rsplit_once('/').unwrap_or_default();
    let parent = sources.get(&format!("{folder}/mod.rs"));
    parent.is_some_and(|text| text.contains(&format!("#[cfg(test)]\npub(crate) mod {name};")))
}

fn name_of(item: &Item) -> Option<String> {
    let (visibility, name) = match item {
        Item::Enum(item) => (&item.vis, &item.ident),
        Item::Fn(item) => (&item.vis, &item.sig.ident),
        Item::Struct(item) => (&item.vis, &item.ident),
        Item::Type(item) => (&item.vis, &item.ident),
        Item::Macro(item) => {
            let text = item.mac.tokens.to_string();
            return Some(text.split_once("pub enum ")?.1.split_whitespace().next()?.to_owned());
        }
        _ => return None,
    };
    matches!(visibility, Visibility::Public(_)).then(|| name.to_string())
}

/// The paths that a file imports or reaches through `released`, without its tests and its re-exports.
struct Imports(Vec<String>);

impl Imports {
    fn add(&mut self, prefix: &str, tree: &UseTree) {
        match tree {
            UseTree::Path(path) => self.add(&format!("{prefix}{}::", path.ident), &path.tree),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.add(prefix, tree)),
            UseTree::Name(syn::UseName { ident }) | UseTree::Rename(syn::UseRename { ident, .. }) => {
                self.0.push(format!("{prefix}{ident}"));
            }
            UseTree::Glob(_) => self.0.push(prefix.to_owned()),
        }
    }
}

impl Visit<'_> for Imports {
    fn visit_item_mod(&mut self, module: &syn::ItemMod) {
        if module.ident != "tests" {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_use(&mut self, item: &syn::ItemUse) {
        if !matches!(item.vis, Visibility::Public(_)) {
            self.add("", &item.tree);
        }
    }

    fn visit_path(&mut self, path: &syn::Path) {
        let names: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        self.0
            .extend(Some(names.join("::")).filter(|path| path.contains("released::")));
        visit::visit_path(self, path);
    }
}
