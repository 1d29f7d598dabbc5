//! Typed constructors for the tags that an event type declares.

/// Returns the constructors of an event type's tags: one method for each name in its `#[event(tags(…))]`.
///
/// A method takes the type of the tag's field, by value or by reference, and any string for a `String`. If the variants
/// of an enum use different types for a tag, it takes anything that implements `Display`.
///
/// ```
/// use evener::{prelude::*, tag_of};
///
/// #[derive(Event, Serialize, Deserialize)]
/// #[event(name = "student.subscribed.v1", tags(course, student = name))]
/// struct Subscribed { course: u64, name: String }
///
/// let tag = tag_of::<Subscribed>();
/// assert_eq!([tag.course(2), tag.student("ada")], ["course=2", "student=ada"]);
/// ```
#[must_use]
pub const fn tag_of<E: Tagged>() -> E::Constructors {
    E::CONSTRUCTORS
}

/// An event type that declares tags. `#[derive(Event)]` implements it, and [`tag_of`] uses it.
#[diagnostic::on_unimplemented(
    message = "`{Self}` declares no tags",
    note = "name the fields that its tags are made of: `#[event(name = \"…\", tags(course, student))]`"
)]
pub trait Tagged {
    /// A type with one method for each tag.
    type Constructors;

    /// Its only value.
    const CONSTRUCTORS: Self::Constructors;
}

/// Returns whether a tag is `name=…` for one of these names.
pub fn is_declared(tag: &str, names: &[&str]) -> bool {
    tag.split_once('=').is_some_and(|(name, _)| names.contains(&name))
}
