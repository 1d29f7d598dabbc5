//! Struct literals for `#[non_exhaustive]` types, which Rust allows only in the crate that defines them. The server
//! writes `Literal::<Token> { name, … }.build()`, and so fails to compile if it omits a new field.

/// A type that has an exhaustive twin with the same fields. `evener-derive` derives it.
pub trait HasLiteral {
    /// The twin.
    type Literal;
}

/// The exhaustive twin of `T`.
pub type Literal<T> = <T as HasLiteral>::Literal;
