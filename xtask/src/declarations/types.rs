//! Types and bounds as nested lists of source text, with an object for each path: `Type` in `rust_items.py`.

use quote::ToTokens;
use serde_json::{Value, json};
use syn::{
    Expr, GenericArgument, GenericParam, Generics, PathArguments, ReturnType, Type, TypeParamBound,
    WherePredicate,
};

/// Source text without spaces.
pub(super) fn text(syntax: impl ToTokens) -> String {
    syntax.to_token_stream().to_string().replace(' ', "")
}

fn join(parts: impl Iterator<Item = Value>, separator: &str) -> Value {
    parts.flat_map(|part| [json!(separator), part]).skip(1).collect()
}

pub(super) fn ty(syntax: &Type) -> Value {
    match syntax {
        Type::Path(syn::TypePath { qself: Some(of), path: syn::Path { segments, .. } }) => {
            let bound = (of.position > 0).then(|| json!([" as ", path(segments.iter().take(of.position))]));
            json!(["<", ty(&of.ty), bound.as_slice(), ">::", text(segments.last())])
        }
        Type::Path(it) => json!([path(&it.path.segments)]),
        Type::Reference(it) => {
            let head = it.lifetime.as_ref().map_or(json!("&"), |name| json!(format!("&{name} ")));
            json!([head, it.mutability.map_or("", |_| "mut "), ty(&it.elem)])
        }
        Type::Ptr(it) => json!([it.mutability.map_or("*const ", |_| "*mut "), ty(&it.elem)]),
        Type::Slice(it) => json!(["[", ty(&it.elem), "]"]),
        Type::Array(it) => json!(["[", ty(&it.elem), "; ", length(&it.len), "]"]),
        Type::Tuple(it) if it.elems.len() == 1 => json!(["(", ty(&it.elems[0]), ",)"]),
        Type::Tuple(it) => json!(["(", join(it.elems.iter().map(ty), ", "), ")"]),
        Type::Paren(it) => json!(["(", ty(&it.elem), ")"]),
        Type::ImplTrait(it) => json!(["impl ", bounds(&it.bounds)]),
        Type::TraitObject(it) => json!(["dyn ", bounds(&it.bounds)]),
        Type::BareFn(it) => {
            let label = |it: &syn::BareFnArg| it.name.as_ref().map(|(name, _)| format!("{name}: "));
            let inputs = it.inputs.iter().map(|it| json!([label(it).as_slice(), ty(&it.ty)]));
            json!([text(&it.lifetimes), { "path": ["fn"], "call": call(inputs, &it.output) }])
        }
        other => json!([text(other)]),
    }
}

/// The paths in other expressions stay as they are written, so that their pins do not compile.
fn length(syntax: &Expr) -> Value {
    match syntax {
        Expr::Path(it) => path(&it.path.segments),
        Expr::MethodCall(it) => json!([length(&it.receiver), format!(".{}({})", it.method, text(&it.args))]),
        other => json!(text(other)),
    }
}

pub(super) fn result(arrow: &str, syntax: &ReturnType) -> Value {
    if let ReturnType::Type(_, it) = syntax { json!([arrow, ty(it)]) } else { json!([]) }
}

fn call(inputs: impl Iterator<Item = Value>, output: &ReturnType) -> Value {
    json!(["(", join(inputs, ", "), ")", result(" -> ", output)])
}

pub(super) fn path<'a>(segments: impl IntoIterator<Item = &'a syn::PathSegment>) -> Value {
    let (names, arguments): (Vec<_>, Vec<_>) =
        segments.into_iter().map(|it| (text(&it.ident), &it.arguments)).unzip();
    let argument = |argument: &GenericArgument| match argument {
        GenericArgument::Type(it) => ty(it),
        GenericArgument::AssocType(it) => json!([text(&it.ident), text(&it.generics), " = ", ty(&it.ty)]),
        GenericArgument::Constraint(it) => json!([text(&it.ident), ": ", bounds(&it.bounds)]),
        other => json!([text(other)]),
    };
    match arguments.last() {
        Some(PathArguments::AngleBracketed(it)) => {
            json!({ "path": names, "arguments": Vec::from_iter(it.args.iter().map(argument)) })
        }
        Some(PathArguments::Parenthesized(it)) => {
            json!({ "path": names, "call": call(it.inputs.iter().map(ty), &it.output) })
        }
        _ => json!({ "path": names }),
    }
}

pub(super) fn bounds<'a>(list: impl IntoIterator<Item = &'a TypeParamBound>) -> Value {
    let bound = |bound: &TypeParamBound| match bound {
        TypeParamBound::Trait(it) => json!([text(&it.lifetimes), text(it.modifier), path(&it.path.segments)]),
        TypeParamBound::PreciseCapture(it) => {
            json!(["use<", join(it.params.iter().map(|it| json!(text(it))), ", "), ">"])
        }
        other => json!(text(other)),
    };
    join(list.into_iter().map(bound), " + ")
}

pub(super) fn generics(generics: &Generics) -> Vec<Value> {
    Vec::from_iter(generics.params.iter().map(|each| match each {
        GenericParam::Lifetime(it) => json!({ "name": text(&it.lifetime), "bounds": [text(&it.bounds)] }),
        GenericParam::Const(it) => json!({ "name": text(&it.ident), "bounds": ty(&it.ty), "qualifiers": ["const"] }),
        GenericParam::Type(it) => json!({ "name": text(&it.ident), "bounds": bounds(&it.bounds), "type": it.default.as_ref().map(ty).as_slice() }),
    }))
}

pub(super) fn predicates(generics: &Generics) -> Value {
    let predicate = |each: &WherePredicate| match each {
        WherePredicate::Type(it) => {
            json!([text(&it.lifetimes), ty(&it.bounded_ty), ": ", bounds(&it.bounds)])
        }
        other => json!(text(other).replace(':', ": ")),
    };
    join(generics.where_clause.iter().flat_map(|it| &it.predicates).map(predicate), ", ")
}
