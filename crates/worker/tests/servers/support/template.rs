//! Empty data folders of databases, which are kept in the build folder because they take seconds to create.

use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use tempfile::TempDir;

use super::process::output;

/// Fills `data` as `create` does, which runs only once for each `server` program and `variant`.
pub(crate) fn fill(data: &Path, server: &Path, variant: &str, create: impl FnOnce()) {
    static CREATING: Mutex<()> = Mutex::new(());
    let copy = |from: &Path, to: &Path| output(Command::new("cp").arg("-aT").args([from, to]));
    let (name, size) = (
        server.file_name().unwrap().display(),
        server.metadata().unwrap().len(),
    );
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let template = folder.join(format!("{name}-{size}{variant}"));
    if !template.exists() {
        let _guard = CREATING.lock().unwrap_or_else(PoisonError::into_inner);
        if !template.exists() {
            create();
            std::fs::create_dir_all(folder).unwrap();
            let new = TempDir::new_in(folder).unwrap();
            copy(data, new.path());
            // Fails if another process was faster.
            let _ = std::fs::rename(&new, &template);
            return;
        }
    }
    copy(&template, data);
}
