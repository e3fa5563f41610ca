//! The jobs of a scenario, as planned jobs of a run.

use filch_types::manifest::EdgeKind;
use filch_types::{Resources, limits};
use toml::Spanned;

use super::build::Builder;
use super::error::Invalid;
use super::file::{Job, JobStep, Then};
use super::units::{Share, Size, Takes, Time};
use crate::options::{Action, Duration, JobPlan, Leaves, StepPlan, Work};

/// Maximum number of jobs in a scenario, each repetition included.
const MAX_JOBS: u32 = 10_000;
/// Maximum time of a task: 12 days, which is near the simulator's own limit.
const MAX_TASK_US: u64 = 12 * 24 * 3600 * 1_000_000;

/// Plans a job as often as the file asks for.
pub(super) fn plan(
    b: &mut Builder<'_>,
    spanned: &Spanned<Job>,
    out: &mut Vec<JobPlan>,
) -> Result<(), Invalid> {
    let job = spanned.get_ref();
    let steps = steps(b, spanned)?;
    let total: u64 = steps.iter().map(|g| u64::from(g.tasks)).sum();
    if total > u64::from(limits::MAX_TASKS) {
        return b.no(
            spanned.span(),
            format!("{total} tasks in one job: {} at most", limits::MAX_TASKS),
        );
    }
    let work = work(b, job)?;
    let repeat = b.within(&job.repeat, 1, MAX_JOBS, 1)?;
    for n in 0..repeat {
        let node = match &job.node {
            Some(who) => b.one(who)?,
            None => 0,
        };
        let at = job.at.as_ref().map_or(0, |at| at.get_ref().0)
            + u64::from(n) * job.every.unwrap_or_default().0;
        b.in_time(
            at,
            job.at.as_ref().map_or(spanned.span(), Spanned::span),
            "this job is submitted",
        )?;
        let then = job.then.iter().map(|t| action(b, t.get_ref(), at)).collect::<Result<_, _>>()?;
        out.push(JobPlan {
            at,
            node,
            copies: match &job.copies {
                Some(k) => Some(b.inside(k, 1, limits::MAX_REPLICAS as u8)?),
                None => None,
            },
            attended: false,
            steps: steps.clone(),
            work: work.clone(),
            then,
        });
        if out.len() > MAX_JOBS as usize {
            return b.no(spanned.span(), format!("more than {MAX_JOBS} jobs"));
        }
    }
    Ok(())
}

/// Returns the action of a client on a job that is submitted at time `at`.
fn action(b: &mut Builder<'_>, then: &Then, at: u64) -> Result<(u64, usize, Action), Invalid> {
    let after = then.after.get_ref().0;
    b.in_time(at + after, then.after.span(), "this action happens")?;
    Ok((after, b.one(&then.node)?, then.what))
}

fn steps(b: &Builder<'_>, spanned: &Spanned<Job>) -> Result<Vec<StepPlan>, Invalid> {
    let job = spanned.get_ref();
    let plan = |tasks: &Spanned<u32>,
                item: Option<Size>,
                inputs: &[Size],
                retries: &Option<Spanned<u16>>| {
        Ok(StepPlan {
            tasks: b.inside(tasks, 1, limits::MAX_TASKS)?,
            item_bytes: item.map(|s| s.0),
            inputs: inputs.iter().map(|s| s.0).collect(),
            needs: Vec::new(),
            retries: b.within(retries, 0, limits::MAX_RETRIES, 0)?,
            resources: Resources::default(),
        })
    };
    match (&job.tasks, &job.steps[..]) {
        (Some(tasks), []) => Ok(vec![plan(tasks, job.item, &job.inputs, &job.retries)?]),
        (None, []) if job.tree.is_some() => Ok(vec![StepPlan {
            tasks: 1,
            retries: b.within(&job.retries, 0, limits::MAX_RETRIES, 0)?,
            ..StepPlan::default()
        }]),
        (None, []) => {
            b.no(spanned.span(), "a job needs `tasks`, or a [[job.step]] for each kind of them")
        }
        (Some(tasks), _) => b.no(
            tasks.span(),
            "a job with steps has no `tasks` of its own: set them in each [[job.step]]",
        ),
        (None, steps) if steps.len() > limits::MAX_STEPS => b.no(
            steps[limits::MAX_STEPS].span(),
            format!("more than {} steps in one job", limits::MAX_STEPS),
        ),
        (None, steps) => {
            let mut out: Vec<StepPlan> = Vec::new();
            for (n, g) in steps.iter().enumerate() {
                let g: &JobStep = g.get_ref();
                let mut step = plan(&g.tasks, g.item, &g.inputs, &g.retries)?;
                for (edges, kind) in
                    [(&g.after, EdgeKind::All), (&g.after_each, EdgeKind::Elementwise)]
                {
                    for on in edges {
                        let first = usize::from(*on.get_ref());
                        if first >= n {
                            return b.no(
                                on.span(),
                                format!("step {n} can only wait for steps before it"),
                            );
                        }
                        if kind == EdgeKind::Elementwise && out[first].tasks != step.tasks {
                            return b.no(
                                on.span(),
                                format!("step {first} does not have as many tasks as step {n}"),
                            );
                        }
                        step.needs.push((*on.get_ref(), kind));
                    }
                }
                out.push(step);
            }
            Ok(out)
        }
    }
}

fn work(b: &Builder<'_>, job: &Job) -> Result<Work, Invalid> {
    let ppm = |share: &Option<Spanned<Share>>| share.as_ref().map_or(0, |s| s.get_ref().0);
    Ok(Work {
        takes: takes(b, job)?,
        straggle_ppm: ppm(&job.stragglers),
        straggle: b.within(&job.straggle, 1, 100_000, 10)?,
        broken_ppm: ppm(&job.broken),
        flaky_ppm: job.flaky.map_or(0, |s| s.0),
        poison: None,
        leaves: match job.leaves.as_ref().map_or(0, |s| s.get_ref().0) {
            0 => Leaves::Nothing,
            n if n <= limits::INLINE_OUTPUT as u64 => Leaves::Inline(n as u16),
            n => Leaves::Blob(n),
        },
        fed: job.fed.unwrap_or(false),
        varies: false,
        speculate: job.speculate.unwrap_or(true),
        tree: tree(b, job)?,
        unit_us: match &job.unit {
            Some(u) if job.tree.is_none() => {
                return b.no(u.span(), "`unit` is the time of one node of a `tree`");
            }
            Some(u) if u.get_ref().0 == 0 => return b.no(u.span(), "`unit` must be more than 0"),
            Some(u) => short(b, u.get_ref().0, u)?,
            None => Work::default().unit_us,
        },
    })
}

/// Returns `us`, unless it exceeds the time limit of a task.
fn short<T>(b: &Builder<'_>, us: u64, key: &Spanned<T>) -> Result<u64, Invalid> {
    if us <= MAX_TASK_US {
        Ok(us)
    } else {
        b.no(key.span(), "this is too long: a task takes at most 12days")
    }
}

fn takes(b: &Builder<'_>, job: &Job) -> Result<Duration, Invalid> {
    let Some(takes) = &job.duration else { return Ok(Duration::Fixed(10_000)) };
    Ok(match *takes.get_ref() {
        Takes::Between(t) if t.0 == t.1 => Duration::Fixed(short(b, t.0.0, takes)?),
        Takes::Between(t) => Duration::Uniform(t.0.0, short(b, t.1.0, takes)?),
        Takes::Tail(Time(mean)) => Duration::Tail(short(b, mean, takes)?),
    })
}

/// Returns the tree that each task counts. It determines the time and the result of the task, so
/// other keys about these are refused.
fn tree(b: &Builder<'_>, job: &Job) -> Result<Option<String>, Invalid> {
    let Some(tree) = &job.tree else { return Ok(None) };
    if let Err(e) = tree.get_ref().parse::<filch_functions::Tree>() {
        return b.no(tree.span(), e.to_string());
    }
    let ignored = [
        ("duration", job.duration.as_ref().map(Spanned::span)),
        ("stragglers", job.stragglers.as_ref().map(Spanned::span)),
        ("straggle", job.straggle.as_ref().map(Spanned::span)),
        ("broken", job.broken.as_ref().map(Spanned::span)),
        ("leaves", job.leaves.as_ref().map(Spanned::span)),
    ];
    match ignored.into_iter().find_map(|(key, span)| Some((key, span?))) {
        None => Ok(Some(tree.get_ref().clone())),
        Some((key, span)) => {
            let text = format!(
                "`{key}` has no effect with a `tree`: each of its nodes takes `unit`, and their count is the result"
            );
            Err(Invalid::at(b.source, Some(span), text).hint("leave one of the two out"))
        }
    }
}
