//! Adapts the connections of a store to a pooler that shares server sessions among its clients.

use evener_api::internal::pooler::Pooler;
use sqlx::Error;

use super::pool::Pool;

/// Returns the connections for a store in the database of the program's pool. `is_pooled` skips the detection.
pub(super) async fn adapt(pool: Pool, is_pooled: bool) -> Result<Pool, Error> {
    let given = pool.connections().clone();
    let Some(Pooler { is_shared, has_set_path }) = Pooler::of(&given, is_pooled).await? else { return Ok(pool) };
    let pool = if is_shared { pool.behind_pooler() } else { pool };
    match given.connect_options().get_options().and_then(path_option) {
        // A pooler may have dropped this option without an error.
        Some(path) if is_shared || !has_set_path => Ok(pool.with_path(&path)),
        None if is_shared && has_set_path => Err(Error::Configuration(
            "the search_path comes from a SET in a session that a pooler shares among its clients, so it may be \
             another store's; add `options=-csearch_path=SCHEMA` to the URL, or replace the SET with `ALTER ROLE … \
             SET search_path`"
                .into(),
        )),
        _ => Ok(pool),
    }
}

/// Returns the `search_path` in the connect parameter `options`. Spaces separate its words, unless they are escaped.
fn path_option(options: &str) -> Option<String> {
    let (mut words, mut characters) = (vec![String::new()], options.chars());
    while let Some(character) = characters.next() {
        match character {
            '\\' => words.last_mut()?.extend(characters.next()),
            space if space.is_ascii_whitespace() => words.push(String::new()),
            other => words.last_mut()?.push(other),
        }
    }
    let mut settings = words.iter().filter_map(|word| word.split_once('='));
    let names = ["search_path", "-csearch_path", "--search_path", "--search-path"];
    let (_, path) = settings.rfind(|(name, _)| names.contains(&name.to_ascii_lowercase().as_str()))?;
    Some(path.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_search_path_among_the_options_counts() {
        for (options, path) in [
            ("-csearch_path=b", Some("b")),
            (r"-c jit=off -c search_path=b,\ public -c geqo=off", Some("b, public")),
            ("-c search_path=a --search-path=b", Some("b")),
            ("-c app.search_path=b", None),
        ] {
            assert_eq!(path_option(options).as_deref(), path, "{options}");
        }
    }
}
