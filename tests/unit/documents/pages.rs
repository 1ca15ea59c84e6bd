//! The text files of the repository, and the parts of a Markdown page.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

pub const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// The text files of the repository, by relative path.
pub static FILES: LazyLock<BTreeMap<String, String>> = LazyLock::new(|| {
    let (mut files, mut folders) = (BTreeMap::new(), vec![String::new()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(Path::new(ROOT).join(&folder))
            .unwrap()
            .flatten()
        {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') || name == "target" {
                continue;
            }
            if entry.file_type().unwrap().is_dir() {
                folders.push(format!("{folder}{name}/"));
            } else if let Ok(text) = fs::read_to_string(entry.path()) {
                files.insert(format!("{folder}{name}"), text);
            }
        }
    }
    files
});

pub fn files(extension: &str) -> impl Iterator<Item = (&'static str, &'static str)> {
    let all = FILES.iter().map(|(path, text)| (&**path, &**text));
    all.filter(move |(path, _)| {
        Path::new(path)
            .extension()
            .is_some_and(|it| it == extension)
    })
}

pub fn prose(page: &str) -> impl Iterator<Item = &str> {
    page.split("```").step_by(2)
}

pub fn spans(page: &str) -> impl Iterator<Item = &str> {
    prose(page).flat_map(|text| text.split('`').skip(1).step_by(2))
}

/// The pages below `docs/`.
pub fn manual() -> impl Iterator<Item = (&'static str, &'static str)> {
    files("md").filter(|(path, _)| path.starts_with("docs/"))
}
