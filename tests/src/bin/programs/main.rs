//! The tests' Rust applications, in one executable so that the library is linked once. A variable that an application
//! requires also selects it, which leaves the arguments to its node.

#[path = "../../../../node/examples/credits.rs"]
mod credits;
mod failures;
mod ledger;
mod recorder;
#[path = "../../../compat/shop.rs"]
mod shop;
mod worker;

use std::{env, io};

use evener::prelude::Result;

type Main = fn() -> Result;

const PROGRAMS: [(&str, Main); 6] = [
    ("README_PROGRAM", credits::main),
    ("FAILURES_FOLDER", failures::main),
    ("LEDGER_DATABASE", ledger::main),
    ("RECORDER_FOLDER", recorder::main),
    ("SHOP_CREDITS", shop::main),
    ("WORKER_PROCESSOR", worker::main),
];

fn main() -> Result {
    let selected: Vec<_> = PROGRAMS.iter().filter(|(variable, _)| env::var_os(variable).is_some()).collect();
    let [(_, main)] = selected[..] else {
        let variables = PROGRAMS.map(|(variable, _)| variable).join(", ");
        return Err(io::Error::other(format!("set exactly one of {variables}")).into());
    };
    main()
}
