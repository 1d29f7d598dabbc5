//! Checks that each language has the statements on the tables of checkpoints that `statements.sql` defines.

use evener_tests::manual::read;

use crate::generated::check_current;

const SOURCE: &str = "node/api/src/handler/checkpoint/statements.sql";
const HEAD: &str = "The statements on the tables of checkpoints, generated from `statements.sql` by the test `tidy`.";

/// Returns a generated file. `constant` makes a definition from a name, a description and a statement.
fn file(head: &str, constant: impl Fn(&str, &str, &str) -> String) -> String {
    let source = read(SOURCE);
    let constants = source.split("\n\n-- ").skip(1).map(|entry| {
        let (name, rest) = entry.split_once(": ").unwrap();
        let (about, rest) = rest.split_once('\n').unwrap();
        let lines = Vec::from_iter(rest.trim_end().trim_end_matches(';').lines().filter(|it| !it.starts_with("--")));
        constant(name, about, &lines.join("\n"))
    });
    format!("{head}\n{}", constants.collect::<String>())
}

#[test]
fn the_statements_of_each_language_are_generated_from_one_file() {
    let rust = file(&format!("//! {HEAD}"), |name, about, sql| {
        format!("\n/// {about}\n#[rustfmt::skip]\npub(super) const {name}: &str = \"\\\n{sql}\";\n")
    });
    check_current("node/api/src/handler/checkpoint/statements.rs", rust.as_bytes());
    let python = file(&format!("\"\"\"{HEAD}\"\"\""), |name, about, sql| {
        format!("\n#: {about}\n{name} = \"\"\"\\\n{sql}\"\"\"\n")
    });
    check_current("clients/python/evener/checkpoint/statements.py", python.as_bytes());
    let typescript = file(&format!("/** {HEAD} */"), |name, about, sql| {
        format!("\n/** {about} */\nexport const {name} = `\\\n{sql}`;\n")
    });
    check_current("clients/typescript/src/checkpoint/statements.ts", typescript.as_bytes());
}
