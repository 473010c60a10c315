//! Checks that the committed code in `src/generated` matches the files in `proto`, and updates it on request.

use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto};

/// The generated code, relative to this crate. Its name is that of the protobuf package.
const GENERATED: &str = "src/generated/hopmesh.v1.rs";
/// Set this variable to write the file instead of comparing it.
const UPDATE: &str = "UPDATE";
/// The only field that has two forms in JSON.
const RECORD_VALUE: &str = ".hopmesh.v1.Record.value";

/// Generates the code from all files in `proto`, without the protoc program.
fn generate(root: &Path) -> Result<String, Box<dyn Error>> {
    let folder = root.join("proto/hopmesh/v1").read_dir()?;
    let mut files = folder
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<PathBuf>, std::io::Error>>()?;
    files.sort();
    let descriptors = protox::compile(files, [root.join("proto")])?;
    let target = tempfile::tempdir()?;
    // Ordered maps, so that programs print a message in the same way each time.
    let mut builder = tonic_prost_build::configure()
        .btree_map(".")
        .message_attribute(".", "#[derive(serde::Serialize)]")
        .out_dir(target.path());
    for message in descriptors.file.iter().flat_map(|file| &file.message_type) {
        if is_plain_request(message) {
            let attribute = "#[derive(serde::Deserialize)] #[serde(default, deny_unknown_fields)]";
            builder =
                builder.message_attribute(format!(".hopmesh.v1.{}", message.name()), attribute);
        }
        for field in &message.field {
            let path = format!(".hopmesh.v1.{}.{}", message.name(), field.name());
            if let Some(attribute) = serde_attribute(&path, field) {
                builder = builder.field_attribute(path, attribute);
            }
        }
    }
    let names: String = descriptors
        .file
        .iter()
        .flat_map(|file| &file.enum_type)
        .map(impl_named)
        .collect();
    builder.compile_fds(descriptors)?;
    Ok(fs::read_to_string(target.path().join("hopmesh.v1.rs"))? + &names)
}

/// Whether a message is a request that can be read from JSON: it contains no bytes, and no messages except maps.
fn is_plain_request(message: &DescriptorProto) -> bool {
    let count = |kind| {
        message
            .field
            .iter()
            .filter(|field| field.r#type() == kind)
            .count()
    };
    let maps = message.nested_type.len();
    message.name().ends_with("Request") && count(Type::Bytes) == 0 && count(Type::Message) == maps
}

/// The attribute that writes a field with a function of `src/json.rs`; `None` if serde's default is right.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "protobuf has 18 types, and most need no attribute"
)]
fn serde_attribute(path: &str, field: &FieldDescriptorProto) -> Option<String> {
    let with = |function: &str| {
        Some(format!(
            "#[serde(serialize_with = \"crate::json::{function}\")]"
        ))
    };
    let is_plain = field.label() != Label::Repeated && !field.proto3_optional();
    match field.r#type() {
        Type::Enum => {
            let name = field.type_name().rsplit('.').next()?;
            let read = format!("#[serde(deserialize_with = \"crate::json::number::<{name}, _>\")]");
            Some(with(&format!("name::<{name}, _>"))? + &read)
        }
        Type::String if is_plain => with("text"),
        Type::Double => with("rounded"),
        Type::Bytes if path == RECORD_VALUE => {
            Some(format!("#[serde(flatten)] {}", with("record_value")?))
        }
        Type::Bytes => with("base64"),
        _ => None,
    }
}

/// The code that implements `Named` for an enum. The value `ROUTE_STATE_PENDING_APPROVAL` of `RouteState` is the variant
/// `PendingApproval` with the name `pending-approval`.
fn impl_named(descriptor: &EnumDescriptorProto) -> String {
    let prefix_words = descriptor.name().matches(char::is_uppercase).count();
    let mut code = format!("impl crate::Named for {} {{\n", descriptor.name());
    code += "    fn name(self) -> &'static str {\n        match self {\n";
    for value in &descriptor.value {
        let words: Vec<&str> = value.name().split('_').skip(prefix_words).collect();
        let variant: String = words
            .iter()
            .map(|word| word[..1].to_owned() + &word[1..].to_lowercase())
            .collect();
        let name = if value.number() == 0 {
            "unknown".to_owned()
        } else {
            words.join("-").to_lowercase()
        };
        code += &format!("            Self::{variant} => \"{name}\",\n");
    }
    code + "        }\n    }\n}\n"
}

#[test]
fn the_committed_code_matches_the_proto_files() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let path = root.join(GENERATED);
    let generated = generate(root).unwrap();
    if std::env::var_os(UPDATE).is_some() {
        return fs::write(path, generated).unwrap();
    }
    assert!(
        fs::read_to_string(path).unwrap() == generated,
        "programs/api/{GENERATED} must match programs/api/proto: run `{UPDATE}=1 cargo test -p hopmesh-api`"
    );
}
