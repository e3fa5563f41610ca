//! Commands on other machines, with the person's own ssh: its configuration, keys, jump hosts and ports.

use std::fs::Permissions;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;

use filch_types::template::push_quoted;
use tempfile::TempDir;

use super::welcome::LONGEST;
use crate::error::Error;
use crate::render::words;

/// Line before the output of a script. What comes earlier is of the person's shell, such as a greeting in `.bashrc`.
const BEGIN: &str = "filch-begins";

/// The program `ssh` with its options.
pub(super) struct Ssh {
    words: Vec<String>,
    /// Sockets of connections, which several commands share: a password is asked for once.
    sockets: TempDir,
}

/// Returns a word for a shell.
pub(super) fn quoted(word: &str) -> String {
    let mut text = String::new();
    push_quoted(&mut text, word);
    text
}

impl Ssh {
    pub(super) fn new(command: &str) -> Result<Self, Error> {
        let words: Vec<String> = command.split_whitespace().map(str::to_owned).collect();
        if words.is_empty() {
            return Err(Error::usage(
                "--ssh names no program",
                "leave it out, or write it like 'ssh -p 2222'",
            ));
        }
        // Who can put a socket there answers in place of the other machine, and gets the key.
        let private = Permissions::from_mode(0o700);
        let sockets =
            tempfile::Builder::new().prefix("filch-ssh-").permissions(private).tempdir()?;
        Ok(Self { words, sockets })
    }

    fn command(&self, host: &str, script: &str) -> Command {
        let [program, options @ ..] = &self.words[..] else { return Command::new("ssh") };
        let mut command = Command::new(program);
        command.args(options).args([
            "-o",
            "ControlMaster=auto",
            "-o",
            "ControlPersist=60",
            "-o",
            "ConnectTimeout=10",
            "-o",
            "ServerAliveInterval=15",
            // A terminal would change what passes.
            "-T",
        ]);
        command.arg("-o").arg(format!("ControlPath={}/%C", self.sockets.path().display()));
        // The person's own shell may be another one.
        command.args([
            "--",
            host,
            &format!("exec sh -c {}", quoted(&format!("echo {BEGIN}; {script}"))),
        ]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a line of shell on a machine and returns what it prints.
    pub(super) fn run(&self, host: &str, script: &str, input: Stdio) -> Result<String, Error> {
        self.said(self.command(host, script).stdin(input).spawn().and_then(finish))
    }

    /// The same with bytes for its standard input.
    pub(super) fn write(&self, host: &str, script: &str, input: &[u8]) -> Result<String, Error> {
        let mut child = self.command(host, script).stdin(Stdio::piped()).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // If it has ended, it says why.
            let _ = stdin.write_all(input);
        }
        self.said(finish(child))
    }

    fn said(&self, done: std::io::Result<Output>) -> Result<String, Error> {
        let done = done.map_err(|e| {
            Error::failed(
                format!("cannot run `{}`: {e}", self.words.join(" ")),
                "install an ssh client",
            )
        })?;
        if done.status.success() {
            let said = String::from_utf8_lossy(&done.stdout);
            return Ok(said
                .split_once(&format!("{BEGIN}\n"))
                .map_or(&*said, |(_, own)| own)
                .to_owned());
        }
        let said = String::from_utf8_lossy(&done.stderr);
        let lines: Vec<&str> =
            said.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        let hint = lines.iter().find_map(|line| line.strip_prefix("hint: "));
        let why =
            lines.iter().find_map(|line| line.strip_prefix("error: ")).or(lines.last().copied());
        let why = words::tame(why.unwrap_or("no reason given"), 300);
        Err(Error::Failed { message: why, hint: hint.map(|hint| words::tame(hint, 300)) })
    }
}

/// Waits for ssh and returns what it has printed, or fails if that is more than an answer can be.
fn finish(mut child: Child) -> std::io::Result<Output> {
    fn read(pipe: Option<impl Read>) -> Option<Vec<u8>> {
        let mut bytes = Vec::new();
        pipe?.take(LONGEST).read_to_end(&mut bytes).ok().filter(|len| (*len as u64) < LONGEST)?;
        Some(bytes)
    }
    let (out, err, (tell, told)) = (child.stdout.take(), child.stderr.take(), mpsc::channel());
    let tell_too = tell.clone();
    std::thread::spawn(move || tell.send((0, read(out))));
    std::thread::spawn(move || tell_too.send((1, read(err))));
    let mut both = [Vec::new(), Vec::new()];
    for (stream, bytes) in told {
        let Some(bytes) = bytes else {
            let status = child.kill().and_then(|()| child.wait())?;
            let stderr = b"the machine prints without end".to_vec();
            return Ok(Output { status, stdout: Vec::new(), stderr });
        };
        both[stream] = bytes;
    }
    let [stdout, stderr] = both;
    Ok(Output { status: child.wait()?, stdout, stderr })
}

impl Drop for Ssh {
    fn drop(&mut self) {
        for socket in std::fs::read_dir(self.sockets.path()).into_iter().flatten().flatten() {
            let path = format!("ControlPath={}", socket.path().display());
            let _ = Command::new("ssh")
                .args(["-o", &path, "-O", "exit", "host"])
                .stderr(Stdio::null())
                .status();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_else_reaches_the_sockets() {
        let ssh = Ssh::new("ssh").unwrap();
        assert_eq!(ssh.sockets.path().metadata().unwrap().permissions().mode() & 0o077, 0);
    }

    #[test]
    fn a_machine_that_prints_without_end_is_left() {
        for line in ["exec yes", "exec yes >&2"] {
            let mut yes = Command::new("sh");
            let yes = yes.args(["-c", line]).stdout(Stdio::piped()).stderr(Stdio::piped());
            assert_eq!(
                finish(yes.spawn().unwrap()).unwrap().stderr,
                b"the machine prints without end"
            );
        }
    }
}
