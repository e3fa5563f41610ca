//! G14: many small files, each copied by a task of its own, beside `xargs`, GNU parallel, and the least that private directories cost.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context, ensure};

use crate::figures::{Samples, heading, line, timed};
use crate::rig::Rig;
use crate::{Plan, procs};

/// Number of files, and length of each.
const FILES: u32 = 10_000;
const BYTES: usize = 4096;

pub(crate) async fn run(plan: &Plan) -> anyhow::Result<()> {
    heading("G14", "files of 4 KiB, one `cp` each, 2 slots", "faster than xargs -P2");
    let rig = Rig::start(plan, &[2]).await?;
    let socket = rig.path("n1").join("s");
    let filch = ["-q", "map", "-i", "{}", "-o", "out/{/}", "--", "cp", "{in}", "{out}"];
    let tools: [(&str, &Path, &[&str], u32); 3] = [
        ("filch map -i {} -o out/{/}", &plan.filch, &filch, FILES),
        ("xargs -P2", Path::new("xargs"), &["-P2", "-I{}", "cp", "{}", "out/"], FILES),
        // It would take a minute for as many.
        ("parallel -j2", Path::new("parallel"), &["--will-cite", "-j2", "cp", "{}", "out/"], 200),
    ];
    let (mut took, mut least): ([Samples; 3], Samples) = Default::default();
    // The speed of a shared machine changes between rounds, so the two are compared within each.
    let mut ratios = Vec::new();
    for round in 0..plan.rounds() {
        let (dir, files) = (rig.path(&format!("{round}-bare")), plan.size(FILES, 20));
        files_in(&dir, files)?;
        least.add(timed(|| bare(&dir, files))? / f64::from(files));
        let mut turns = Vec::from_iter(tools.iter().zip(&mut took).enumerate());
        if round % 2 == 1 {
            turns.swap(0, 1);
        }
        let mut seconds = [0.0; 3];
        for (n, ((name, program, args, files), took)) in turns {
            if n > 0 && procs::which(name.split(' ').next().unwrap_or_default()).is_none() {
                continue;
            }
            let dir = rig.path(&format!("{round}-{n}"));
            let names = files_in(&dir, plan.size(*files, 20))?;
            let mut command = Command::new(program);
            command.args(*args).current_dir(&dir).env("FILCH_SOCKET", &socket);
            seconds[n] = timed(|| copy(&mut command, &names))?;
            took.add(seconds[n] / f64::from(plan.size(*files, 20)));
            let made = std::fs::read_dir(dir.join("out"))?.count();
            ensure!(made == names.lines().count(), "{name} made {made} files");
        }
        ratios.extend((seconds[1] > 0.0).then(|| seconds[0] / seconds[1]));
    }
    for ((name, ..), took) in tools.iter().zip(&took).filter(|(_, took)| took.len() > 0) {
        line(name, format!("{:.0} files/s", 1.0 / took.median()));
    }
    line(
        "bare: private directories, whole files, one sync",
        format!("{:.0} files/s", 1.0 / least.median()),
    );
    ratios.sort_by(f64::total_cmp);
    if let (Some(best), Some(median), Some(worst)) =
        (ratios.first(), ratios.get(ratios.len() / 2), ratios.last())
    {
        line("filch / xargs, time", format!("{median:.2} x ({best:.2} to {worst:.2})"));
    }
    Ok(())
}

/// Copies the files as two slots would that hash, record and check nothing: each gets its input in a directory of its own, and its
/// output appears whole.
fn bare(dir: &Path, files: u32) -> anyhow::Result<()> {
    let cp = procs::which("cp").context("no cp")?;
    let slot = |first: u32| -> anyhow::Result<()> {
        let own = dir.join(format!("slot-{first}"));
        std::fs::create_dir(&own)?;
        let (input, output, part) =
            (own.join("in"), own.join("out"), dir.join(format!("out/.{first}")));
        for n in (first..files).step_by(2) {
            std::fs::write(&input, std::fs::read(dir.join(format!("in/{n}")))?)?;
            // Tasks get no `LANG` either.
            let status = Command::new(&cp)
                .args([&input, &output])
                .env_clear()
                .env("LC_CTYPE", "C.UTF-8")
                .status()?;
            ensure!(status.success(), "cp ended with {status}");
            std::fs::write(&part, std::fs::read(&output)?)?;
            std::fs::rename(&part, dir.join(format!("out/{n}")))?;
            [&input, &output].into_iter().try_for_each(std::fs::remove_file)?;
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let other = scope.spawn(|| slot(1));
        slot(0).and(other.join().ok().context("a slot panicked")?)
    })?;
    Ok(rustix::fs::syncfs(std::fs::File::open(dir)?)?)
}

/// Makes files that nobody has seen before. Returns their names, one a line.
fn files_in(dir: &Path, number: u32) -> anyhow::Result<String> {
    std::fs::create_dir_all(dir.join("in"))?;
    std::fs::create_dir(dir.join("out"))?;
    let mut random = std::fs::File::open("/dev/urandom")?;
    let mut bytes = [0; BYTES];
    let mut names = String::new();
    for n in 0..number {
        random.read_exact(&mut bytes)?;
        let name = format!("in/{n}");
        std::fs::write(dir.join(&name), bytes)?;
        names += &name;
        names.push('\n');
    }
    // Else the disk is busy with them while they are copied.
    rustix::fs::syncfs(std::fs::File::open(dir)?)?;
    Ok(names)
}

/// Runs a command with these names as its input.
fn copy(command: &mut Command, names: &str) -> anyhow::Result<()> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
    child.stdin.take().context("no stdin")?.write_all(names.as_bytes())?;
    let status = child.wait()?;
    ensure!(status.success(), "{command:?} ended with {status}");
    Ok(())
}
