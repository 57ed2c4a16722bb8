//! The macros that declare public items, each as the declarations that it expands to.

use proc_macro2::{Delimiter, Ident, TokenStream, TokenTree};
use quote::quote;
use syn::{Expr, Field, Macro, Token, parse::ParseStream, punctuated::Punctuated};

/// Returns `None` for an unknown macro.
pub(super) fn expand(call: &Macro) -> Option<TokenStream> {
    let names = names_in(call.tokens.clone());
    Some(match call.path.get_ident()?.to_string().as_str() {
        "keys" => {
            let mut fields = call.parse_body_with(keys).ok()?;
            // 4549bc0 has neither this key nor the field.
            fields.extend(names.iter().any(|name| name == "insecure").then(|| quote!(overrides: Overrides)));
            quote! {
                #[derive(Debug, Clone, PartialEq, Eq, Default)]
                pub struct Config { #(pub #fields,)* pub sources: Sources }
                pub const KEYS: &[Key] = &[];
            }
        }
        "errors" => {
            let names = names.iter().filter(|name| !name.to_string().contains(char::is_lowercase));
            quote! { impl ErrorCode { #(pub const #names: Self = Self(0);)* pub const ALL: &[Self] = &[]; } }
        }
        "codes" => {
            let variants = groups_in(call.tokens.clone(), Delimiter::Brace).into_iter().map(names_in);
            let variants = variants.map(|names| quote!(#(#names),*));
            quote! { #(
                #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
                pub enum #names { #variants }
                impl #names {
                    pub const ALL: &[Self] = &[];
                    pub fn code(self) -> i8 {}
                    pub fn name(self) -> &'static str {}
                    pub fn of(code: i8) -> Option<Self> {}
                    pub fn named(name: &str) -> Option<Self> {}
                }
            )* }
        }
        "scenarios" => {
            let (name, bound) = (names.first()?, groups_in(call.tokens.clone(), Delimiter::Bracket).pop()?);
            quote! { pub async fn #name<H: #bound>(wanted: impl Fn(&str) -> bool) -> Vec<Outcome> {} }
        }
        _ => return None,
    })
}

/// The field that begins each row.
fn keys(input: ParseStream) -> syn::Result<Vec<TokenStream>> {
    let row = |input: ParseStream| {
        let (Field { ident, ty, .. }, _) = (Field::parse_named(input)?, input.parse::<Token![,]>()?);
        Punctuated::<Expr, Token![,]>::parse_separated_nonempty(input).map(|_| quote!(#ident: #ty))
    };
    Ok(input.parse_terminated(row, Token![;])?.into_iter().collect())
}

fn names_in(tokens: TokenStream) -> Vec<Ident> {
    tokens.into_iter().filter_map(|token| syn::parse2(token.into()).ok()).collect()
}

fn groups_in(tokens: TokenStream, delimiter: Delimiter) -> Vec<TokenStream> {
    let content = |token| match token {
        TokenTree::Group(group) if group.delimiter() == delimiter => Some(group.stream()),
        _ => None,
    };
    tokens.into_iter().filter_map(content).collect()
}
