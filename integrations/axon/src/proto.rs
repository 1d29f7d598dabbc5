//! The messages, servers and clients that are generated from the files in `proto`.

#![allow(missing_docs, clippy::all, reason = "generated")]

include!("generated/io.axoniq.axonserver.grpc.rs");

pub mod admin {
    include!("generated/io.axoniq.axonserver.grpc.admin.rs");
}

pub mod command {
    include!("generated/io.axoniq.axonserver.grpc.command.rs");
}

pub mod control {
    include!("generated/io.axoniq.axonserver.grpc.control.rs");
}

pub mod event {
    include!("generated/io.axoniq.axonserver.grpc.event.rs");

    pub mod dcb {
        include!("generated/io.axoniq.axonserver.grpc.event.dcb.rs");
    }
}

pub mod query {
    include!("generated/io.axoniq.axonserver.grpc.query.rs");
}

pub mod streams {
    include!("generated/io.axoniq.axonserver.grpc.streams.rs");
}
