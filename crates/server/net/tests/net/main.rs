//! Tests of the server over real sockets, with a service whose behavior each frame selects.

mod bounds;
mod end;
mod measure;
mod order;
mod service;
