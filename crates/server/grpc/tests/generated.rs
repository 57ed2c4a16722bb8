//! The code in `src/generated` is that of `crates/grpc/proto`. It is committed, so that a build needs no compiler for that.
#![allow(clippy::disallowed_methods, reason = "a test reads and writes the source")]

use std::fs;

use klamm_testing::TempDir;
use prost::Message as _;

#[test]
fn generated_code_is_up_to_date() {
    let root = klamm_testing::in_repository("crates/server/grpc");
    let proto = klamm_testing::in_repository("crates/grpc/proto");
    let compiled = protox::compile(["klamm/v1/broker.proto"], [proto]).expect("it is valid");
    let folder = TempDir::new();
    // For programs that ask the broker what it serves. They have no use for places in the source.
    let mut described = compiled.clone();
    described.file.iter_mut().for_each(|file| file.source_code_info = None);
    fs::write(folder.path().join("klamm.v1.binpb"), described.encode_to_vec()).expect("it is written");
    let generator = tonic_prost_build::configure().build_client(false).out_dir(folder.path());
    generator.compile_fds(compiled).expect("code is generated");
    let is_old = |name: &&str| {
        let fresh = fs::read(folder.path().join(name)).expect("it was written");
        let kept = root.join("src/generated").join(name);
        let is_old = fs::read(&kept).ok() != Some(fresh.clone());
        if is_old {
            fs::write(&kept, fresh).expect("it is written");
        }
        is_old
    };
    let old: Vec<_> = ["klamm.v1.rs", "klamm.v1.binpb"].into_iter().filter(is_old).collect();
    assert!(old.is_empty(), "{old:?} were out of date, and are written anew");
}
