//! The filters that a processor can evaluate: those that select payload types.

const FIELD: &str = "payloadType";

/// Returns the types that a filter selects, which are none if it selects all events. It is a list of the terms
/// `payloadType = "A"` and `payloadType in ["A", "B"]`, joined by `or`.
pub(super) fn types(filter: &str) -> Option<Vec<String>> {
    let (mut rest, mut types) = (Words(filter.trim()), Vec::new());
    let is_wrapped = rest.takes("(");
    while !rest.0.is_empty() || is_wrapped {
        (types.is_empty() || rest.takes("||") || rest.takes("or") || rest.takes("OR")).then_some(())?;
        rest.takes(FIELD).then_some(())?;
        if rest.takes("=") {
            types.push(rest.text()?);
        } else {
            ((rest.takes("in") || rest.takes("IN")) && rest.takes("[")).then_some(())?;
            types.push(rest.text()?);
            while !rest.takes("]") {
                rest.takes(",").then_some(())?;
                types.push(rest.text()?);
            }
        }
        if is_wrapped && rest.takes(")") {
            return rest.0.is_empty().then_some(types);
        }
    }
    Some(types)
}

/// Returns the filter that selects these types.
pub(super) fn of_types(types: impl Iterator<Item = String>) -> String {
    Vec::from_iter(types.map(|kind| format!("{FIELD} = \"{kind}\""))).join(" or ")
}

struct Words<'f>(&'f str);

impl Words<'_> {
    fn takes(&mut self, word: &str) -> bool {
        self.0.strip_prefix(word).map(|rest| self.0 = rest.trim_start()).is_some()
    }

    /// Takes a quoted text that has no escapes.
    fn text(&mut self) -> Option<String> {
        let quote = self.0.chars().next().filter(|first| matches!(first, '"' | '\''))?;
        let (text, rest) = self.0[1..].split_once(quote).filter(|(text, _)| !text.contains('\\'))?;
        self.0 = rest.trim_start();
        Some(text.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_choice_of_types_is_understood() {
        let both = Some(vec!["a.B$C".to_owned(), "or".to_owned()]);
        for filter in [
            r#"payloadType = "a.B$C" or payloadType='or'"#,
            r#" ( payloadType in ["a.B$C", "or"] ) "#,
            &of_types(both.clone().into_iter().flatten()),
        ] {
            assert_eq!(types(filter), both, "{filter}");
        }
        assert_eq!(types(" "), Some(Vec::new()));
        for filter in [
            r#"aggregateType = "A""#,
            r#"payloadType = "a" and payloadRevision = "1""#,
            r#"payloadType != "a""#,
            r#"payloadType contains "a""#,
            r#"payloadType = "a" payloadType = "b""#,
            r#"(payloadType = "a""#,
            r#"(payloadType = "a") and token > 5"#,
            r#"payloadType = "a\"b""#,
            "payloadType in []",
            "payloadType = a",
            "(",
        ] {
            assert_eq!(types(filter), None, "{filter}");
        }
    }
}
