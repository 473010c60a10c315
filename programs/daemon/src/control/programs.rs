//! The files in which packages declare what their programs may do. They are read again for each
//! connection of a user who may not do everything, so that an installed package need not restart
//! the daemon.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use config::{Permission, Program};
use problem::Problem;

/// The permissions of a program's user. Other users have none.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Permissions {
    /// The permitted calls.
    pub(super) allow: BTreeSet<Permission>,
    /// Namespaces in which the user may write application records.
    pub(super) namespaces: BTreeSet<String>,
}

/// The permissions of a user with these names.
pub(super) fn permissions_of(
    names: &[impl AsRef<str>],
    folders: &[impl AsRef<Path>],
) -> Permissions {
    let mut permissions = Permissions::default();
    for program in read(folders)
        .into_values()
        .filter_map(|(_, program)| program.ok())
    {
        if names.iter().any(|name| name.as_ref() == program.user) {
            permissions.allow.extend(program.allow);
            permissions.namespaces.extend(program.namespaces);
        }
    }
    permissions
}

/// One problem for each file with an error. Such a file permits nothing.
pub(crate) fn problems(folders: &[impl AsRef<Path>]) -> Vec<Problem> {
    let problem = |(path, program): (PathBuf, Result<Program, String>)| {
        Some(Problem::CallerFileInvalid {
            path: path.display().to_string(),
            reason: program.err()?,
        })
    };
    read(folders).into_values().filter_map(problem).collect()
}

/// All files by name, each with its content or the reason why that is invalid.
fn read(folders: &[impl AsRef<Path>]) -> BTreeMap<OsString, (PathBuf, Result<Program, String>)> {
    let mut files = BTreeMap::new();

    // A folder that does not exist is empty.
    let listings = folders
        .iter()
        .filter_map(|folder| folder.as_ref().read_dir().ok());
    for entry in listings.flatten().flatten() {
        let path = entry.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "toml")
        {
            files.entry(entry.file_name()).or_insert_with(|| {
                let text = fs::read_to_string(&path).map_err(|error| error.to_string());
                let program =
                    text.and_then(|text| Program::parse(&text).map_err(|error| error.to_string()));
                (path, program)
            });
        }
    }
    files
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Two folders with these files.
    fn folders(files: [&[(&str, &str)]; 2]) -> [tempfile::TempDir; 2] {
        files.map(|files| {
            let folder = tempfile::tempdir().unwrap();
            for (name, text) in files {
                fs::write(folder.path().join(name), text).unwrap();
            }
            folder
        })
    }

    #[test]
    fn a_user_gets_the_permissions_of_the_files_for_its_names() {
        let hub = "user = \"hub\"\nallow = [\"whois\", \"watch\"]\n";
        let more = "user = \"hub\"\nallow = [\"services\"]\nnamespaces = [\"hub\"]\n";
        let folders = folders([
            &[],
            &[
                ("hub.toml", hub),
                ("more.toml", more),
                ("hub.toml.orig", "user"),
            ],
        ]);
        let of = |names: &[&str]| permissions_of(names, &folders);
        let expected = Permissions {
            allow: [Permission::WhoIs, Permission::Services, Permission::Watch].into(),
            namespaces: ["hub".to_owned()].into(),
        };
        assert_eq!(of(&["hub"]), expected);
        assert_eq!(of(&["alias", "hub"]), expected);
        assert_eq!(
            [of(&["work"]), of(&[])],
            [Permissions::default(), Permissions::default()]
        );
        assert!(problems(&folders).is_empty());
        assert_eq!(
            permissions_of(&["hub"], &["/nonexistent"]),
            Permissions::default()
        );
    }

    #[test]
    fn the_administrators_file_replaces_the_packages_even_with_an_error() {
        let hub = (
            "hub.toml",
            "user = \"hub\"\nallow = [\"whois\", \"publish\"]\n",
        );
        let fewer = ("hub.toml", "user = \"hub\"\nallow = [\"whois\"]\n");
        let wrong = ("hub.toml", "user = \"hub\"\nallow = [\"fly\"]\n");
        let fewer = folders([&[fewer], &[hub]]);
        assert_eq!(
            permissions_of(&["hub"], &fewer).allow,
            BTreeSet::from([Permission::WhoIs])
        );
        let wrong = folders([&[wrong], &[hub]]);
        assert_eq!(permissions_of(&["hub"], &wrong), Permissions::default());
        let path = wrong[0].path().join("hub.toml").display().to_string();
        let problems = problems(&wrong);
        assert!(
            problems.len() == 1 && problems[0].to_string().starts_with(&path),
            "{problems:?}"
        );
        assert!(
            problems[0].to_string().contains("line 2") && problems[0].to_string().contains("fly"),
            "{problems:?}"
        );
    }
}
