//! `#[derive(Event)]`: the name under which a type's values are stored in the log, the field that orders them, and
//! their tags.
//!
//! A struct is one event, an enum a family of them: one handler takes the whole family, and its `match` stays
//! exhaustive. Errors point at the mistake in the source and show the correction.

mod tag_constructors;

use proc_macro::TokenStream;
use proc_macro2::{Span, TokenStream as Tokens};
use quote::quote;
use syn::{
    Attribute, Data, DataEnum, DataStruct, DeriveInput, Error, Fields, Ident, LitStr, Member, Token, Type,
    ext::IdentExt,
    parse::{Parse, ParseStream},
    parse_macro_input,
    spanned::Spanned,
};

/// Maximum length of an event's name, which equals the cluster's limit on names.
const NAME_BYTES_MAX: usize = 512;

/// Makes a type an event.
///
/// - `name = "account.credited.v1"`: what the event is called in the log, whatever the type is called later.
///   Needed on a struct, and on each variant of an enum.
/// - `key = field`: what orders the event; events with the same key are handled one after the other. Without it the
///   event's stream does. On an enum it applies to all variants; a variant may have its own.
/// - `tags(course, student = id)`: the labels by which decisions and reads find the event, here `course=…` with the
///   field `course`, and `student=…` with the field `id`. On an enum they apply to all variants; a variant may have its
///   own. Each tag gets a typed constructor: `evener::tag_of::<Subscribed>().course("rust")`.
/// - `codec = Protobuf`: the type that writes and reads the payload, an `evener::Codec`. Without it, the payload is
///   JSON.
/// - `from = CreditedV1`: an earlier form of the event, which is read as this one. `CreditedV1` is an event with its
///   own name, and `From<CreditedV1>` or `TryFrom<CreditedV1>` converts it. May be repeated. An earlier form may have
///   its own `from`, so that each version converts only the one before it.
/// - `split_from = PlacedAndPaid`: an earlier event that is read as several of these, in order: `From<PlacedAndPaid>
///   for Vec<Order>` converts it. They have the position of the stored event, and are handled together: all of them, or
///   none.
///
/// ```ignore
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "account.credited.v2", key = account, from = CreditedV1)]
/// struct Credited { account: String, cents: i64 }
///
/// impl From<CreditedV1> for Credited {
///     fn from(old: CreditedV1) -> Self {
///         Self { account: old.account, cents: old.euros * 100 }
///     }
/// }
/// ```
#[proc_macro_derive(Event, attributes(event))]
pub fn derive_event(input: TokenStream) -> TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    let expanded = expand(&input).unwrap_or_else(|error| {
        let (error, stub) = (error.into_compile_error(), stub(&input));
        quote!(#error #stub)
    });
    expanded.into()
}

/// Implements the trait for a type whose attributes are wrong, so that the mistake is not reported again at every use
/// of the type as an event.
fn stub(input: &DeriveInput) -> Tokens {
    let ty = &input.ident;
    let (impl_generics, ty_generics, where_clause) = input.generics.split_for_impl();
    quote! {
        #[automatically_derived]
        impl #impl_generics ::evener::Event for #ty #ty_generics #where_clause {
            const NAMES: &'static [&'static str] = &[];
            fn name(&self) -> &'static str { "" }
            fn key(&self) -> ::core::option::Option<::std::borrow::Cow<'_, str>> { ::core::option::Option::None }
        }
    }
}

fn expand(input: &DeriveInput) -> syn::Result<Tokens> {
    let attributes = EventAttributes::parse(&input.attrs)?;
    let Body { names, name, key, tags, tag_types } = match &input.data {
        Data::Struct(data) => of_struct(input, data, &attributes)?,
        Data::Enum(data) => of_enum(input, data, &attributes)?,
        Data::Union(data) => {
            return Err(Error::new(data.union_token.span, "a union cannot be an event: make it a struct or an enum"));
        }
    };
    let ty = &input.ident;
    let (impl_generics, ty_generics, where_clause) = input.generics.split_for_impl();
    let (earlier, codec) = (attributes.earlier(&names), attributes.codec());
    let constructors = tag_constructors::expand(input, &tag_types);
    let tag_names = tag_types.iter().map(|(name, _)| name);
    let earlier_forms = attributes.from.iter().chain(&attributes.split_from);
    Ok(quote! {
        #constructors
        #[automatically_derived]
        impl #impl_generics ::evener::Event for #ty #ty_generics #where_clause {
            const NAMES: &'static [&'static str] = &[#(#names),*];
            #earlier
            #codec
            fn name(&self) -> &'static str { #name }
            fn key(&self) -> ::core::option::Option<::std::borrow::Cow<'_, str>> { #key }
            fn tags(&self) -> ::std::vec::Vec<::std::string::String> { #tags }
            fn declared_tag_names() -> ::core::option::Option<::std::vec::Vec<&'static str>> {
                ::core::option::Option::Some([
                    ::std::vec![#(#tag_names),*],
                    #(<#earlier_forms as ::evener::Event>::declared_tag_names()?,)*
                ].concat())
            }
        }
    })
}

/// The parts of the generated trait items.
struct Body {
    names: Vec<LitStr>,
    name: Tokens,
    key: Tokens,
    tags: Tokens,
    /// The name of each tag of each variant, and the type of its field.
    tag_types: Vec<(String, Type)>,
}

fn of_struct(input: &DeriveInput, data: &DataStruct, attributes: &EventAttributes) -> syn::Result<Body> {
    let name = attributes.name(input.ident.span(), "an event")?;
    let of = format!("`{}`", input.ident);
    let key = match &attributes.key {
        None => quote!(::core::option::Option::None),
        Some(key) => {
            check_key(key.span(), key, &data.fields, &of)?;
            text_of(&quote!(self.#key))
        }
    };
    let tags = attributes.tags.iter().flatten().map(|tag| {
        tag.check(tag.field.span(), &data.fields, &of)?;
        let field = &tag.field;
        Ok(tag.text_of(&quote!(self.#field)))
    });
    let tags = tags.collect::<syn::Result<Vec<_>>>()?;
    let tag_types = attributes.tags.iter().flatten().filter_map(|tag| tag.typed(&data.fields)).collect();
    Ok(Body { names: vec![name.clone()], name: quote!(#name), key, tags: quote!(::std::vec![#(#tags),*]), tag_types })
}

fn of_enum(input: &DeriveInput, data: &DataEnum, attributes: &EventAttributes) -> syn::Result<Body> {
    if let Some(name) = &attributes.name {
        let why = "an enum is a family of events: set a name on each variant, and none on the enum";
        return Err(Error::new(name.span(), why));
    }
    if data.variants.is_empty() {
        return Err(Error::new(input.ident.span(), "a family of events needs at least one variant"));
    }
    let mut names: Vec<LitStr> = Vec::new();
    let mut tag_types = Vec::new();
    let (mut name_arms, mut key_arms, mut tag_arms) = (Vec::new(), Vec::new(), Vec::new());
    for variant in &data.variants {
        let own = EventAttributes::parse(&variant.attrs)?;
        refuse_alias(&variant.attrs)?;
        if let Some(from) = own.from.iter().chain(&own.split_from).next() {
            return Err(Error::new(
                from.span(),
                "set `from` and `split_from` on the enum: an earlier event may become any of its variants",
            ));
        }
        if let Some(codec) = &own.codec {
            return Err(Error::new(codec.span(), "set `codec` on the enum: it writes all variants"));
        }
        let name = own.name(variant.ident.span(), "each variant of a family of events")?;
        if names.iter().any(|known| known.value() == name.value()) {
            return Err(Error::new(name.span(), format!("two variants are named {:?}", name.value())));
        }
        let id = &variant.ident;
        name_arms.push(quote!(Self::#id { .. } => #name));
        key_arms.push(match own.key.as_ref().or(attributes.key.as_ref()) {
            None => quote!(Self::#id { .. } => ::core::option::Option::None),
            Some(key) => {
                let at = if own.key.is_some() { key.span() } else { id.span() };
                check_key(at, key, &variant.fields, &format!("variant `{id}`"))?;
                let text = text_of(&quote!(key));
                quote!(Self::#id { #key: key, .. } => #text)
            }
        });
        let tags = own.tags.as_ref().or(attributes.tags.as_ref()).map_or(&[][..], Vec::as_slice);
        let (mut fields, mut texts) = (Vec::new(), Vec::new());
        for (nth, tag) in tags.iter().enumerate() {
            let at = if own.tags.is_some() { tag.field.span() } else { id.span() };
            tag.check(at, &variant.fields, &format!("variant `{id}`"))?;
            let (field, value) = (&tag.field, quote::format_ident!("tag_{nth}"));
            tag_types.extend(tag.typed(&variant.fields));
            fields.push(quote!(#field: #value));
            texts.push(tag.text_of(&quote!(#value)));
        }
        tag_arms.push(quote!(Self::#id { #(#fields,)* .. } => ::std::vec![#(#texts),*]));
        names.push(name);
    }
    let [name, key, tags] = [name_arms, key_arms, tag_arms].map(|arms| quote!(match self { #(#arms),* }));
    Ok(Body { names, name, key, tags, tag_types })
}

/// Refuses `#[serde(alias = …)]` on a variant: its events are found by their name in the log, whatever serde calls it.
fn refuse_alias(attributes: &[Attribute]) -> syn::Result<()> {
    for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("serde")) {
        attribute.parse_nested_meta(|meta| {
            if meta.path.is_ident("alias") {
                return Err(meta.error("remove `alias`: the log names this event by `#[event(name = …)]`"));
            }
            if meta.input.peek(Token![=]) {
                let _: syn::Expr = meta.value()?.parse()?;
            } else if meta.input.peek(syn::token::Paren) {
                let others;
                syn::parenthesized!(others in meta.input);
                let _: Tokens = others.parse()?;
            }
            Ok(())
        })?;
    }
    Ok(())
}

fn text_of(value: &Tokens) -> Tokens {
    quote!(::core::option::Option::Some(::std::borrow::Cow::Owned(::std::string::ToString::to_string(&#value))))
}

/// The parsed `#[event(…)]` attribute.
#[derive(Default)]
struct EventAttributes {
    name: Option<LitStr>,
    key: Option<Member>,
    tags: Option<Vec<Tag>>,
    from: Vec<Type>,
    split_from: Vec<Type>,
    codec: Option<Type>,
}

/// A tag `name=value`, whose value is that of a field.
struct Tag {
    name: String,
    field: Member,
}

impl Parse for Tag {
    fn parse(input: ParseStream<'_>) -> syn::Result<Self> {
        let name = input.call(Ident::parse_any)?;
        let field = match input.parse::<Option<Token![=]>>()? {
            Some(_) => input.parse()?,
            None => Member::Named(name.clone()),
        };
        Ok(Self { name: name.unraw().to_string(), field })
    }
}

impl Tag {
    /// Returns its name and the type of its field.
    fn typed(&self, fields: &Fields) -> Option<(String, Type)> {
        let (_, field) = fields.members().zip(fields).find(|(member, _)| *member == self.field)?;
        Some((self.name.clone(), field.ty.clone()))
    }

    fn text_of(&self, value: &Tokens) -> Tokens {
        let format = format!("{}={{}}", self.name);
        quote!(::std::format!(#format, #value))
    }

    fn check(&self, at: Span, fields: &Fields, of: &str) -> syn::Result<()> {
        has_field(at, &self.field, fields, of, "to tag it with", "leave `tags` out")
    }
}

impl EventAttributes {
    fn parse(list: &[Attribute]) -> syn::Result<Self> {
        let mut attributes = Self::default();
        for attribute in list.iter().filter(|attribute| attribute.path().is_ident("event")) {
            attribute.parse_nested_meta(|meta| {
                if meta.path.is_ident("name") {
                    attributes.name = Some(meta.value()?.parse()?);
                } else if meta.path.is_ident("key") {
                    attributes.key = Some(meta.value()?.parse()?);
                } else if meta.path.is_ident("tags") {
                    let list;
                    syn::parenthesized!(list in meta.input);
                    let tags = list.parse_terminated(Tag::parse, Token![,])?;
                    attributes.tags = Some(tags.into_iter().collect());
                } else if meta.path.is_ident("from") {
                    attributes.from.push(meta.value()?.parse()?);
                } else if meta.path.is_ident("split_from") {
                    attributes.split_from.push(meta.value()?.parse()?);
                } else if meta.path.is_ident("codec") {
                    attributes.codec = Some(meta.value()?.parse()?);
                } else {
                    let known = "`name = \"account.credited.v1\"`, `key = field`, `tags(field)`, `codec = Format`, \
                                 `from = EarlierForm` or `split_from = EarlierEvent`";
                    return Err(meta.error(format!("expected {known}")));
                }
                Ok(())
            })?;
        }
        Ok(attributes)
    }

    /// Returns the trait items that write and read payloads in another format than JSON; nothing if there is none.
    fn codec(&self) -> Tokens {
        let Some(codec) = &self.codec else { return Tokens::new() };
        quote! {
            fn encode_with_codec(&self) -> ::core::option::Option<
                ::core::result::Result<::evener::internal::EncodedPayload, ::evener::CodecError>,
            > {
                ::core::option::Option::Some(::evener::internal::encode_with::<#codec, Self>(self))
            }
            fn decode_with_codec(
                payload: &[u8],
            ) -> ::core::option::Option<::core::result::Result<Self, ::evener::CodecError>> {
                ::core::option::Option::Some(<#codec as ::evener::Codec<Self>>::decode(payload))
            }
        }
    }

    /// Returns the trait items that read earlier forms; nothing if there are none.
    fn earlier(&self, names: &[LitStr]) -> Tokens {
        let (from, split_from) = (&self.from, &self.split_from);
        if from.is_empty() && split_from.is_empty() {
            return Tokens::new();
        }
        quote! {
            const READS: &'static [&'static str] = {
                const PARTS: &[&[&str]] = &[
                    &[#(#names),*],
                    #(<#from as ::evener::Event>::READS,)*
                    #(<#split_from as ::evener::Event>::READS,)*
                ];
                const ALL: [&str; ::evener::internal::names_len(PARTS)] = ::evener::internal::all_names(PARTS);
                &ALL
            };
            fn from_earlier(
                stored: &::evener::internal::Encoded<'_>,
            ) -> ::core::option::Option<::core::result::Result<Self, ::evener::Error>> {
                #(if let ::core::option::Option::Some(read) = stored.convert::<#from, Self>() {
                    return ::core::option::Option::Some(read);
                })*
                ::core::option::Option::None
            }
            fn several_from_earlier(
                stored: &::evener::internal::Encoded<'_>,
            ) -> ::core::option::Option<::core::result::Result<::std::vec::Vec<Self>, ::evener::Error>> {
                #(if let ::core::option::Option::Some(read) = stored.split::<#split_from, Self>() {
                    return ::core::option::Option::Some(read);
                })*
                #(if let ::core::option::Option::Some(read) = stored.convert_split::<#from, Self>() {
                    return ::core::option::Option::Some(read);
                })*
                ::core::option::Option::None
            }
        }
    }

    fn name(&self, of: Span, what: &str) -> syn::Result<LitStr> {
        let Some(name) = &self.name else {
            let why = format!(
                "{what} needs a name that never changes, whatever the type is called later\n\
                 help: add `#[event(name = \"account.credited.v1\")]`"
            );
            return Err(Error::new(of, why));
        };
        let text = name.value();
        if text.is_empty() || text.chars().any(char::is_control) {
            return Err(Error::new(
                name.span(),
                "the name of an event needs at least one character, and no control characters",
            ));
        }
        if text.len() > NAME_BYTES_MAX {
            return Err(Error::new(
                name.span(),
                format!("the name of an event may have at most {NAME_BYTES_MAX} bytes"),
            ));
        }
        Ok(name.clone())
    }
}

fn check_key(at: Span, key: &Member, fields: &Fields, of: &str) -> syn::Result<()> {
    has_field(at, key, fields, of, "to order it by", "leave `key` out, and its stream orders it")
}

/// Checks that an event has the field that an attribute names.
fn has_field(at: Span, name: &Member, fields: &Fields, of: &str, purpose: &str, without: &str) -> syn::Result<()> {
    if fields.members().any(|field| field == *name) {
        return Ok(());
    }
    let known: Vec<String> = fields.members().map(|field| format!("`{}`", member(&field))).collect();
    let help = match known.as_slice() {
        [] => format!("it has no fields: {without}"),
        known => format!("its fields are {}", known.join(", ")),
    };
    Err(Error::new(at, format!("{of} has no field `{}` {purpose}\nhelp: {help}", member(name))))
}

fn member(member: &Member) -> String {
    match member {
        Member::Named(name) => name.to_string(),
        Member::Unnamed(index) => index.index.to_string(),
    }
}
