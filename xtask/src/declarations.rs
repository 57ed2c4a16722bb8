//! The declarations of a crate as JSON, in the form of `Item` in `testing/interfaces/rust_items.py`.
//!
//! Invariant: an item that is not understood is an error, so no part of an interface is left out in silence.
#![allow(clippy::disallowed_methods, reason = "a tool beside the broker: it reads the source files")]

mod macros;
mod types;

use std::{error::Error, fs, path::Path};

use quote::quote;
use serde_json::{Value, json};
use syn::{Attribute, Fields, FnArg, Item, Meta, Pat, Token, TraitItem, UseTree};
use syn::{parse_quote, punctuated::Punctuated};
use types::{bounds, generics, path, predicates, result, text, ty};

/// The features that `./test` selects in at least one build. Items behind other features are for the project's own tests.
const FEATURES: &str = "grpc iceberg libzstd onnx slatedb sql tikv tls traces";

type Items = Result<Vec<Value>, Box<dyn Error>>;

/// Describes a declaration, unless `cfg` disables it. The first form takes the parts that most items have.
macro_rules! declare {
    ($it:ident, $kind:literal $(, $key:literal: $value:expr)*) => {
        declare!($it, $kind named text(&$it.ident), "visibility": text(&$it.vis),
            "generics": generics(&$it.generics), "where": predicates(&$it.generics) $(, $key: $value)*)
    };
    ($it:ident, $kind:literal named $name:expr $(, $key:literal: $value:expr)*) => {
        if is_enabled(&$it.attrs) {
            let attributes = Vec::from_iter($it.attrs.iter().map(|each| text(&each.meta)));
            Some(json!({ "kind": $kind, "name": $name, "attributes": attributes $(, $key: $value)* }))
        } else { None }
    };
}

/// Reads the crate whose root is `file`.
pub fn run(file: &Path) -> Result<String, String> {
    let items = read(file, &file.with_file_name("")).map_err(|error| error.to_string())?;
    Ok(json!(items).to_string())
}

/// `folder` has the files of the module's children.
fn read(file: &Path, folder: &Path) -> Items {
    let read = || items(syn::parse_file(&fs::read_to_string(file)?)?.items, file, folder);
    read().map_err(|error| format!("{}: {error}", file.display()).into())
}

fn items(list: Vec<Item>, file: &Path, folder: &Path) -> Items {
    let mut found = Vec::new();
    // The members of an impl have the syntax of items, and so do the expansions of macros.
    let parse = |tokens| items(syn::parse2::<syn::File>(tokens)?.items, file, folder);
    for item in list {
        let declared = match item {
            Item::Use(it) => {
                found.extend(imports(&it.tree, &[]).into_iter().filter_map(|(name, path)| {
                    declare!(it, "use" named name, "visibility": text(&it.vis), "target": path)
                }));
                None
            }
            Item::Macro(it) if it.ident.is_some() || !is_enabled(&it.attrs) => None,
            Item::Macro(it) if let Some(expansion) = macros::expand(&it.mac) => {
                found.extend(parse(expansion)?);
                None
            }
            Item::Macro(it) => declare!(it, "invocation" named text(&it.mac.path)),
            Item::Mod(it) => declare!(it, "mod" named text(&it.ident), "visibility": text(&it.vis),
                "members": module(&it, file, &folder.join(text(&it.ident)))?),
            Item::Fn(it) => function(&it, true),
            Item::Const(it) => declare!(it, "const", "type": ty(&it.ty)),
            Item::Static(it) => {
                declare!(it, "const" named text(&it.ident), "visibility": text(&it.vis), "type": ty(&it.ty))
            }
            Item::Type(it) => declare!(it, "type", "type": ty(&it.ty)),
            Item::Struct(it) => declare!(it, "struct", "variants": [variant(&[], &it.ident, &it.fields, "")]),
            Item::Enum(it) => declare!(it, "enum", "variants": Vec::from_iter(it.variants.iter()
                .filter_map(|each| variant(&each.attrs, &each.ident, &each.fields, "pub")))),
            Item::Trait(it) => declare!(it, "trait", "bounds": bounds(&it.supertraits),
                "members": it.items.iter().flat_map(|each| member(each).transpose()).collect::<Items>()?),
            Item::Impl(ref it @ syn::ItemImpl { ref items, .. }) => declare!(it, "impl" named "",
                "generics": generics(&it.generics), "where": predicates(&it.generics), "type": ty(&it.self_ty),
                "bounds": Vec::from_iter(it.trait_.iter().map(|(_, name, _)| path(&name.segments))),
                "members": parse(quote!(#(#items)*))?),
            other => return Err(format!("unknown item: {}", quote!(#other)).into()),
        };
        found.extend(declared);
    }
    Ok(found)
}

fn module(it: &syn::ItemMod, file: &Path, folder: &Path) -> Items {
    if let Some((_, content)) = &it.content {
        return items(content.clone(), file, folder);
    }
    let named = it.attrs.iter().find(|each| each.path().is_ident("path"));
    let named = named.and_then(|each| Some(file.with_file_name(text(each).split('"').nth(1)?)));
    let own = named.into_iter().chain([folder.with_extension("rs")]).find(|file| file.exists());
    read(&own.unwrap_or(folder.join("mod.rs")), folder)
}

fn function(it: &syn::ItemFn, has_body: bool) -> Option<Value> {
    let syn::Signature { constness, asyncness, unsafety, ident, inputs, output, .. } = &it.sig;
    let parameters = inputs.iter().map(|each| match each {
        FnArg::Receiver(it) => json!({ "name": "self", "type": ty(&it.ty) }),
        FnArg::Typed(it) if let Pat::Ident(name) = &*it.pat => {
            json!({ "name": text(&name.ident), "type": ty(&it.ty) })
        }
        FnArg::Typed(it) => json!({ "type": ty(&it.ty) }),
    });
    declare!(it, "fn" named text(ident), "visibility": text(&it.vis), "has_body": has_body,
        "qualifiers": Vec::from_iter(quote!(#constness #asyncness #unsafety).into_iter().map(text)),
        "generics": generics(&it.sig.generics), "where": predicates(&it.sig.generics),
        "parameters": Vec::from_iter(parameters), "type": result("", output))
}

fn member(member: &TraitItem) -> Result<Option<Value>, Box<dyn Error>> {
    Ok(match member {
        TraitItem::Fn(syn::TraitItemFn { attrs, sig, default, .. }) => {
            function(&parse_quote!(#(#attrs)* #sig {}), default.is_some())
        }
        TraitItem::Const(it) => {
            declare!(it, "const" named text(&it.ident), "type": ty(&it.ty), "has_body": it.default.is_some())
        }
        TraitItem::Type(it) => {
            declare!(it, "type" named text(&it.ident), "generics": generics(&it.generics), "bounds": bounds(&it.bounds))
        }
        other => return Err(format!("unknown member: {}", quote!(#other)).into()),
    })
}

/// A variant of an enum, or the only shape of a struct. `inherited` is the visibility of its unmarked fields.
fn variant(attrs: &[Attribute], name: &syn::Ident, shape: &Fields, inherited: &str) -> Option<Value> {
    let fields = shape.members().zip(shape).filter_map(|(name, it)| {
        declare!(it, "field" named text(name), "visibility": text(&it.vis) + inherited, "type": ty(&it.ty))
    });
    let bracket = text(shape).chars().take(1).collect::<String>();
    is_enabled(attrs)
        .then(|| json!({ "name": text(name), "bracket": bracket, "fields": Vec::from_iter(fields) }))
}

/// The names that a `use` declares, each with its path.
fn imports(tree: &UseTree, prefix: &[String]) -> Vec<(String, Vec<String>)> {
    let path = |name| [prefix, Some(text(name)).filter(|name| name != "self").as_slice()].concat();
    match tree {
        UseTree::Path(it) => imports(&it.tree, &[prefix, &[text(&it.ident)]].concat()),
        UseTree::Group(it) => it.items.iter().flat_map(|each| imports(each, prefix)).collect(),
        UseTree::Name(it) => vec![(path(&it.ident).pop().unwrap_or_default(), path(&it.ident))],
        UseTree::Rename(it) => vec![(text(&it.rename), path(&it.ident))],
        UseTree::Glob(_) => vec![("*".to_owned(), prefix.to_vec())],
    }
}

fn is_enabled(attrs: &[Attribute]) -> bool {
    attrs.iter().all(|each| !each.path().is_ident("cfg") || holds(&each.meta))
}

fn holds(condition: &Meta) -> bool {
    let inner = condition
        .require_list()
        .and_then(|list| list.parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated));
    let (mut inner, written) = (inner.iter().flatten(), text(condition));
    match text(condition.path()).as_str() {
        "cfg" | "all" => inner.all(holds),
        "any" => inner.any(holds),
        "not" => !inner.all(holds),
        "feature" => FEATURES.split(' ').any(|name| written == format!("feature={name:?}")),
        _ => written.contains("linux") || written.contains("unix"),
    }
}
