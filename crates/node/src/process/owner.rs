//! The person to whom the machine belongs. The node takes no tasks while it is paused by hand or, with `when_idle`, while somebody uses the
//! machine, and runs them at low priority otherwise.

use std::collections::HashSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use filch_core::Input;
use filch_types::Load;
use filch_types::usage::Pause;
use parking_lot::Mutex;

use filch_types::NodeId;

use crate::clock::Clock;
use crate::tools::Tools;

/// Time between two looks at who uses the machine.
const LOOK: Duration = Duration::from_secs(5);
/// Time without keys, mouse and work of others after which the machine counts as idle.
const QUIET: Duration = Duration::from_secs(300);
/// Share of the processors in thousandths that programs of others may use on an idle machine.
const LITTLE: u16 = 250;

/// Key of the note in the ledger that says until when the node is paused, in milliseconds since 1970, and for how many in all.
pub const KEY: &str = "paused";

/// Key of the note that the node pauses because it was removed.
pub const REMOVED: &str = "put-out";

/// Reasons why this node takes no tasks.
#[derive(Clone, Default)]
pub struct Owner(Arc<Mutex<PauseState>>);

#[derive(Default)]
struct PauseState {
    /// Asked for by hand, until then.
    asked: Option<Option<Instant>>,
    /// Seen by `when_idle`.
    seen: Option<Pause>,
    /// Last time at which somebody used the machine.
    used: Option<Instant>,
    /// Members to which there is a connection.
    links: HashSet<NodeId>,
    /// True if a member has said that this node was removed, and none has let it in since.
    is_removed: bool,
    /// True if somebody wants it to work all the same.
    works_alone: bool,
}

impl PauseState {
    fn pause(&self, now: Instant) -> Option<Pause> {
        let asked = self.asked.filter(|until| until.is_none_or(|until| now < until));
        let is_out = self.is_removed && self.links.is_empty() && !self.works_alone;
        (asked.is_some() || is_out).then_some(Pause::Asked).or(self.seen)
    }
}

impl Owner {
    /// Takes no tasks for so long, or until [`Owner::resume`].
    pub fn pause(&self, tools: &Arc<Tools>, time: Option<Duration>) {
        let ms = time.map_or(u64::MAX, |time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
        let end = Clock.wall_ms().saturating_add(ms);
        tools.disk.note(KEY, Some(format!("{end} {ms}").into_bytes()));
        let until = time.and_then(|time| Instant::now().checked_add(time));
        self.0.lock().asked = Some(until);
        self.tell(tools);
        if let Some(time) = time {
            let (owner, tools) = (self.clone(), tools.clone());
            tokio::spawn(async move {
                tokio::time::sleep(time).await;
                // Unless another pause has begun. With a clock that starts in the past, the note would count again.
                if owner.0.lock().asked == Some(until) {
                    tools.disk.note(KEY, None);
                }
                owner.tell(&tools);
            });
        }
    }

    /// Goes on with a pause that had not ended when the node did.
    pub fn restore(&self, tools: &Arc<Tools>, note: Option<Vec<u8>>) {
        match note.and_then(|note| left_ms(str::from_utf8(&note).ok()?, Clock.wall_ms())) {
            Some(u64::MAX) => self.pause(tools, None),
            Some(left @ 1..) => self.pause(tools, Some(Duration::from_millis(left))),
            Some(0) => tools.disk.note(KEY, None),
            None => {}
        }
    }

    /// Takes tasks again, unless somebody uses the machine and that matters.
    pub fn resume(&self, tools: &Tools) {
        tools.disk.note(KEY, None);
        self.change(tools, |state| (state.asked, state.works_alone) = (None, state.is_removed));
        // A pause with a time limit may have just ended.
        self.tell(tools);
    }

    /// Returns true if the node waits until nobody uses the machine.
    pub fn waits_for_idle(&self) -> bool {
        self.0.lock().seen.is_some()
    }

    /// Takes no tasks while no member talks to this node. It would take the others for lost, and run all that is left of their jobs once more.
    pub fn on_removal(&self, tools: &Tools) {
        self.change(tools, |state| state.is_removed = true);
    }

    /// Takes note that a connection to a member has come or gone.
    pub fn on_link(&self, tools: &Tools, peer: NodeId, is_up: bool) {
        self.change(tools, |state| {
            state.is_removed &= !is_up;
            _ = if is_up { state.links.insert(peer) } else { state.links.remove(&peer) };
        });
    }

    /// Changes the state, and tells the core if the pause is another one.
    fn change(&self, tools: &Tools, edit: impl FnOnce(&mut PauseState)) {
        let (mut state, now) = (self.0.lock(), Instant::now());
        let is_out = |state: &PauseState| state.is_removed && !state.works_alone;
        let (before, was_out) = (state.pause(now), is_out(&state));
        edit(&mut state);
        if is_out(&state) != was_out {
            tools.disk.note(REMOVED, (!was_out).then(Vec::new));
        }
        if state.pause(now) != before {
            tools.inbox.push(Input::Pause(state.pause(now)));
        }
    }

    fn tell(&self, tools: &Tools) {
        tools.inbox.push(Input::Pause(self.0.lock().pause(Instant::now())));
    }

    /// Looks from time to time whether somebody uses the machine, until the node ends.
    pub fn watch(self, tools: Arc<Tools>) {
        // Whoever has started the node may still sit there.
        self.0.lock().saw(Some(Pause::InUse), Instant::now());
        self.tell(&tools);
        tokio::spawn(async move {
            loop {
                let load = tools.driver.read(|n| n.load()).await.ok().flatten();
                let looked = tokio::task::spawn_blocking(move || used(load)).await;
                self.0.lock().saw(looked.ok().flatten(), Instant::now());
                self.tell(&tools);
                if tokio::time::timeout(LOOK, tools.ending.cancelled()).await.is_ok() {
                    return;
                }
            }
        });
    }
}

/// Returns the milliseconds that are left of a noted pause; `u64::MAX` if it has no end. Whatever the clock says, that is no more than it had in all.
fn left_ms(note: &str, now_ms: u64) -> Option<u64> {
    let mut numbers = note.split(' ').filter_map(|number| number.parse::<u64>().ok());
    match (numbers.next()?, numbers.next().unwrap_or(u64::MAX)) {
        (u64::MAX, _) => Some(u64::MAX),
        (end, all) => Some(end.saturating_sub(now_ms).min(all)),
    }
}

impl PauseState {
    /// Takes what a look at the machine has shown.
    fn saw(&mut self, used: Option<Pause>, now: Instant) {
        if used == Some(Pause::InUse) {
            self.used = Some(now);
        }
        let lately = self.used.is_some_and(|at| now.saturating_duration_since(at) < QUIET);
        self.seen = used.or(lately.then_some(Pause::InUse));
    }
}

/// Returns how somebody uses the machine now, if that shows.
fn used(load: Option<Load>) -> Option<Pause> {
    if on_battery(Path::new("/sys/class/power_supply")) {
        return Some(Pause::Battery);
    }
    let busy = load.is_some_and(|load| load.cpu_of_others > LITTLE);
    let typed = typed(Path::new("/dev"), &filch_exec::terminals_of_children())
        .is_some_and(|ago| ago < QUIET);
    (busy || typed || !desktop_is_idle()).then_some(Pause::InUse)
}

fn on_battery(supplies: &Path) -> bool {
    let entries = fs::read_dir(supplies).into_iter().flatten().flatten();
    let read = |dir: &Path, name| fs::read_to_string(dir.join(name)).unwrap_or_default();
    entries.into_iter().any(|e| {
        let dir = e.path();
        read(&dir, "type").trim() == "Battery"
            && read(&dir, "scope").trim() != "Device"
            && read(&dir, "status").trim() == "Discharging"
    })
}

/// Returns the time since somebody typed at a terminal, as `w` shows it. Serial lines do not count, nor the devices `of_tasks`.
fn typed(dev: &Path, of_tasks: &[u64]) -> Option<Duration> {
    let numbered = |dir: &Path, start: &'static str| {
        fs::read_dir(dir).into_iter().flatten().flatten().filter(move |entry| {
            let name = entry.file_name();
            name.to_string_lossy().strip_prefix(start).is_some_and(|n| n.parse::<u32>().is_ok())
        })
    };
    let all = numbered(dev, "tty").chain(numbered(&dev.join("pts"), ""));
    let all = all.filter_map(|e| e.metadata().ok()).filter(|meta| !of_tasks.contains(&meta.rdev()));
    let last = all.filter_map(|meta| meta.accessed().ok()).max()?;
    SystemTime::now().duration_since(last).ok()
}

/// Returns what the desktop says of keyboard and mouse; true without one.
fn desktop_is_idle() -> bool {
    let mut command = Command::new("loginctl");
    command
        .args(["show-seat", "seat0", "--property=IdleHint"])
        .stdin(Stdio::null())
        .stderr(Stdio::null());
    let said = command.output().map(|out| String::from_utf8_lossy(&out.stdout).into_owned());
    said.map_or(true, |said| said.trim() != "IdleHint=no")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_idle_some_time_after_it_was_used() {
        let (mut state, now) = (PauseState::default(), Instant::now());
        state.saw(Some(Pause::InUse), now);
        state.saw(None, now + QUIET / 2);
        assert_eq!(state.pause(now), Some(Pause::InUse), "somebody reads a page");
        state.saw(None, now + QUIET);
        assert_eq!(state.pause(now), None);
        state.saw(Some(Pause::Battery), now + QUIET);
        assert_eq!(state.pause(now), Some(Pause::Battery));
        state.saw(None, now + QUIET);
        assert_eq!(state.pause(now), None, "nobody has used it");
        state.asked = Some(Some(now + LOOK));
        assert_eq!((state.pause(now), state.pause(now + LOOK)), (Some(Pause::Asked), None));
    }

    #[test]
    fn a_clock_that_starts_in_the_past_makes_no_pause_longer_than_it_was() {
        assert_eq!([10, 8500, 9500].map(|now| left_ms("9000 2000", now)), [2000, 500, 0].map(Some));
        assert_eq!(left_ms("9000", 8500), Some(500), "of an earlier version");
        assert_eq!(left_ms(&format!("{0} {0}", u64::MAX), 8500), Some(u64::MAX));
    }

    #[test]
    fn reads_batteries_and_terminals() {
        let dir = tempfile::tempdir().unwrap();
        let bat = dir.path().join("BAT0");
        fs::create_dir_all(&bat).unwrap();
        fs::write(bat.join("type"), "Battery\n").unwrap();
        fs::write(bat.join("status"), "Charging\n").unwrap();
        assert!(!on_battery(dir.path()));
        fs::write(bat.join("status"), "Discharging\n").unwrap();
        assert!(on_battery(dir.path()));
        fs::write(dir.path().join("ttyUSB0"), "").unwrap();
        assert_eq!(typed(dir.path(), &[]), None);
        fs::write(dir.path().join("tty1"), "").unwrap();
        assert!(typed(dir.path(), &[]).unwrap() < QUIET);
        assert_eq!(typed(dir.path(), &[0]), None, "a plain file has this number");
    }
}
