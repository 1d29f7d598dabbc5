//! The constructors that `evener::tag_of` returns. They are methods of a type in an anonymous constant, so they cannot
//! clash with any name of the program.

use std::collections::BTreeMap;

use proc_macro2::{Group, Span, TokenStream as Tokens, TokenTree};
use quote::{ToTokens, format_ident, quote};
use syn::{DeriveInput, Ident, Type};

/// Implements `Tagged` for an event with these tags and types of their fields; returns nothing if it has none.
pub(crate) fn expand(input: &DeriveInput, tags: &[(String, Type)]) -> Tokens {
    if tags.is_empty() {
        return Tokens::new();
    }
    let mut types = BTreeMap::<&str, Vec<&Type>>::new();
    tags.iter().for_each(|(name, ty)| types.entry(name).or_default().push(ty));
    let methods = types.iter().map(|(name, types)| constructor(name, types));
    let (ty, (impl_generics, ty_generics, where_clause)) = (&input.ident, input.generics.split_for_impl());
    let event = quote!(#ty #ty_generics);
    let methods = replace_self(quote!(impl #impl_generics __EvenerTags<#event> #where_clause { #(#methods)* }), &event);
    quote! {
        const _: () = {
            /// The constructors of an event's tags.
            pub struct __EvenerTags<E>(::core::marker::PhantomData<E>);
            #methods
            #[automatically_derived]
            impl #impl_generics ::evener::Tagged for #event #where_clause {
                type Constructors = __EvenerTags<Self>;
                const CONSTRUCTORS: __EvenerTags<Self> = __EvenerTags(::core::marker::PhantomData);
            }
        };
    }
}

/// Returns the method for a tag whose fields have these types.
fn constructor(name: &str, types: &[&Type]) -> Tokens {
    let method = match name {
        // These cannot be raw identifiers.
        "self" | "Self" | "super" | "crate" | "_" => format_ident!("{name}_"),
        _ => Ident::new_raw(name, Span::call_site()),
    };
    let (ty, text) = (types[0], |ty: &Type| ty.to_token_stream().to_string());
    let (bound, value) = if types.iter().any(|other| text(other) != text(ty)) {
        (quote!(::core::fmt::Display), quote!(value))
    } else if text(ty) == "String" {
        (quote!(::core::convert::AsRef<str>), quote!(::core::convert::AsRef::as_ref(&value)))
    } else {
        (quote!(::core::borrow::Borrow<#ty>), quote!(::core::borrow::Borrow::<#ty>::borrow(&value)))
    };
    let (format, doc) = (format!("{name}={{}}"), format!("Returns the tag `{name}=…`."));
    quote! {
        #[doc = #doc]
        pub fn #method(&self, value: impl #bound) -> ::std::string::String {
            ::std::format!(#format, #value)
        }
    }
}

/// Replaces `Self` in the types of fields and in bounds, where it means the event.
fn replace_self(tokens: Tokens, event: &Tokens) -> Tokens {
    let replace = |token| match token {
        TokenTree::Ident(ident) if ident == "Self" => event.clone(),
        TokenTree::Group(group) => {
            Group::new(group.delimiter(), replace_self(group.stream(), event)).into_token_stream()
        }
        other => other.into(),
    };
    tokens.into_iter().map(replace).collect()
}
