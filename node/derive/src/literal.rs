//! `#[derive(HasLiteral)]`, for the module `literal` of `evener-api`.

use proc_macro2::TokenStream;
use quote::quote;
use syn::ItemStruct;

pub(crate) fn expand(item: &ItemStruct) -> TokenStream {
    let name = &item.ident;
    let (fields, types): (Vec<_>, Vec<_>) = item.fields.iter().map(|field| (&field.ident, &field.ty)).unzip();
    quote! {
        const _: () = {
            #[doc(hidden)]
            pub struct Twin { #(pub #fields: #types),* }

            #[doc(hidden)]
            impl crate::literal::HasLiteral for #name {
                type Literal = Twin;
            }

            #[doc(hidden)]
            impl Twin {
                pub fn build(self) -> #name {
                    #name { #(#fields: self.#fields),* }
                }
            }

            #[doc(hidden)]
            impl From<#name> for Twin {
                fn from(#name { #(#fields),* }: #name) -> Self {
                    Self { #(#fields),* }
                }
            }
        };
    }
}
