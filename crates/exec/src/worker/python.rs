//! The versions of Python that this node has. Functions only run with the minor version that they
//! were made with.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Read;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Lowest minor version that the package for Python runs with.
const OLDEST: u8 = 10;
/// Longest wait for scripts, which may want to install the interpreter first.
const PATIENCE: Duration = Duration::from_secs(10);

/// Returns the names of all programs like `python3.11` in the directories of a `PATH`. Managers of versions put scripts there
/// for all that they know, of which some work.
pub(super) fn versions(path: &str) -> BTreeSet<String> {
    let entries = path.split(':').filter_map(|dir| fs::read_dir(dir).ok()).flatten().flatten();
    let program = |entry: fs::DirEntry| {
        let name = entry.file_name().into_string().ok()?;
        let minor = name.strip_prefix("python3.")?;
        let is_version = minor.parse::<u8>().is_ok_and(|minor| minor >= OLDEST);
        // Follows symbolic links, which most of these are.
        let file = is_version.then(|| fs::metadata(entry.path()).ok()).flatten()?;
        let runs = file.is_file() && file.permissions().mode() & 0o111 != 0;
        runs.then(|| (name, entry.path()))
    };
    // Of several with the same name, the first one is run.
    let mut first = BTreeMap::new();
    for (name, path) in entries.filter_map(program) {
        first.entry(name).or_insert(path);
    }
    let (scripts, programs): (Vec<_>, Vec<_>) = first.into_iter().partition(|(_, p)| is_script(p));
    // The program that starts a node of its own has its interpreter in the `PATH`.
    let scripts = if filch_disk::is_brief() { Vec::new() } else { scripts };
    programs.into_iter().map(|(name, _)| name).chain(answering(scripts)).collect()
}

fn is_script(path: &Path) -> bool {
    let mut begin = [0; 2];
    fs::File::open(path).and_then(|mut file| file.read_exact(&mut begin)).is_ok() && begin == *b"#!"
}

/// Returns the names of the scripts that say their version in time. Each takes up to a third of a second, so all run at once, and only
/// once in the life of this process.
fn answering(scripts: Vec<(String, PathBuf)>) -> Vec<String> {
    static WORKS: Mutex<BTreeMap<PathBuf, bool>> = Mutex::new(BTreeMap::new());
    let (mut works, until) = (crate::lock::lock(&WORKS), Instant::now() + PATIENCE);
    let ask = |path: &PathBuf| {
        let mut command = Command::new(path);
        command.arg("-V").stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Some((path.clone(), command.spawn().ok()?))
    };
    let new = scripts.iter().map(|(_, path)| path).filter(|path| !works.contains_key(*path));
    for (path, mut child) in new.filter_map(ask).collect::<Vec<_>>() {
        while matches!(child.try_wait(), Ok(None)) && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(5));
        }
        if matches!(child.try_wait(), Ok(None)) {
            tracing::warn!(path = %path.display(), "no answer to -V: this node does not offer that Python");
            let _ = child.kill();
        }
        works.insert(path, child.wait().is_ok_and(|status| status.success()));
    }
    let good = scripts.into_iter().filter(|(_, path)| works.get(path) == Some(&true));
    good.map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_programs_with_a_minor_version_count() {
        let dir = tempfile::tempdir().unwrap();
        for (name, mode, text) in [
            ("python3.11", 0o755, ""),
            ("python3.9", 0o755, ""),
            ("python3.14", 0o755, "#!/bin/sh"),
            ("python3.15", 0o755, "#!/bin/sh\nexec sleep 600"),
            ("python3.10", 0o755, "#!/bin/sh\nexit 127"),
            ("python3", 0o755, ""),
            ("python3.11-config", 0o755, ""),
            ("python3.", 0o755, ""),
            ("python3.12", 0o644, ""),
        ] {
            // Another process writes it: a child of a parallel test would keep the file open, and so from being run.
            let write = r#"printf "$1" > "$2""#;
            let file = dir.path().join(name);
            Command::new("sh").args(["-c", write, "", text]).arg(file).status().unwrap();
            fs::set_permissions(dir.path().join(name), fs::Permissions::from_mode(mode)).unwrap();
        }
        std::os::unix::fs::symlink("nowhere", dir.path().join("python3.13")).unwrap();
        let path = format!("/no/such/directory:{}", dir.path().display());
        assert_eq!(Vec::from_iter(versions(&path)), ["python3.11", "python3.14"]);
    }
}
