use std::collections::HashSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;

use super::*;

fn packed(dir: &Path, outside: Outside<'_>) -> Result<Vec<u8>, TreeError> {
    let mut out = Vec::new();
    pack(dir, outside, &|_| Pick::Take, &mut out).map(|_| out)
}

#[test]
fn what_comes_out_is_what_went_in() {
    let tmp = tempfile::tempdir().unwrap();
    let (from, to) = (tmp.path().join("from"), tmp.path().join("to"));
    let long = "n".repeat(200);
    fs::create_dir_all(from.join("d/empty")).unwrap();
    fs::create_dir(&to).unwrap();
    let odd = OsStr::from_bytes(b"caf\xe9 -x\n");
    for name in [OsStr::new("d/b"), OsStr::new("a"), OsStr::new(&long), odd] {
        fs::write(from.join(name), name.as_bytes()).unwrap();
    }
    File::create(from.join("sparse")).unwrap().set_len(1 << 20).unwrap();
    fs::set_permissions(from.join("d/b"), fs::Permissions::from_mode(0o500)).unwrap();
    fs::set_permissions(from.join("d"), fs::Permissions::from_mode(0o555)).unwrap();
    symlink("d/b", from.join("in")).unwrap();
    let bytes = packed(&from, Outside::Within(&from)).unwrap();
    unpack(&*bytes, &to, &mut HashSet::new()).unwrap();
    assert_eq!(fs::read(to.join("in")).unwrap(), b"d/b");
    assert_eq!(fs::read(to.join(odd)).unwrap(), odd.as_bytes());
    assert!(to.join("d/empty").is_dir() && to.join(&long).is_file());
    let sparse = fs::metadata(to.join("sparse")).unwrap();
    assert!(sparse.len() == 1 << 20 && sparse.blocks() < 100, "{} blocks", sparse.blocks());
    let mode = |path: &str| fs::metadata(to.join(path)).unwrap().mode() & 0o777;
    assert_eq!((mode("d"), mode("d/b")), (0o555, 0o500));
    // The same content gives the same blob, whenever and wherever it was written.
    assert_eq!(packed(&to, Outside::Within(&to)).unwrap(), bytes);
    for dir in [&from, &to] {
        fs::set_permissions(dir.join("d"), fs::Permissions::from_mode(0o755)).unwrap();
    }
}

#[test]
fn long_names_need_not_be_utf8() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let name = Path::new(OsStr::from_bytes(&[0xe0; 101]));
    let (file, link) = (name.join(name), name.join("link"));
    fs::create_dir(from.path().join(name)).unwrap();
    fs::write(from.path().join(&file), "x").unwrap();
    symlink(name, from.path().join(&link)).unwrap();
    let archive = packed(from.path(), Outside::Follow).unwrap();
    unpack(&archive[..], to.path(), &mut HashSet::new()).unwrap();
    assert_eq!(fs::read(to.path().join(file)).unwrap(), b"x");
    assert_eq!(fs::read_link(to.path().join(link)).unwrap(), name);
}

#[test]
fn removed_entries_go_where_it_is_unpacked() {
    let tmp = tempfile::tempdir().unwrap();
    let (from, to) = (tmp.path().join("from"), tmp.path().join("to"));
    fs::create_dir(&from).unwrap();
    fs::create_dir_all(to.join("d")).unwrap();
    fs::write(to.join("d/a"), "a").unwrap();
    fs::write(to.join("b"), "b").unwrap();
    let removed = ["d", "d/a", "none"].map(PathBuf::from);
    let mut bytes = Vec::new();
    let outside = Outside::Within(&from);
    let selection = Selection { removed: &removed, ..Selection::ALL };
    pack_changes(&from, outside, selection, &mut bytes).unwrap();
    unpack(&*bytes, &to, &mut HashSet::new()).unwrap();
    assert!(!to.join("d").exists() && to.join("b").exists());
}

#[test]
fn links_that_lead_out_are_followed_or_refused() {
    let tmp = tempfile::tempdir().unwrap();
    let dir = tmp.path().join("dir");
    fs::create_dir_all(dir.join("d")).unwrap();
    fs::create_dir(tmp.path().join("other")).unwrap();
    fs::write(tmp.path().join("other/file"), "x").unwrap();
    symlink("../other", dir.join("out")).unwrap();
    let error = packed(&dir, Outside::Within(&dir)).unwrap_err().to_string();
    assert_eq!(error, "`out` is a link that leads out of the task's directory, to `../other`");
    let bytes = packed(&dir, Outside::Follow).unwrap();
    assert_eq!(packed(&dir, Outside::Within(tmp.path())).unwrap(), bytes);
    let mut seen = Vec::new();
    each(&*bytes, &mut |path, _, _| {
        seen.push(path.display().to_string());
        Ok(())
    })
    .unwrap();
    assert_eq!(seen, ["d", "out", "out/file"]);
    symlink(&dir, dir.join("d/round")).unwrap();
    let error = packed(&dir, Outside::Follow).unwrap_err().to_string();
    assert_eq!(error, "`d/round` leads back to a directory that contains it");
    fs::remove_file(dir.join("d/round")).unwrap();
    symlink("/nowhere", dir.join("d/dead")).unwrap();
    let error = packed(&dir, Outside::Follow).unwrap_err().to_string();
    assert_eq!(error, "`d/dead` is a link to nothing: there is no `/nowhere`");
}

#[test]
#[cfg(target_os = "linux")]
fn a_file_whose_size_is_made_up_does_not_arrive_empty() {
    let dir = tempfile::tempdir().unwrap();
    symlink("/proc/version", dir.path().join("v")).unwrap();
    let error = packed(dir.path(), Outside::Follow).unwrap_err().to_string();
    assert_eq!(error, "`v` has a size that is made up, as in /proc");
}

#[test]
fn a_file_that_is_shorter_than_it_says_is_named() {
    let short = Path::new("/sys/devices/system/cpu/online");
    if !short.exists() {
        return drop(
            io::stderr().write_all(b"SKIP a file that is shorter than it says: no /sys\n"),
        );
    }
    let dir = tempfile::tempdir().unwrap();
    symlink(short, dir.path().join("v")).unwrap();
    let error = packed(dir.path(), Outside::Follow).unwrap_err();
    assert!(matches!(&error, TreeError::Io { path, .. } if path == "v"), "{error}");
}

#[test]
fn no_chain_of_links_leads_out() {
    let tmp = tempfile::tempdir().unwrap();
    let link = |path: &str, target: &str| {
        let (mut out, mut header) = (Builder::new(Vec::new()), Header::new_gnu());
        header.set_entry_type(EntryType::Symlink);
        header.set_mode(0o777);
        header.set_size(0);
        out.append_link(&mut header, path, target).unwrap();
        unpack(&*out.into_inner().unwrap(), tmp.path(), &mut HashSet::new())
    };
    link("d/top", "..").unwrap();
    assert_eq!(link("d/top/out", "../..").unwrap_err().kind(), io::ErrorKind::InvalidInput);
    assert!(!tmp.path().join("out").is_symlink());
}

#[test]
fn an_archive_that_would_write_elsewhere_is_refused() {
    let tmp = tempfile::tempdir().unwrap();
    let archive = |path: &str, target: Option<&str>| {
        let mut out = Builder::new(Vec::new());
        let mut header = Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(0);
        // The builder would refuse this path.
        header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
        if let Some(target) = target {
            header.set_entry_type(EntryType::Symlink);
            header.as_old_mut().linkname[..target.len()].copy_from_slice(target.as_bytes());
        }
        header.set_cksum();
        out.append(&header, io::empty()).unwrap();
        out.into_inner().unwrap()
    };
    for (path, target) in [
        ("../x", None),
        ("/x", None),
        ("d/../../x", None),
        ("x", Some("../y")),
        ("d/x", Some("../../y")),
        ("x", Some("/etc")),
        ("d/x", Some("y/../../../z")),
    ] {
        let error = unpack(&*archive(path, target), &tmp.path().join("in"), &mut HashSet::new());
        assert_eq!(error.unwrap_err().kind(), io::ErrorKind::InvalidInput, "{path} {target:?}");
    }
    assert_eq!(fs::read_dir(tmp.path()).unwrap().count(), 0);
    fs::create_dir(tmp.path().join("in")).unwrap();
    unpack(&*archive("d/x", Some("../y")), &tmp.path().join("in"), &mut HashSet::new()).unwrap();
}

#[test]
fn a_file_that_an_archive_has_only_in_part_cannot_be_read() {
    let (dir, mut archive, mut is_read) = (tempfile::tempdir().unwrap(), Vec::new(), None);
    fs::write(dir.path().join("a"), "whole").unwrap();
    pack(dir.path(), Outside::Follow, &|_| Pick::Take, &mut archive).unwrap();
    let _ = each(&archive[..514], &mut |_, _, node| {
        if let Node::File(bytes, _) = node {
            is_read = Some(bytes.read_to_end(&mut Vec::new()).is_ok());
        }
        Ok(())
    });
    assert_eq!(is_read, Some(false));
}
