//! Checks that the committed code in `src/generated` matches the files in `proto`, and updates it on request.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

/// The generated code, relative to this crate. Its name is that of the protobuf package.
const GENERATED: &str = "src/generated/hopmesh.v1.rs";
/// Set this variable to write the file instead of comparing it.
const UPDATE: &str = "UPDATE";

/// Generates the code from all files in `proto`, without the protoc program.
fn generate(root: &Path) -> Result<String, Box<dyn Error>> {
    let folder = root.join("proto/hopmesh/v1").read_dir()?;
    let mut files =
        folder.map(|entry| Ok(entry?.path())).collect::<Result<Vec<PathBuf>, std::io::Error>>()?;
    files.sort();
    let descriptors = protox::compile(files, [root.join("proto")])?;
    let target = tempfile::tempdir()?;
    // Ordered maps, so that programs print a message in the same way each time.
    tonic_prost_build::configure().btree_map(".").out_dir(target.path()).compile_fds(descriptors)?;
    Ok(fs::read_to_string(target.path().join("hopmesh.v1.rs"))?)
}

#[test]
fn the_committed_code_matches_the_proto_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (path, generated) = (root.join(GENERATED), generate(root).unwrap());
    if std::env::var_os(UPDATE).is_some() {
        return fs::write(path, generated).unwrap();
    }
    assert!(
        fs::read_to_string(path).unwrap() == generated,
        "api/{GENERATED} is not what the files in api/proto say: run `{UPDATE}=1 cargo test -p hopmesh-api`"
    );
}
