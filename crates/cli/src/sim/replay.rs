//! `filch sim replay`: repeats one run, from a file or from a seed.

use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use filch_sim::schedule::{Ended, Replay};
use filch_sim::shrink::{RUNS, shrink};
use filch_sim::{Options, Profile, Report, Schedule, Sim};
use serde_json::json;

use super::error::{out, schedule, write};
use super::show::{self, Seen};
use super::voice::Voice;
use super::{INTERRUPTED, stop};
use crate::error::Error;
use crate::render;

/// Repeat one run, from a recorded schedule or from a seed
///
/// A schedule is a JSON file with the options of a run and the way in which it ended. Only the
/// version of filch that recorded it can read it, unless it has no digest of the events; then only
/// the end is compared. `crates/sim/corpus` contains runs that once broke a rule. If a seed breaks
/// a rule, all its options are printed.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  filch sim replay swarm:17       # the run that this profile and seed draw
  filch sim replay crash:7 --timeline
  filch sim replay crash:7 --save crash.json --about 'why it is kept'
  filch sim replay crash.json
  filch sim replay broken.json --shrink   # the smallest such run

Exit codes: 0 ended as recorded (for a seed: no rule was broken), 1 ended in
another way, 2 invalid file or one of another version, 4 a file cannot be
written, 130 ended by Ctrl-C")]
pub(super) struct ReplayArgs {
    /// File with a schedule, or PROFILE:SEED
    #[arg(value_name = "FILE|PROFILE:SEED")]
    target: String,
    /// Print every input and output of every node: the last 200,000 lines
    #[arg(long)]
    trace: bool,
    /// Print the main events
    #[arg(long)]
    timeline: bool,
    /// If the run breaks a rule, find the smallest run that breaks the same one, and print its
    /// events
    #[arg(long)]
    shrink: bool,
    /// Write the run to this file, after --shrink the small one. Without a digest, so that later
    /// versions can read it
    #[arg(long, value_name = "FILE", value_parser = out)]
    save: Option<PathBuf>,
    /// Reason why the run is saved
    #[arg(long, value_name = "TEXT", requires = "save")]
    about: Option<String>,
    /// Add the digest of all events to the saved file; other versions of filch then refuse to read
    /// it
    #[arg(long, requires = "save")]
    digest: bool,
}

struct Replayed {
    options: Options,
    /// Recorded end of the run, if it comes from a file.
    expected: Option<Ended>,
    about: String,
}

fn target(args: &ReplayArgs) -> Result<Replayed, Error> {
    let path = Path::new(&args.target);
    let drawn = || {
        let (name, seed) = args.target.split_once(':')?;
        Some((Profile::named(name)?, seed.parse::<u64>().ok()?))
    };
    Ok(match drawn() {
        Some((profile, seed)) => Replayed {
            options: Options::draw(profile, seed),
            expected: None,
            about: args.target.clone(),
        },
        None if !path.exists() && args.target.contains(':') => {
            let names = Profile::ALL.map(Profile::name).join(", ");
            return Err(Error::usage(
                format!("`{}` is neither a file nor PROFILE:SEED", args.target),
                &format!("a seed is written as swarm:7; profiles are {names}"),
            ));
        }
        None => {
            let schedule = schedule(path)?;
            Replayed {
                options: schedule.options,
                expected: Some(schedule.ended),
                about: schedule.about,
            }
        }
    })
}

pub(super) fn run(args: ReplayArgs, voice: Voice) -> Result<u8, Error> {
    let mut target = target(&args)?;
    let shrunk = if args.shrink { make_small(&mut target, voice)? } else { Some(false) };
    let Some(shrunk) = shrunk else { return interrupted(voice) };
    let begun = Instant::now();
    let (options, expected) = (target.options.clone(), target.expected.clone());
    let (trace, timeline) = (args.trace, args.timeline || shrunk);
    // The world itself cannot leave its thread.
    let simulate = move || {
        let mut sim = Sim::new(options);
        Seen::begin(&mut sim.world, trace, timeline);
        // The world keeps the violation.
        let _ = sim.run();
        let seen = Seen::of(&sim.world, timeline);
        (Replay::of(expected.unwrap_or_default(), &sim), Report::of(&sim.world), seen)
    };
    let Some((replay, report, seen)) = stop::unless(simulate)? else {
        return interrupted(voice);
    };
    let took = begun.elapsed();
    let recorded = target.expected.is_some();
    let mut schedule = Schedule::of(&target.about, target.options, replay.ended.clone());
    // The options are not printed for a file, which already shows them.
    let is_new = !recorded || shrunk;
    let drawn = (replay.ended.broke.is_some() && is_new).then(|| schedule.clone());
    if let Some(path) = &args.save {
        schedule.about = args.about.clone().unwrap_or(schedule.about);
        let schedule = if args.digest { schedule } else { schedule.without_digest() };
        write(path, &schedule.to_text())?;
        voice.say(format_args!("the run is in {}", path.display()));
    }
    let held = replay.as_recorded();
    if voice.json {
        let mut front = vec![
            ("run", json!(args.target)),
            ("as_expected", json!(held)),
            ("recorded", json!(recorded.then_some(&replay.expected))),
            ("wall_ms", json!(took.as_millis() as u64)),
        ];
        front.extend(drawn.map(|drawn| ("options", json!(drawn.options))));
        seen.print(&report, front)?;
    } else {
        let drawn = drawn.map(|drawn| show::drawn(&drawn, shrunk) + "\n").unwrap_or_default();
        let verdict = match (&replay.ended.broke, recorded) {
            (None, false) => "every rule held".to_owned(),
            (Some(rule), false) => format!("{rule} broke"),
            (_, true) => replay.to_string().lines().next().unwrap_or_default().to_owned(),
        };
        let verdict = show::good(held, &verdict);
        let timeline = seen.timeline.as_ref().map(|lines| show::timeline(lines) + "\n");
        render::put(&format!(
            "{}\x1b[1m{}\x1b[0m: {verdict}\n\n{}{drawn}{}",
            seen.trace(),
            args.target,
            timeline.unwrap_or_default(),
            show::report(&report, took)
        ))?;
    }
    Ok(u8::from(!held))
}

/// Replaces a run by the smallest one that breaks the same rule. Returns false if it breaks none, and
/// `None` after Ctrl-C.
fn make_small(target: &mut Replayed, voice: Voice) -> Result<Option<bool>, Error> {
    voice.say(format_args!(
        "looking for the smallest run that breaks the same rule, at most {RUNS} runs"
    ));
    let options = target.options.clone();
    let Some(small) = stop::unless(move || shrink(&options, RUNS))? else { return Ok(None) };
    let Some(small) = small else {
        voice.say("no rule breaks: there is nothing to shrink");
        return Ok(Some(false));
    };
    target.about = format!("{}, shrunk", target.about);
    target.options = small.options;
    // The digest is that of the original run.
    target.expected.iter_mut().for_each(|e| e.digest = None);
    Ok(Some(true))
}

fn interrupted(voice: Voice) -> Result<u8, Error> {
    voice.say("ended by Ctrl-C");
    Ok(INTERRUPTED)
}
