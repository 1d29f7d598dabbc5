//! The routes of the control stream and the buses.

pub(crate) fn routes(_node: &evener::Node, _advertised: String) -> axum::Router {
    axum::Router::new()
}
