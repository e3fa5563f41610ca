//! `filch sim swarm`: runs many seeds.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use filch_sim::shrink::{RUNS, shrink};
use filch_sim::swarm::{self, Broken, Judged, Outcome, Sums, Tally};
use filch_sim::timeline_text::{TimedLine, story};
use filch_sim::{Profile, Shrunk, corpus};
use serde_json::json;

use super::error::{directory, out, write};
use super::quantity::time;
use super::voice::{self, Voice};
use super::{INTERRUPTED, pool, show, stop};
use crate::error::Error;
use crate::render::{
    self,
    table::table,
    words::{count, tame},
};

/// Maximum number of violations that are printed. All are counted.
const TOLD: usize = 200;

/// Simulate many random clusters and check every rule of the protocol
///
/// A seed determines nodes, links, disks, jobs and faults. Random classes of faults are left out.
/// Faults happen first; after them, all jobs must end. For a run that breaks a rule, prints the
/// command that repeats it, and its options if it is the first one for that rule. Known failures
/// are marked and do not count.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch sim swarm --seeds 5000
  filch sim swarm --profile all --seeds 500
  filch sim swarm --from \"$(git rev-parse HEAD)\"   # seeds that are new
  filch sim swarm --profile crash --shrink --save failures

Profiles: fault-free (exact counts), crash (nodes crash and restart), minimal
(two nodes), swarm (everything), disks (wiped, rotting, cut off in a write),
hostile (as swarm; peers that have the key send garbage, lies and floods),
over-budget (more is lost than promised to survive: what still holds), scale
(24 to 48 nodes), shares (equal jobs keep all slots busy)

SKIPPED counts faults that were drawn and could not take place: their node was
down, or more would have been lost than the protocol promises to survive.

Exit codes: 0 no rule was broken, 1 a rule was broken, 2 usage, 4 a file cannot
be written, 130 ended by Ctrl-C")]
pub(super) struct SwarmArgs {
    /// Seeds of each profile
    #[arg(long, value_name = "N", default_value_t = 1_000, allow_negative_numbers = true, value_parser = clap::value_parser!(u64).range(1..=1_000_000_000))]
    seeds: u64,
    /// First seed: a number, or any word, which stands for a range of its own
    #[arg(long, value_name = "N|WORD", default_value = "0", allow_negative_numbers = true, value_parser = first)]
    from: String,
    /// Profile, or `all` [repeatable]
    #[arg(long, value_name = "PROFILE", value_delimiter = ',', default_value = "swarm", value_parser = profiles())]
    profile: Vec<String>,
    /// Number of simulations at the same time [default: the number of processors]
    #[arg(short, long, value_name = "N", allow_negative_numbers = true, value_parser = clap::value_parser!(u16).range(1..=1_024))]
    jobs: Option<u16>,
    /// For each rule, find the smallest run that breaks it, and print its events
    #[arg(long)]
    shrink: bool,
    /// Write failing runs to this directory, for `filch sim replay`
    #[arg(long, value_name = "DIR", value_parser = out)]
    save: Option<PathBuf>,
}

/// Checks the first seed. A negative number would otherwise count as a word.
fn first(text: &str) -> Result<String, String> {
    match text.parse::<i128>() {
        Ok(n) if u64::try_from(n).is_err() => Err(format!("seeds are 0 to {}", u64::MAX)),
        _ => Ok(text.to_owned()),
    }
}

fn profiles() -> impl TypedValueParser<Value = String> {
    PossibleValuesParser::new(Profile::ALL.map(Profile::name).into_iter().chain(["all"]))
}

impl SwarmArgs {
    fn profiles(&self) -> Vec<Profile> {
        let asked = |p: &Profile| self.profile.iter().any(|name| name == "all" || name == p.name());
        Profile::ALL.into_iter().filter(asked).collect()
    }
}

/// A run that broke a rule.
struct FailedRun {
    outcome: Outcome,
    broken: Broken,
    /// Note from the list of known failures, if the run is on it.
    open: Option<String>,
    /// Shrunk run, with its timeline.
    shrunk: Option<(Shrunk, Vec<TimedLine>)>,
}

pub(super) fn run(args: &SwarmArgs, voice: Voice) -> Result<u8, Error> {
    let known = corpus::open();
    if let Some(dir) = &args.save {
        directory(dir)?;
    }
    let begun = Instant::now();
    let (profiles, from) = (args.profiles(), swarm::range(&args.from));
    let last = from.checked_add(args.seeds - 1).ok_or_else(|| {
        let (seeds, last) = (args.seeds, u64::MAX);
        let why = format!("there are no {seeds} seeds from {from} on: the last one is {last}");
        Error::usage(why, "begin with an earlier one, or run fewer")
    })?;
    let total = args.seeds.saturating_mul(profiles.len() as u64);
    let threads = args.jobs.map_or_else(pool::processors, usize::from);
    let names: Vec<&str> = profiles.iter().map(|p| p.name()).collect();
    if !voice.json {
        let seeds = count(args.seeds, "seed");
        voice.say(format_args!(
            "{seeds} of {} from {from} on, {threads} at a time",
            names.join(", ")
        ));
    }
    let mut progress = voice.progress();
    let (mut tally, mut found) = (Tally::default(), Vec::new());
    let items = profiles.iter().flat_map(|p| (from..=last).map(|seed| (*p, seed)));
    pool::work(
        items,
        threads,
        |(p, seed)| swarm::run(p, seed),
        |outcome| {
            if let Some(outcome) = outcome {
                tally.add(&outcome);
                let say = |text| progress.suspend(|| voice.say(text));
                found.extend(FailedRun::of(outcome, &known, &say));
            }
            let broken = found.len();
            voice::show(&mut progress, (tally.all.seeds, Some(total)), || {
                format!("seeds, {} simulated, {broken} broken", time(tally.all.simulated_us))
            });
        },
    );
    progress.finish();
    let took = begun.elapsed();
    found.sort_by_key(|f| (f.outcome.profile, f.outcome.seed));
    if args.shrink && !stop::stopped() {
        shrink_all(&mut found, voice)?;
    }
    let known = found.iter().filter(|f| f.open.is_some()).count();
    let new = found.len() - known;
    tell(args, &found, voice)?;
    let interrupted = tally.all.seeds < total;
    if voice.json {
        render::object(&summary_object(&tally, new, interrupted, took.as_millis() as u64))?;
    } else {
        render::put(&summary(&tally))?;
        render::put(&verdict(&tally, known, new, total, took))?;
    }
    Ok(if new > 0 {
        1
    } else if interrupted {
        INTERRUPTED
    } else {
        0
    })
}

/// Returns the last line for people.
fn verdict(tally: &Tally, known: usize, new: usize, total: u64, took: Duration) -> String {
    let (seeds, broken) = (tally.all.seeds, tally.all.broken);
    let mut text = format!("\n{} of {seeds} seeds held", seeds - broken);
    if known > 0 {
        text.push_str(&format!(", {known} broke a rule as known"));
    }
    if new > 0 {
        text.push_str(&show::good(false, &format!(", {new} BROKE A RULE")));
    }
    let rate = seeds as f64 / took.as_secs_f64().max(1e-9) * 60.0;
    text.push_str(&format!(" in {} ({rate:.0} a minute)", show::wall(took)));
    if seeds < total {
        text.push_str(&format!("; ended by Ctrl-C before the other {}", total - seeds));
    }
    text + "\n"
}

impl FailedRun {
    /// Judges a run and reports a broken rule at once, because the summary may come much later.
    /// Returns the run if it broke a rule.
    fn of(outcome: Outcome, known: &[corpus::Kept], say: &dyn Fn(String)) -> Option<Self> {
        let judged = outcome.judge(known);
        let (name, broken) = (outcome.target(), outcome.broken.clone());
        if judged == Judged::HeldAgain {
            say(format!("{name} does not fail any more: remove it from the list of known runs"));
        }
        let broken = broken?;
        let open = if let Judged::Known(why) = judged { Some(why.to_owned()) } else { None };
        let known = if open.is_some() { " (known)" } else { "" };
        say(format!("{name}{known}: {}", tame(&broken.text, 200)));
        Some(Self { outcome, broken, open, shrunk: None })
    }
    /// Returns the path of the file that the run is saved in.
    fn file(&self, dir: &std::path::Path) -> PathBuf {
        dir.join(format!("{}-{}.json", self.outcome.profile.name(), self.outcome.seed))
    }
    /// Returns the run in the form of a file, shrunk if that was done.
    fn schedule(&self) -> filch_sim::Schedule {
        let mut schedule = self.outcome.schedule();
        if let Some((small, _)) = &self.shrunk {
            schedule.options = small.options.clone();
            schedule.about = format!("{}, shrunk: {}", self.outcome.target(), small.violation);
        }
        schedule
    }
    /// Returns the description of the run for people, with its options if `schedule` is given.
    fn text(&self, replay: &str, schedule: Option<&filch_sim::Schedule>) -> String {
        let target = self.outcome.target();
        if let Some(why) = &self.open {
            return format!("known, still open: {target}: {why}\n  {replay}\n\n");
        }
        let broken = tame(&self.broken.text, 2_000);
        let mut text = format!("{} {target}: {broken}\n  {replay}\n", show::good(false, "BROKEN"));
        if let Some(schedule) = schedule {
            text.push_str(&show::drawn(schedule, self.shrunk.is_some()));
            text.extend(self.shrunk.iter().map(|(_, story)| show::timeline(story)));
        }
        text.push('\n');
        text
    }
}

/// Shrinks the first new run that breaks each rule.
fn shrink_all(found: &mut [FailedRun], voice: Voice) -> Result<(), Error> {
    let mut rules = std::collections::BTreeSet::new();
    let firsts = found.iter_mut().filter(|f| f.open.is_none() && f.broken.rule != "panic");
    for f in firsts {
        if !rules.insert(f.broken.rule.clone()) {
            continue;
        }
        voice.say(format_args!("shrinking {}, at most {RUNS} runs", f.outcome.target()));
        let options = f.outcome.schedule().options;
        let small = move || {
            let small = shrink(&options, RUNS)?;
            let story = story(small.options.clone(), show::LINES);
            Some((small, story))
        };
        match stop::unless(small)? {
            Some(shrunk) => f.shrunk = shrunk,
            None => return Ok(()),
        }
    }
    Ok(())
}

fn tell(args: &SwarmArgs, found: &[FailedRun], voice: Voice) -> Result<(), Error> {
    let mut told = std::collections::BTreeSet::new();
    for (n, f) in found.iter().enumerate() {
        let saved = match (&args.save, &f.open) {
            (Some(dir), None) => Some(f.file(dir)),
            _ => None,
        };
        let schedule = f.schedule();
        if let Some(path) = &saved {
            write(path, &schedule.to_text())?;
        }
        let replay = match &saved {
            Some(path) => format!("filch sim replay {}", path.display()),
            None => format!("filch sim replay {}", f.outcome.target()),
        };
        if voice.json {
            render::object(&json!({ "violation": {
                "profile": f.outcome.profile, "seed": f.outcome.seed, "rule": f.broken.rule, "text": f.broken.text,
                "known": f.open, "replay": replay, "options": schedule.options,
                "story": f.shrunk.as_ref().map(|(_, story)| story),
            }}))?;
            continue;
        }
        if n >= TOLD {
            render::put(&format!("and {} more\n\n", found.len() - n))?;
            break;
        }
        // The options are printed once for each rule.
        let whole = f.open.is_none() && told.insert(&f.broken.rule);
        render::put(&f.text(&replay, whole.then_some(&schedule)))?;
    }
    Ok(())
}

fn summary(tally: &Tally) -> String {
    let row = |name: &str, s: &Sums| {
        let hours = format!("{:.1}", s.simulated_us as f64 / 3.6e9);
        let counts = [s.events, s.executions, s.faults, s.skipped, s.broken].map(|n| n.to_string());
        [vec![name.to_owned(), s.seeds.to_string(), hours], counts.to_vec()].concat()
    };
    let heads = |first: &str| {
        let rest =
            ["SEEDS", "SIMULATED HOURS", "EVENTS", "EXECUTIONS", "FAULTS", "SKIPPED", "BROKEN"];
        let rest = rest.map(str::to_owned);
        [vec![first.to_owned()], rest.to_vec()].concat()
    };
    let mut rows = vec![heads("PROFILE")];
    rows.extend(tally.profiles.iter().map(|(p, s)| row(p.name(), s)));
    let mut text = table(&rows);
    let mut rows = vec![heads("FAULT CLASS")];
    rows.extend(tally.classes.iter().map(|(c, s)| row(c.map_or("none at all", |c| c.name()), s)));
    text.push('\n');
    text.push_str(&table(&rows));
    text
}

fn summary_object(tally: &Tally, new: usize, interrupted: bool, wall_ms: u64) -> serde_json::Value {
    let profiles: serde_json::Map<_, _> =
        tally.profiles.iter().map(|(p, s)| (p.name().to_owned(), json!(s))).collect();
    let classes: serde_json::Map<_, _> = tally
        .classes
        .iter()
        .map(|(c, s)| (c.map_or("none", |c| c.name()).to_owned(), json!(s)))
        .collect();
    json!({ "summary": {
        "seeds": tally.all.seeds, "broken": tally.all.broken, "new": new, "interrupted": interrupted, "wall_ms": wall_ms,
        "simulated_us": tally.all.simulated_us, "events": tally.all.events, "executions": tally.all.executions,
        "faults": tally.all.faults, "skipped": tally.all.skipped, "profiles": profiles, "classes": classes,
    }})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broken_run_is_told_with_the_command_that_repeats_it() {
        let broken = Broken { rule: "S6".into(), text: "S6 at 1.2 s: a forged result".into() };
        let outcome = swarm::run(Profile::Minimal, 3);
        let mut found = FailedRun { outcome, broken, open: None, shrunk: None };
        let (replay, schedule) = ("filch sim replay minimal:3", found.schedule());
        let text = found.text(replay, Some(&schedule));
        for part in ["BROKEN", " minimal:3: S6 at 1.2 s", replay, "what was drawn", "\"minimal\""] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert!(!found.text(replay, None).contains("what was drawn"));
        found.open = Some("nobody checks signatures".into());
        let text = found.text(replay, None);
        assert!(text.starts_with("known, still open: minimal:3: nobody checks"), "{text}");
    }
}
