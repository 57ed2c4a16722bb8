//! Tests of the file carrier on a real disk, in temporary directories.
#![allow(clippy::disallowed_methods, reason = "tests look at the files behind the store's back")]

mod crash;
mod faults;
mod folder;
mod full;
mod merge;
mod newer;
mod scarce;
mod seal;
mod space;
mod suite;
mod temp;
