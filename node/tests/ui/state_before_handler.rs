use evener::prelude::*;

#[derive(Event, Serialize, Deserialize)]
#[event(name = "account.credited.v1")]
struct Credited;

async fn count(_: Credited, State(_): State<u32>) {}

fn main() {
    let _ = Processor::new("balances").with_state(0_u32).on(count);
}
