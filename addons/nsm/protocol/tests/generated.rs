//! Checks that the committed code in `src/generated` matches the files in `proto`, and updates it on request.

use std::fs;
use std::path::Path;

/// Set this variable to write the files instead of comparing them.
const UPDATE: &str = "UPDATE";

#[test]
fn the_committed_code_matches_the_proto_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = root
        .join("proto")
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let descriptors = protox::compile(files, [root.join("proto")]).unwrap();
    let target = tempfile::tempdir().unwrap();
    let generator = tonic_prost_build::configure()
        .btree_map(".")
        .build_transport(false);
    generator
        .out_dir(target.path())
        .compile_fds(descriptors)
        .unwrap();
    for entry in target.path().read_dir().unwrap().map(Result::unwrap) {
        // The Workload API has no package to name its file after.
        let name = entry
            .file_name()
            .into_string()
            .unwrap()
            .replace("_.rs", "spiffe.rs");
        let path = root.join("src/generated").join(&name);
        let generated = fs::read(entry.path()).unwrap();
        if std::env::var_os(UPDATE).is_some() {
            fs::write(&path, &generated).unwrap();
        }
        assert!(
            fs::read(path).unwrap() == generated,
            "{name} does not match addons/nsm/protocol/proto: run `{UPDATE}=1 cargo test -p hopmesh-nsm-protocol`"
        );
    }
}
