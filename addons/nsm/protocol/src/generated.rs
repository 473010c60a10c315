//! The code that is generated from the files in `proto`, with a module for each package.

pub mod connection {
    include!("generated/connection.rs");
}

pub mod connectioncontext {
    include!("generated/connectioncontext.rs");
}

pub mod health {
    include!("generated/grpc.health.v1.rs");
}

pub mod networkservice {
    include!("generated/networkservice.rs");
}

pub mod registry {
    include!("generated/registry.rs");
}

pub mod spiffe {
    include!("generated/spiffe.rs");
}
