//! Former names that programs written against earlier releases use.

use super::{Environment, start::NodeBuilder};

/// The former name of `Environment`.
#[deprecated(since = "0.2.0", note = "use `Environment`")]
pub type Outside = Environment;

impl NodeBuilder {
    /// Replaces the machine's disk, network and clock.
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "use `with_environment`")]
    pub fn standing_on(self, environment: Environment) -> Self {
        self.with_environment(environment)
    }
}
