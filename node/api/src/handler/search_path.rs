//! Which schema of a PostgreSQL database holds a program's tables: the first one in its `search_path`.
//!
//! PostgreSQL also finds tables in the later schemas of the path, but those belong to other programs. The exception is
//! tables that release 0.1.0 created: its programs used whichever tables they found, and must keep their data.
//!
//! A comment on one table tells the two cases apart. It lists the *guests*, the schemas whose programs use these tables
//! instead of their own. New tables have no guests. Tables without the comment accept every program, until their owner
//! opens them and lists the schemas that exist then. Unlike a new version of the tables, a comment does not lock out
//! programs of the earlier release, and reading it needs no privilege.

use sqlx::{AssertSqlSafe, Error, PgConnection};

use crate::process::once::OnceEach;

/// Makes programs that start together create tables one after the other.
pub const LOCK: &str = "SELECT pg_advisory_xact_lock(hashtextextended('evener/tables', 0))";

/// The start of the comment. A JSON array follows.
const GUESTS: &str = "Evener (v1): also used from the schemas ";

/// The schema of a program's tables.
pub struct SchemaChoice {
    /// Its name.
    pub schema: String,
    /// Whether the tables exist.
    pub exists: bool,
    /// What may surprise the user about this choice.
    pub warning: Option<String>,
}

/// The path, the role, and the first schema of the path that the role can use; then the schema and the comment of the
/// table that the path leads to, and whether the role can change that comment.
type Columns = (String, String, Option<String>, Option<String>, Option<String>, bool);

const FIND: &str = r"
    SELECT current_setting('search_path'), current_user::text,
        (SELECT name::text FROM unnest(current_schemas(false)) AS name WHERE name NOT LIKE 'pg\_%' LIMIT 1),
        nspname::text, obj_description(class.oid, 'pg_class'),
        coalesce(pg_has_role(relowner, 'USAGE'), false) AND current_setting('transaction_read_only') = 'off'
    FROM to_regclass($1) AS found
        LEFT JOIN pg_class AS class ON class.oid = found
        LEFT JOIN pg_namespace ON pg_namespace.oid = relnamespace";

const WITHOUT_TABLE: &str = r"
    SELECT nspname::text FROM pg_namespace WHERE nspname NOT LIKE 'pg\_%' AND nspname <> 'information_schema'
        AND NOT EXISTS (SELECT FROM pg_class WHERE relnamespace = pg_namespace.oid AND relname::text = $1)
    ORDER BY nspname";

/// Returns the schema in which `table` is, or is to be created. Fails if the path does not clearly select one.
pub async fn locate(transaction: &mut PgConnection, table: &str) -> Result<SchemaChoice, Error> {
    let columns = sqlx::query_as::<_, Columns>(FIND).bind(table).fetch_one(&mut *transaction).await?;
    let (path, role, usable, found, comment, may_comment) = columns;
    let refused = |why: String| Error::Configuration(format!("the search_path is `{path}`, but {why}").into());
    let (wanted, is_implicit) = first_schema(&path, &role, usable.as_deref());
    if let Some(schema) = found.clone() {
        if comment.is_none() && may_comment {
            let guests = sqlx::query_scalar::<_, String>(WITHOUT_TABLE).bind(table);
            let mut guests = guests.fetch_all(&mut *transaction).await?;
            if wanted != schema && !guests.contains(&wanted) {
                guests.push(wanted.clone());
            }
            set_guests(transaction, table, &guests).await?;
        }
        let guests = comment.and_then(|text| serde_json::from_str::<Vec<String>>(text.strip_prefix(GUESTS)?).ok());
        if wanted == schema || guests.is_none_or(|guests| guests.contains(&wanted)) {
            let warning = (wanted != schema).then(|| {
                format!(
                    "using the existing {schema}.{table}, although the search_path starts with {wanted}; for separate \
                     tables, connect once with only {wanted} in the path"
                )
            });
            return Ok(SchemaChoice { schema, exists: true, warning });
        }
        // Otherwise creating a schema with the role's name would hide the data of a program with the default path.
        if is_implicit {
            return Err(refused(format!(
                "{table} is in the schema {schema}, not in the role's schema {wanted}; start the path with {schema} \
                 to use that table, or with {wanted} to create a separate one"
            )));
        }
    }
    if usable.as_ref() != Some(&wanted) {
        return Err(refused(format!("the schema `{wanted}` does not exist, or the role {role} lacks USAGE on it")));
    }
    let warning = found.map(|other| format!("creating {wanted}.{table}, which is separate from {other}.{table}"));
    Ok(SchemaChoice { schema: wanted, exists: false, warning })
}

/// Records the guests of a table. A new table must get an empty list.
pub async fn set_guests(transaction: &mut PgConnection, table: &str, guests: &[String]) -> Result<(), Error> {
    let comment = literal(&format!("{GUESTS}{}", serde_json::Value::from(guests)));
    sqlx::query(AssertSqlSafe(format!("COMMENT ON TABLE {table} IS {comment}"))).execute(transaction).await.map(drop)
}

/// Creates `table` and its companions with these statements, unless the program has them already.
pub(crate) async fn ensure(transaction: &mut PgConnection, table: &str, create: &[&'static str]) -> Result<(), Error> {
    static WARNED: OnceEach<String> = OnceEach::new();
    let choice = locate(transaction, table).await?;
    if let Some(warning) = choice.warning.filter(|warning| WARNED.is_first(warning.clone())) {
        tracing::warn!("{warning}");
    }
    if choice.exists {
        return Ok(());
    }
    for statement in [&[LOCK], create].concat() {
        sqlx::query(statement).execute(&mut *transaction).await?;
    }
    set_guests(transaction, table, &[]).await
}

/// Quotes a string for a statement that cannot have parameters.
pub fn literal(text: &str) -> String {
    format!("E'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}

/// Returns the first schema that a path names, and whether it is named as `$user`, which counts only if it is `usable`.
fn first_schema(path: &str, role: &str, usable: Option<&str>) -> (String, bool) {
    let mut is_quoted = false;
    let names = path.split(|character| {
        is_quoted ^= character == '"';
        character == ',' && !is_quoted
    });
    for name in names.map(str::trim) {
        let quoted = name.strip_prefix('"').and_then(|name| name.strip_suffix('"'));
        let name = quoted.map_or_else(|| name.to_ascii_lowercase(), |name| name.replace("\"\"", "\""));
        if name == "$user" && usable == Some(role) {
            return (role.to_owned(), true);
        }
        if name != "$user" && !name.starts_with("pg_") {
            return (name, false);
        }
    }
    (role.to_owned(), true)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_read_as_postgres_reads_it() {
        for (path, usable, first) in [
            (r#""$user", public"#, "public", ("public", false)),
            (r#""$user", public"#, "shop", ("shop", true)),
            ("shop,public", "shop", ("shop", false)),
            ("pg_catalog, Missing , public", "public", ("missing", false)),
            (r#""A, ""b""", public"#, "public", (r#"A, "b""#, false)),
        ] {
            assert_eq!(first_schema(path, "shop", Some(usable)), (first.0.to_owned(), first.1), "{path}");
        }
    }
}
