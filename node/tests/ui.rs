//! Compile errors are part of the API: the exact messages for wrong handlers.
//!
//! After a deliberate change run `TRYBUILD=overwrite cargo test -p evener --test ui -- --ignored`, and read the
//! difference as a newcomer would.

#[test]
#[ignore = "needs Rust 1.95 exactly: other versions word their errors differently"]
fn a_mistake_is_reported_with_the_correction() {
    trybuild::TestCases::new().compile_fail("tests/ui/*.rs");
}
