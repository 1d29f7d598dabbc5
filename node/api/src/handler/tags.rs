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
#[doc(hidden)]
pub fn is_declared(tag: &str, names: &[&str]) -> bool {
    tag.split_once('=').is_some_and(|(name, _)| names.contains(&name))
}

/// Returns whether `given` has the value of `tag` and nearly its name: it differs in punctuation, case, one letter or
/// the suffix `id`, or has no name.
#[doc(hidden)]
pub fn is_misspelling(given: &str, tag: &str) -> bool {
    let Some((name, value)) = tag.split_once('=').filter(|(_, value)| !value.is_empty()) else { return false };
    let Some(prefix) = given.strip_suffix(value).filter(|prefix| !prefix.ends_with(char::is_alphanumeric)) else {
        return false;
    };
    let [given, name] = [prefix, name].map(|text| text.replace(|c: char| !c.is_alphanumeric(), "").to_lowercase());
    let [given, name] = [&given, &name].map(|text| text.strip_suffix("id").unwrap_or(text));
    prefix.is_empty() || strsim::osa_distance(given, name) <= 1
}
