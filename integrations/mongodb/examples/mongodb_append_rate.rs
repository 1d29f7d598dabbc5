//! The rates of appends to event stores in MongoDB and in PostgreSQL, with the same loads in turn. Creates a store in
//! each database, and leaves its events there.
//!
//! `cargo run --profile dist -p evener-mongodb -F examples --example mongodb_append_rate MONGODB_URL POSTGRES_URL`

#[path = "../../../node/examples/append_load/mod.rs"]
mod append_load;

use append_load::{LOADS, Result, append_rate};
use evener::stores::PostgresStore;
use evener_mongodb::MongoStore;

#[tokio::main]
async fn main() -> Result {
    let urls: Vec<_> = std::env::args().skip(1).collect();
    let [mongodb, postgres] = &urls[..] else {
        return Err("usage: mongodb_append_rate MONGODB_URL POSTGRES_URL".into());
    };
    let (mongodb, postgres) = (MongoStore::connect(mongodb).await?, PostgresStore::connect(postgres).await?);
    println!("writers  events of each append  condition  MongoDB events/s  PostgreSQL events/s");
    for load @ (writers, events, is_unique) in LOADS {
        let rates = [append_rate(&mongodb, load).await?, append_rate(&postgres, load).await?];
        let [mongodb, postgres] = rates.map(|appends| appends * events as f64);
        println!("{writers:>7}  {events:>21}  {is_unique:>9}  {mongodb:>16.0}  {postgres:>19.0}");
    }
    Ok(())
}
