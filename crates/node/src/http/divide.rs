//! Divisible jobs: fills in details that clients need not know, and checks the arguments before the
//! job is made.

use std::panic::{AssertUnwindSafe, catch_unwind};

use filch_api::Code;
use filch_exec::Kinds;
use filch_types::manifest::{Program, Step};
use filch_types::template::{Context, Template};
use filch_types::{JobSpec, limits};

use super::SharedApp;
use super::problem::{Fail, fail, internal};
use crate::transfer::Lists;

/// Maximum number of tasks of a step whose arguments are checked at submit, which must not take
/// long. Other mistakes show when the tasks run.
const TRIED: u32 = 256;

/// Fills in how tallies are combined, and marks functions that are divisible on this node as
/// divisible in the job.
pub fn resolve(spec: &mut JobSpec, kinds: &Kinds) -> Result<(), Fail> {
    for step in &mut spec.steps {
        let own = |name: &str| Some(kinds.get(name)?.reduce());
        match &mut step.program {
            Program::Function { name, args } => {
                if let Some(reduce) = own(name) {
                    let (name, args) = (std::mem::take(name), std::mem::take(args));
                    step.program = Program::Divisible { name, args, reduce };
                }
            }
            Program::Divisible { name, reduce, .. } => match own(name) {
                Some(own) if reduce.is_empty() => *reduce = own,
                Some(own) if *reduce != own => {
                    let why = format!(
                        "this node combines the tallies of `{name}` by {own:?}, the job by {reduce:?}"
                    );
                    return Err(invalid(why, "leave `reduce` out"));
                }
                None if reduce.is_empty() => {
                    let known = kinds.names().collect::<Vec<_>>().join(", ");
                    let why =
                        format!("this node has no divisible function `{name}`; it has: {known}");
                    return Err(invalid(
                        why,
                        "submit it to a node that has it, or set `reduce` in the job: how tallies are combined",
                    ));
                }
                _ => {}
            },
            Program::Command { .. } | Program::Shell { .. } | Program::Worker { .. } => {}
        }
    }
    Ok(())
}

fn invalid(why: impl std::fmt::Display, hint: &str) -> Fail {
    fail(Code::SpecInvalid, why).hint(hint)
}

/// Returns the spec if the divisible functions of this node accept their arguments.
pub async fn checked(app: &SharedApp, spec: JobSpec) -> Result<JobSpec, Fail> {
    if spec.steps.iter().all(|g| g.reduce().is_none()) {
        return Ok(spec);
    }
    let (kinds, lists) = (app.config.registry.kinds().clone(), app.lists.clone());
    let check = move || {
        for step in &spec.steps {
            try_arguments(step, &kinds, &lists)?;
        }
        Ok(spec)
    };
    tokio::task::spawn_blocking(check).await.map_err(internal)?
}

fn try_arguments(step: &Step, kinds: &Kinds, lists: &Lists) -> Result<(), Fail> {
    let Program::Divisible { name, args, .. } = &step.program else { return Ok(()) };
    let Some(kind) = kinds.get(name) else { return Ok(()) };
    let same = !args.iter().any(varies);
    let tried = if same { 1 } else { step.tasks.count().min(TRIED) };
    for number in 0..tried {
        // A later step reports values that are not here.
        let Some(values) = lists.values(&step.tasks, number) else { return Ok(()) };
        let cx = Context { values: &values, inputs: &[], outputs: &[], index: number, slot: 0 };
        let words: Vec<String> = args.iter().map(|t| t.expand(&cx)).collect();
        if words.iter().map(String::len).sum::<usize>() > limits::MAX_MANIFEST {
            return Ok(());
        }
        // The function may come from the embedding program. A panic counts as a refusal.
        let started = catch_unwind(AssertUnwindSafe(|| kind.start(&words).map(drop)));
        let Err(why) =
            started.unwrap_or_else(|_| Err(format!("{name}: panicked when it read its arguments")))
        else {
            continue;
        };
        let why = if same { why } else { format!("task {number}: {why}") };
        return Err(invalid(why, "correct the function's arguments; nothing was sent"));
    }
    Ok(())
}

fn varies(template: &Template) -> bool {
    template.0.iter().any(|part| !matches!(part, filch_types::template::Part::Text(_)))
}

#[cfg(test)]
mod tests {
    use filch_types::manifest::Reduce;

    use super::*;

    fn spec(program: &str) -> JobSpec {
        serde_json::from_str(&format!(r#"{{"steps":[{{"program":{program}}}]}}"#)).unwrap()
    }

    fn resolved(program: &str) -> Result<Program, String> {
        let mut spec = spec(program);
        match resolve(&mut spec, &Kinds::builtin()) {
            Ok(()) => Ok(spec.steps.remove(0).program),
            Err(Fail(p)) => Err(p.to_string()),
        }
    }

    #[test]
    fn what_the_node_knows_need_not_be_said() {
        let sums = vec![Reduce::Sum, Reduce::Sum, Reduce::Max];
        let uts = Program::Divisible {
            name: "uts".into(),
            args: vec![Template::literal("T1")],
            reduce: sums,
        };
        for short in [
            r#"{"function":{"name":"uts","args":["T1"]}}"#,
            r#"{"divisible":{"name":"uts","args":["T1"]}}"#,
            r#"{"divisible":{"name":"uts","args":["T1"],"reduce":["sum","sum","max"]}}"#,
        ] {
            assert_eq!(resolved(short), Ok(uts.clone()), "{short}");
        }
        let noop = r#"{"function":{"name":"noop"}}"#;
        assert_eq!(resolved(noop), Ok(Program::Function { name: "noop".into(), args: vec![] }));
        // Another node may have the function.
        let far = r#"{"divisible":{"name":"far","reduce":["min"]}}"#;
        assert!(resolved(far).is_ok());
        assert!(
            resolved(r#"{"divisible":{"name":"far"}}"#)
                .unwrap_err()
                .contains("no divisible function `far`")
        );
        let wrong = r#"{"divisible":{"name":"uts","reduce":["min"]}}"#;
        assert!(resolved(wrong).unwrap_err().contains("the tallies of `uts`"));
    }

    fn tried(tasks: &str, argument: &str) -> Result<(), String> {
        let dir = tempfile::tempdir().unwrap();
        let lists = Lists::new(
            filch_blobs::BlobStore::open(dir.path(), filch_blobs::Options::default()).unwrap(),
        );
        let mut spec = spec(&format!(
            r#"{{"function":{{"name":"uts","args":["{argument}"]}}}},"tasks":{tasks}"#
        ));
        resolve(&mut spec, &Kinds::builtin()).map_err(|f| f.0.to_string())?;
        try_arguments(&spec.steps[0], &Kinds::builtin(), &lists).map_err(|f| f.0.to_string())
    }

    #[test]
    fn arguments_are_tried_before_the_job_exists() {
        assert_eq!(tried("\"once\"", "T1"), Ok(()));
        assert!(tried("\"once\"", "T9").unwrap_err().contains("`T9` is not a tree"));
        let three = r#"{"array":{"first":99,"step":1,"count":3}}"#;
        assert_eq!(tried(three, "geo:4,{},19"), Ok(()));
        let why = tried(three, "geo:{},3,19").unwrap_err();
        assert!(why.contains("task 2: uts: B0 of a tree must be 0 to 100"), "{why}");
    }
}
